//! A kube-apiserver and a Skiff server that get the same requests.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_tests::api::{ApiResponse, Call, Connection, Identity};
use skiff_tests::cluster::{Cluster, PODS_MAX, condition, text};
use skiff_tests::kube_apiserver::KubeApiserver;
use skiff_tests::wait;
use tokio::runtime::{Builder, Runtime};

use super::manifests::Manifest;

/// How often a change is repeated because a controller wrote the object first.
const CONFLICTS_MAX: usize = 5;

/// The reference serves mutating admission policies only in [`BETA`], with the same fields.
const STABLE: &str = "admissionregistration.k8s.io/v1";
const BETA: &str = "admissionregistration.k8s.io/v1beta1";

/// The responses of Kubernetes and of Skiff, in this order.
pub(super) type Responses = [ApiResponse; 2];

pub(super) struct Servers {
    /// The clients of Kubernetes and of Skiff.
    clients: [Client; 2],
    _processes: (KubeApiserver, Cluster),
}

impl Servers {
    pub(super) fn start() -> Self {
        const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";
        let kubernetes = KubeApiserver::start();
        let skiff = Cluster::server_with(&["--service-cidr", skiff_tests::cluster::SERVICES]);
        let mut clients = [kubernetes.kubeconfig(), skiff.kubeconfig()]
            .map(|path| Client::new(Identity::of(&path)));
        clients[0].is_reference = true;
        // Skiff starts with a default StorageClass.
        let mut class = clients[1].wait_for(&format!("{CLASSES}/local"), |_| true);
        class["metadata"]["resourceVersion"] = Value::Null;
        kubernetes.api().create(CLASSES, &class);
        Self { clients, _processes: (kubernetes, skiff) }
    }

    pub(super) fn send(&mut self, call: &Call) -> Responses {
        self.clients.each_mut().map(|client| client.send(call))
    }

    /// Sends each server the request that `call` builds from its own copy of the object at `path`.
    pub(super) fn change(&mut self, path: &str, mut call: impl FnMut(&Value) -> Call) -> Responses {
        self.clients.each_mut().map(|client| {
            let mut conflicts = 0;
            loop {
                if conflicts > 0 || client.cached.0 != path {
                    client.cached = (path.to_owned(), client.send(&Call::get(path)).json());
                }
                let response = client.send(&call(&client.cached.1));
                if response.status != 409 || conflicts == CONFLICTS_MAX {
                    return response;
                }
                conflicts += 1;
            }
        })
    }

    /// The column definitions of `kubectl get`, without their descriptions.
    pub(super) fn columns(&self, path: &str) -> Responses {
        self.clients.each_ref().map(|client| {
            let response = client.runtime.block_on(async {
                let mut connection = client.identity.connect().await?;
                connection.accept = "application/json;as=Table;v=v1;g=meta.k8s.io";
                let call = Call::get(path);
                connection.send(&client.in_beta(&call).unwrap_or(call)).await
            });
            let response = response.expect(path);
            let table = response.json();
            let columns = list(&table["columnDefinitions"]).map(|column| {
                format!(
                    "{} {} {}",
                    text(&column["name"]),
                    text(&column["type"]),
                    column["priority"]
                )
            });
            let body = json!({"kind": "Table", "columns": columns.collect::<Value>()});
            ApiResponse { body: body.to_string().into(), ..response }
        })
    }

    /// Creates an object on both servers. For a CRD, waits until they serve it.
    pub(super) fn store(&mut self, collection: &str, manifest: &Manifest) {
        let object = &manifest.object;
        for client in &mut self.clients {
            let response = client.send(&Call::post(collection, object));
            assert_eq!(response.status, 201, "{}: {}", manifest.label, response.text());
            if !manifest.is_definition() {
                continue;
            }
            let path = format!("{collection}/{}", text(&object["metadata"]["name"]));
            let stored =
                client.wait_for(&path, |stored| !condition(stored, "NamesAccepted").is_empty());
            let (spec, is_accepted) =
                (&object["spec"], condition(&stored, "NamesAccepted") == "True");
            for version in
                list(&spec["versions"]).filter(|version| is_accepted && version["served"] == true)
            {
                let path = format!("/apis/{}/{}", text(&spec["group"]), text(&version["name"]));
                client.wait_for(&path, |found| {
                    list(&found["resources"])
                        .any(|resource| resource["name"] == spec["names"]["plural"])
                });
            }
        }
    }

    pub(super) fn add_namespace(&mut self, name: &str) {
        self.send(&Call::post("/api/v1/namespaces", &json!({"metadata": {"name": name}})));
        self.add_account(name, "default");
    }

    /// Creates a ServiceAccount unless it exists.
    pub(super) fn add_account(&mut self, namespace: &str, name: &str) {
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
        self.send(&Call::post(&path, &json!({"metadata": {"name": name}})));
    }

