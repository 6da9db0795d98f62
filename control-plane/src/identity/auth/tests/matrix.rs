//! Tries every request against a server and compares the allowed ones with the table in `docs/internals/permissions.md`.
//!
//! The callers are a compromised node, the agent join token, an anonymous client, a ServiceAccount without roles, one
//! with the `view` role, a read-only user, and a revoked user. Kinds, subresources and paths are taken from the code, so a new one must
//! be denied to all of these callers or be added to the table.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::{Method, Request};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde_json::{Value, json};
use skiff_api::gateway::APPROVED;
use skiff_api::{Key, Kind, Object, Scope};
use skiff_engine::Write;
use skiff_engine::policy::built_in_roles::READERS;
use skiff_store::Store;

use crate::api::access::Review;
use crate::identity::auth::paths::PATHS;
use crate::identity::authn::{account, users};
use crate::identity::pki::{Pki, ServerNames};
use crate::server::{Server, ServerConfig};

const TABLE: &str = include_str!("../../../../../docs/internals/permissions.md");
const HEADING: &str = "## What a node may do";

/// A row of the table in `docs/internals/permissions.md`: which caller may use which verbs on which objects.
#[derive(Debug)]
struct Row {
    who: String,
    what: Vec<String>,
    how: Vec<String>,
    which: String,
}

/// How a test object relates to the compromised node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    /// Belongs to the compromised node.
    Own,
    /// An Ingress, or an object related to an Ingress.
    Served,
    /// Belongs to another node, or the request covers all objects.
    Others,
}

/// One request to try.
#[derive(Clone)]
struct Try {
    /// The verb as the table writes it. `what` is the resource or path.
    how: &'static str,
    what: String,
    owner: Owner,
    method: Method,
    path: String,
    body: Value,
}

fn rows() -> Vec<Row> {
    let section = TABLE.split_once(HEADING).unwrap().1;
    let section = section.split("\n## ").next().unwrap();
    let lines = section.lines().filter(|line| line.starts_with("| "));
    let words = |cell: &str| {
        cell.split(',').map(|word| word.trim().trim_matches('`')).map(str::to_owned).collect()
    };
    let rows = lines.skip(1).map(|line| {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let [who, what, how, which] = cells[..] else { panic!("{line}") };
        Row { who: who.to_owned(), what: words(what), how: words(how), which: which.to_owned() }
    });
    rows.collect()
}

impl Row {
    fn allows(&self, other: &Try) -> bool {
        let fits = match other.owner {
            _ if self.which.starts_with("all") => true,
            Owner::Own => self.which.starts_with("its own"),
            Owner::Served => self.who == "approved gateway",
            Owner::Others => false,
        };
        fits && self.what.contains(&other.what) && self.how.iter().any(|how| how == other.how)
    }
}

/// The ownership variants to test for a kind.
fn owners(kind: Kind) -> Vec<Owner> {
    let is_served = matches!(kind, Kind::Secret | Kind::Event | Kind::Ingress);
    let served = is_served.then_some(Owner::Served);
    [Owner::Own, Owner::Others].into_iter().chain(served).collect()
}

/// A minimal object of the given kind and owner.
fn object(kind: Kind, owner: Owner) -> Value {
    let info = kind.info();
    let (name, node) = match owner {
        Owner::Own => ("mine", "n1"),
        Owner::Served => ("served", "n1"),
        Owner::Others => ("other", "n2"),
    };
    let mut object = json!({"apiVersion": info.api_version(), "kind": info.name,
        "metadata": {"name": name}});
    if info.scope == Scope::Namespaced {
        object["metadata"]["namespace"] = "d".into();
    }
    if kind == Kind::Node {
        object["metadata"]["name"] = node.into();
        // `nodeInfo` shows that an agent has registered this Node.
        object["status"] = json!({"nodeInfo": {}});
    } else if kind == Kind::Pod {
        // The pod is terminating, with a long grace period.
        object["metadata"]["deletionTimestamp"] = "2100-01-01T00:00:00Z".into();
        object["metadata"]["deletionGracePeriodSeconds"] = 1_000_000.into();
        object["spec"] = json!({"nodeName": node, "serviceAccountName": name,
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": name}}],
            "containers": [{"name": "c", "image": "i", "envFrom": [
                {"configMapRef": {"name": name}}, {"secretRef": {"name": name}}]}]});
    } else if kind == Kind::Event {
        let (api, about) = match owner {
            Owner::Own | Owner::Others => ("v1", "Pod"),
            Owner::Served => ("networking.k8s.io/v1", "Ingress"),
        };
        // Events from the past or the future are deleted.
        object["metadata"]["creationTimestamp"] = crate::util::now().rfc3339().into();
        object["source"] = json!({"host": node});
        object["involvedObject"] =
            json!({"apiVersion": api, "kind": about, "namespace": "d", "name": name});
    } else if kind == Kind::PersistentVolumeClaim {
        object["metadata"]["uid"] = name.into();
        object["spec"] = json!({"volumeName": name});
    } else if kind == Kind::PersistentVolume {
        object["spec"] = json!({"claimRef": {"namespace": "d", "name": name, "uid": name}});
    } else if kind == Kind::Secret {
        object["type"] = "kubernetes.io/tls".into();
        object["data"] = json!({"tls.crt": "", "tls.key": ""});
    } else if kind == Kind::Ingress && owner == Owner::Served {
        object["spec"] = json!({"tls": [{"secretName": name}],
            "defaultBackend": {"service": {"name": "s", "port": {"number": 80}}}});
    } else if matches!(kind, Kind::Deployment | Kind::ReplicaSet) {
        object["spec"] = json!({"replicas": 0, "selector": {"matchLabels": {"a": "b"}}});
    }
    object
}