    /// The path at which Kubernetes creates such an object.
    pub(super) fn collection(&mut self, object: &Value, namespace: &str) -> Option<String> {
        let is_beta = text(&object["kind"]).starts_with("MutatingAdmissionPolicy");
        let client = &mut self.clients[usize::from(is_beta)];
        let (prefix, resources) = client.resources(object["apiVersion"].as_str()?);
        let resource = resources.iter().find(|resource| resource["kind"] == object["kind"])?;
        let plural = text(&resource["name"]);
        Some(if resource["namespaced"] == true {
            format!("{prefix}/namespaces/{namespace}/{plural}")
        } else {
            format!("{prefix}/{plural}")
        })
    }

    /// The built-in kinds that both servers store.
    pub(super) fn common_kinds(&mut self) -> Vec<String> {
        let definitions = self.clients[0]
            .send(&Call::get("/apis/apiextensions.k8s.io/v1/customresourcedefinitions"))
            .json();
        let is_built_in = |group: &&Value| {
            list(&definitions["items"])
                .all(|definition| definition["spec"]["group"] != group["name"])
        };
        let [kubernetes, skiff] = self.clients.each_mut().map(|client| {
            let groups = client.send(&Call::get("/apis")).json();
            let groups = list(&groups["groups"]).filter(is_built_in);
            let versions = groups.map(|group| text(&group["preferredVersion"]["groupVersion"]));
            let resources =
                versions.chain(["v1".into()]).flat_map(|version| client.resources(&version).1);
            resources.map(|resource| text(&resource["kind"])).collect::<BTreeSet<_>>()
        });
        kubernetes.intersection(&skiff).cloned().collect()
    }
}

/// A blocking client that reuses its connection.
struct Client {
    identity: Identity,
    runtime: Runtime,
    connection: Option<Connection>,
    /// Whether the server is kube-apiserver.
    is_reference: bool,
    /// The path and content of the object that was last read for a change.
    cached: (String, Value),
}

impl Client {
    fn new(identity: Identity) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        Self {
            identity,
            runtime,
            connection: None,
            is_reference: false,
            cached: Default::default(),
        }
    }

    /// The request in [`BETA`], if this server needs that.
    fn in_beta(&self, call: &Call) -> Option<Call> {
        let is_needed = self.is_reference && call.path.contains("/v1/mutatingadmissionpolic");
        is_needed.then(|| Call {
            path: call.path.replace(STABLE, BETA),
            body: String::from_utf8_lossy(&call.body).replace(STABLE, BETA).into(),
            ..call.clone()
        })
    }

    fn send(&mut self, call: &Call) -> ApiResponse {
        let Some(translated) = self.in_beta(call) else {
            return self.exchange(call);
        };
        let mut response = self.exchange(&translated);
        // It says that the version is deprecated.
        response.headers.remove(http::header::WARNING);
        ApiResponse { body: response.text().replace(BETA, STABLE).into(), ..response }
    }

    fn exchange(&mut self, call: &Call) -> ApiResponse {
        let response = self.runtime.block_on(async {
            if let Some(connection) = &mut self.connection
                && let Ok(response) = connection.send(call).await
            {
                return Ok(response);
            }
            self.connection.insert(self.identity.connect().await?).send(call).await
        });
        response.unwrap_or_else(|why: String| {
            // kube-apiserver's handler panics on some invalid objects.
            let is_refusal = self.is_reference && why.starts_with("connection closed");
            assert!(is_refusal, "{} {}: {why}", call.method, call.path);
            ApiResponse { status: 500, headers: http::HeaderMap::new(), body: why.into() }
        })
    }

    fn wait_for(&mut self, path: &str, is_ready: impl Fn(&Value) -> bool) -> Value {
        wait::until(path, PODS_MAX, || {
            let response = self.send(&Call::get(path));
            Some(response.json())
                .filter(|body| response.status == 200 && is_ready(body))
                .ok_or_else(|| response.text())
        })
    }

    /// The path of an API version, and its resources that can be created and listed.
    fn resources(&mut self, version: &str) -> (String, Vec<Value>) {
        let prefix = format!("/{}/{version}", if version == "v1" { "api" } else { "apis" });
        if prefix.parse::<http::Uri>().is_err() {
            return (prefix, Vec::new());
        }
        let found = self.send(&Call::get(&prefix)).json();
        let is_stored = |resource: &&Value| {
            ["create", "list"]
                .iter()
                .all(|verb| list(&resource["verbs"]).any(|known| known == verb))
        };
        (prefix, list(&found["resources"]).filter(is_stored).cloned().collect())
    }
}

/// The items of a JSON list; none for other values.
pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