/// The collection paths of a kind: cluster-wide, and in the namespace `d`.
fn collections(kind: Kind) -> [String; 2] {
    let info = kind.info();
    let root = match info.group {
        "" => format!("/api/{}", info.version),
        group => format!("/apis/{group}/{}", info.version),
    };
    let all = format!("{root}/{}", info.plural);
    match info.scope {
        Scope::Cluster => [all.clone(), all],
        Scope::Namespaced => [all, format!("{root}/namespaces/d/{}", info.plural)],
    }
}

/// All possible requests for the collections of a kind.
fn tries_of_all(kind: Kind) -> Vec<Try> {
    let mut tries = Vec::new();
    for path in collections(kind) {
        let mut ask = |how, owner, method, query: &str| {
            tries.push(Try {
                how,
                what: kind.info().plural.to_owned(),
                owner,
                method,
                path: format!("{path}?{query}"),
                body: Value::Null,
            });
        };
        let mut selectors = vec![(Owner::Others, "")];
        if kind == Kind::Pod {
            selectors.push((Owner::Own, "fieldSelector=spec.nodeName%3Dn1"));
            selectors.push((Owner::Others, "fieldSelector=spec.nodeName%3Dn2"));
        }
        for (owner, selector) in selectors {
            ask("list", owner, Method::GET, selector);
            ask("watch", owner, Method::GET, &format!("{selector}&watch=true"));
        }
        ask("deletecollection", Owner::Others, Method::DELETE, "");
    }
    tries
}

/// All possible requests for single objects of a kind and their subresources.
fn tries_of_each(kind: Kind) -> Vec<Try> {
    let info = kind.info();
    let [_, here] = collections(kind);
    let mut tries = Vec::new();
    for owner in owners(kind) {
        let object = object(kind, owner);
        let name = object["metadata"]["name"].as_str().unwrap();
        let mut ask = |how, part: &str, method, path: &str, body: &Value| {
            tries.push(Try {
                how,
                what: format!("{}{part}", info.plural),
                owner,
                method,
                path: path.to_owned(),
                body: body.clone(),
            });
        };
        ask("create", "", Method::POST, &here, &object);
        let parts = info.subresources.iter().map(|part| format!("/{}", part.path()));
        for part in [String::new()].into_iter().chain(parts) {
            let path = format!("{here}/{name}{part}");
            ask("get", &part, Method::GET, &path, &Value::Null);
            let token = json!({"spec": {"boundObjectRef": {"kind": "Pod", "name": name}}});
            ask(
                "create",
                &part,
                Method::POST,
                &path,
                if part == "/token" { &token } else { &object },
            );
            ask("update", &part, Method::PUT, &path, &object);
            ask("patch", &part, Method::PATCH, &path, &json!({}));
            ask("delete", &part, Method::DELETE, &path, &Value::Null);
        }
    }
    tries
}

/// Requests with every HTTP method for each path that does not refer to a stored object.
fn other_tries() -> Vec<Try> {
    let reviews = Review::ALL.map(|of| {
        let scope = if of.scope() == Scope::Cluster { "" } else { "namespaces/d/" };
        format!("/apis/{}/v1/{scope}{}", of.group(), of.plural())
    });
    let patterns: BTreeSet<&str> =
        PATHS.iter().map(|(_, path, _)| *path).chain(reviews.iter().map(String::as_str)).collect();
    let methods = [
        ("get", Method::GET),
        ("post", Method::POST),
        ("put", Method::PUT),
        ("patch", Method::PATCH),
        ("delete", Method::DELETE),
    ];
    let tries = patterns.into_iter().flat_map(|pattern| {
        let path = match pattern {
            "/api/*" => "/api/v1",
            "/apis/*" => "/apis/apps/v1",
            "/openapi/*" => "/openapi/v3",
            path => path,
        };
        methods.clone().map(|(how, method)| Try {
            how,
            what: pattern.to_owned(),
            owner: Owner::Own,
            method,
            path: path.to_owned(),
            body: json!({}),
        })
    });
    tries.collect()
}

/// A client connection that uses one of the tested identities.
struct Caller {
    sender: SendRequest<Full<Bytes>>,
    token: Option<String>,
    store: Store,
}

impl Caller {
    async fn new(
        server: &Server,
        pki: &Pki,
        shows: Option<(String, &rcgen::KeyPair)>,
        token: Option<String>,
    ) -> Self {
        let mut roots = rustls::RootCertStore::empty();
        let ca = CertificateDer::from_pem_slice(pki.ca_pem().as_bytes()).unwrap();
        roots.add(ca).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let mut tls = match shows {
            Some((certificate, key)) => {
                let chain = CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap();
                let key = PrivateKeyDer::from_pem_slice(key.serialize_pem().as_bytes()).unwrap();
                tls.with_client_auth_cert(vec![chain], key).unwrap()
            }
            None => tls.with_no_client_auth(),
        };
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let tcp = tokio::net::TcpStream::connect(server.address).await.unwrap();
        tcp.set_nodelay(true).unwrap();
        let name = ServerName::from(server.address.ip());
        let connector = tokio_rustls::TlsConnector::from(Arc::new(tls));
        let stream = TokioIo::new(connector.connect(name, tcp).await.unwrap());
        let opened = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await;
        let (sender, connection) = opened.unwrap();
        tokio::spawn(connection);
        let store = server.store().clone();
        Self { sender, token, store }
    }

    /// Sends the request and returns the status code. The body is not read, because some responses never end.
    async fn ask(&mut self, other: &Try) -> u16 {
        let patch = other.method == Method::PATCH;
        let media = if patch { "application/merge-patch+json" } else { "application/json" };
        let mut request = Request::builder()
            .method(&other.method)
            .uri(format!("https://localhost{}", other.path))
            .header("content-type", media);
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let state = self.store.state();
        let sent = Object::from_value(other.body.clone()).ok();
        // A PUT sends the stored object unchanged, because the server may have added fields to it.
        let stored = sent.and_then(|sent| state.get(sent.key()));
        let body = match stored.filter(|_| other.method == Method::PUT) {
            Some(stored) => stored.to_value().to_string(),
            None if other.body.is_null() => String::new(),
            None => other.body.to_string(),
        };
        let request = request.body(Full::new(Bytes::from(body))).unwrap();
        self.sender.ready().await.unwrap();
        self.sender.send_request(request).await.unwrap().status().as_u16()
    }

    /// Compares the requests that this client is allowed with the table rows for `names`. Every row must be confirmed.
    async fn compare(&mut self, names: &[&str], rows: &[Row]) {
        let rows: Vec<&Row> = rows.iter().filter(|row| names.contains(&&*row.who)).collect();
        let mut wrong = Vec::new();
        let mut seen = BTreeSet::new();
        let kinds = Kind::all().flat_map(|kind| [tries_of_all(kind), tries_of_each(kind)].concat());
        for kind in kinds.chain(other_tries()) {
            let code = self.ask(&kind).await;
            if code == 405 {
                continue;
            }
            let allowed = !matches!(code, 401 | 403);
            let listed = rows.iter().any(|row| row.allows(&kind));
            if allowed {
                seen.insert((kind.how, kind.what.clone()));
            }
            if allowed != listed {
                let Try { how, what, owner, path, .. } = kind;
                wrong.push(format!("{how} {what} ({owner:?}, {path}): {code}, listed: {listed}"));
            }
        }
        for row in rows {
            for what in &row.what {
                let missing = |how: &&String| !seen.contains(&(how.as_str(), what.clone()));
                let missing: Vec<_> = row.how.iter().filter(missing).collect();
                if !missing.is_empty() {
                    wrong.push(format!("{missing:?} {what}: listed, and there is no such thing"));
                }
            }
        }
        assert!(wrong.is_empty(), "as {names:?}:\n{}", wrong.join("\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_callers_get_only_what_the_table_lists() {
    let dir = tempfile::tempdir().unwrap();
    let config = ServerConfig::new(dir.path().to_owned(), "127.0.0.1:0".parse().unwrap());
    let server = Server::start(config).await.unwrap();
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "d"},
        "spec": {"finalizers": ["kubernetes"]}, "status": {"phase": "Active"}});
    // No object of these kinds is ever stored.
    let unstored =
        [Kind::FlowSchema, Kind::PriorityLevelConfiguration, Kind::IPAddress, Kind::ServiceCIDR];
    let stored = Kind::all().filter(|kind| !unstored.contains(kind));
    let objects =
        stored.flat_map(|kind| owners(kind).into_iter().map(move |owner| object(kind, owner)));
    let writes =
        objects.chain([namespace]).map(|value| Write::create(Object::from_value(value).unwrap()));
    server.store().propose(writes.collect()).await.unwrap();

    let rows = rows();
    let pki = Pki::open(dir.path(), &ServerNames::default()).unwrap();
    let mut nobody = Caller::new(&server, &pki, None, None).await;
    nobody.compare(&["anyone"], &rows).await;
    let token = std::fs::read_to_string(&server.agent_token).unwrap();
    let token = Some(token.trim().to_owned());
    let mut token_caller = Caller::new(&server, &pki, None, token).await;
    token_caller.compare(&["anyone", "agent.token"], &rows).await;

    let key = rcgen::KeyPair::generate().unwrap();
    let request = rcgen::CertificateParams::default().serialize_request(&key);
    let certificate =
        pki.sign_node(pki.authorities().signing(), &request.unwrap().pem().unwrap(), "n1").unwrap();
    let mut node = Caller::new(&server, &pki, Some((certificate, &key)), None).await;
    node.compare(&["anyone", "authenticated", "node"], &rows).await;

    let state = server.store().state();
    let known = state.get(&Key::cluster(Kind::Node, "n1")).unwrap();
    let mut approved = known.to_value();
    approved["metadata"]["labels"][APPROVED] = "true".into();
    let approved = Write::replace(known, Object::from_value(approved).unwrap());
    server.store().propose(vec![approved]).await.unwrap();
    node.compare(&["anyone", "authenticated", "node", "approved gateway"], &rows).await;
    accounts(&server, &pki, &rows).await;
    let (mut reader, _) = user(&server, &pki, READERS).await;
    let names = ["anyone", "authenticated", "user", "reader"];
    reader.compare(&names, &rows).await;
    revoked(&server, &pki).await;
    server.stop().await;
}

async fn accounts(server: &Server, pki: &Pki, rows: &[Row]) {
    let state = server.store().state();
    let claims = account::Claims {
        account: state.get(&Key::new(Kind::ServiceAccount, "d", "mine")).unwrap(),
        bound: None,
        audiences: &[account::ISSUER],
        until: None,
    };
    let token = claims.sign(pki.authorities().signing(), &state, skiff_api::Millis(0));
    let mut account = Caller::new(server, pki, None, token).await;
    account.compare(&["anyone", "authenticated", "user", "ServiceAccount"], rows).await;

    let binding = json!({"metadata": {"name": "viewers"}, "roleRef": {"kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "Group", "name": "system:serviceaccounts:d"}]});
    let binding = Object::new(Kind::ClusterRoleBinding, binding, None).unwrap();
    server.store().propose(vec![Write::create(binding)]).await.unwrap();
    account.compare(&["anyone", "authenticated", "user", "ServiceAccount", "view"], rows).await;
}

/// A user in a group, and the record of its certificate.
async fn user(server: &Server, pki: &Pki, group: &str) -> (Caller, Object) {
    let (authorities, life) = (pki.authorities(), std::time::Duration::from_secs(3600));
    let mut stamper = crate::util::stamper();
    let record = users::record("eve", &[group], life, authorities.signing(), &mut stamper);
    let (certificate, key) =
        authorities.signing().issue_client("eve", &record.key().name, life).unwrap();
    let store = server.store();
    store.propose(vec![Write::create(record.clone())]).await.unwrap();
    let key = rcgen::KeyPair::from_pem(&key).unwrap();
    let caller = Caller::new(server, pki, Some((certificate, &key)), None).await;
    (caller, record)
}

/// Checks that a revoked administrator is denied everything, even on a connection opened before the revocation.
async fn revoked(server: &Server, pki: &Pki) {
    let (mut user, record) = user(server, pki, "system:masters").await;
    let store = server.store();
    assert_eq!(user.ask(&tries_of_all(Kind::Secret)[0]).await, 200);
    store.propose(vec![Write::remove(store.state().get(record.key()).unwrap())]).await.unwrap();
    user.compare(&[], &[]).await;
}
