//! Tests of cluster membership with in-process servers on local sockets: joining, rejected joins, status and leaving.

mod ca_rotation;
mod restarts;
mod standby;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use skiff_api::Millis;
use skiff_engine::Stamper;
use skiff_store::Store;
use tempfile::TempDir;

use crate::cluster::joining::JoinOptions;
use crate::cluster::members::record::Record;
use crate::cluster::members::{FORMAT, Member, of, write_format};
use crate::cluster::request::{ServerRequest, ServerRequestError};
use crate::identity::pki::joining_tls;
use crate::identity::token::{Token, TokenTerms, Usage};
use crate::server::{Server, ServerConfig, ServerError};

/// Timeout for all waits, long enough for a heavily loaded machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A running server and its temporary data directory.
struct Running {
    server: Server,
    dir: TempDir,
}

fn config(dir: &Path, name: &str) -> ServerConfig {
    let mut config = ServerConfig::new(dir.to_owned(), "127.0.0.1:0".parse().unwrap());
    config.name = Some(name.to_owned());
    config
}

async fn founder() -> Running {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(config(dir.path(), "a")).await.unwrap();
    Running { server, dir }
}

impl Running {
    fn store(&self) -> &Store {
        self.server.store()
    }

    fn address(&self) -> String {
        self.server.address.to_string()
    }

    fn token(&self, usage: Usage) -> String {
        let text = std::fs::read_to_string(self.dir.path().join(usage.file())).unwrap();
        text.trim().to_owned()
    }

    fn invitation(&self) -> JoinOptions {
        JoinOptions {
            servers: vec![self.server.url.clone()],
            token: Some(self.token(Usage::Server)),
            token_file: None,
        }
    }

    /// Sends a request with a client certificate from the data directory. `who` is `admin` or `server`.
    async fn ask(
        &self,
        who: &str,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, ServerRequestError> {
        let tls = Arc::new(tls(self.dir.path(), who));
        let address = self.address();
        let ask = ServerRequest { address: &address, tls, path, token: None };
        match body {
            Some(body) => ask.post(&body).await,
            None => ask.get().await,
        }
    }

    /// Sends a server join request with the given token.
    async fn join(&self, token: &str, body: Value) -> Result<Value, ServerRequestError> {
        let hash = Token::parse(token).unwrap().ca_hash().to_owned();
        let address = self.address();
        let ask = ServerRequest {
            address: &address,
            tls: Arc::new(joining_tls(&hash).unwrap()),
            path: skiff_api::protocol::SERVER_JOIN,
            token: Some(token),
        };
        ask.post(&body).await
    }

    /// Generates and stores a join token with the given expiry time.
    async fn make_token(&self, usage: Usage, expires: i64) -> String {
        let hash = Token::parse(&self.token(usage)).unwrap().ca_hash().to_owned();
        let token = Token::generate(&hash);
        let terms =
            TokenTerms { usage, expires: Some(Millis(expires)), description: "a test".into() };
        let draft = token.draft(&terms, &mut Stamper::new(Millis(0), 3));
        self.store().propose(vec![draft.create()]).await.unwrap();
        token.text()
    }
}

fn tls(dir: &Path, who: &str) -> rustls::ClientConfig {
    let read = |name: String| std::fs::read(dir.join("pki").join(name)).unwrap();
    let cert = |name: &str| CertificateDer::from_pem_slice(&read(format!("{name}.crt"))).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(cert("ca")).unwrap();
    let key = PrivateKeyDer::from_pem_slice(&read(format!("{who}.key"))).unwrap();
    rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![cert(who)], key)
        .unwrap()
}

fn applicant(name: &str, port: u16) -> Value {
    json!({"name": name, "address": format!("127.0.0.1:{port}"),
        "formats": {"oldest": 1, "newest": FORMAT}})
}

#[track_caller]
fn refused(answer: Result<Value, ServerRequestError>, code: u16, words: &str) {
    match answer {
        Err(ServerRequestError::Refused(status)) => {
            assert_eq!(status.code, code, "{}", status.message);
            assert!(status.message.contains(words), "{:?} does not say {words:?}", status.message);
        }
        other => panic!("{other:?} instead of {code} {words:?}"),
    }
}

/// Polls until `is_so` returns true. Panics on timeout.
async fn until(is_so: impl Fn() -> bool) {
    let mut looks = tokio::time::interval(Duration::from_millis(5));
    let seen = async {
        while !is_so() {
            looks.tick().await;
        }
    };
    tokio::time::timeout(TIMEOUT, seen).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_founder_lists_itself_and_gives_tokens_for_both() {
    let a = founder().await;
    let members = of(&a.store().state());
    let expected = Member { id: 1, name: "a".into(), address: a.address(), format: FORMAT };
    assert_eq!(members.into_values().collect::<Vec<_>>(), [expected]);
    let listed = a.ask("admin", "/skiff/v1/servers", None).await.unwrap();
    let servers = json!([{"id": 1, "name": "a", "address": a.address()}]);
    assert_eq!((&listed["servers"], &listed["leader"]), (&servers, &json!(1)));
    let status = a.ask("admin", "/skiff/v1/cluster/status", None).await.unwrap();
    assert_eq!(status["members"][0]["role"], "leader");
    assert_eq!(status["members"][0]["lag"], 0);
    assert_ne!(a.token(Usage::Agent), a.token(Usage::Server));
    a.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_answers_with_all_that_a_server_needs() {
    let a = founder().await;
    let token = a.token(Usage::Server);
    let answer = a.join(&token, applicant("b", 7001)).await.unwrap();
    assert_eq!((&answer["member"], &answer["founders"]), (&json!(2), &json!([1])));
    let names: Vec<_> = answer["members"]
        .as_array()
        .unwrap()
        .iter()
        .map(|member| member["name"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["a", "b"]);
    let cert = answer["ca"]["cert"].as_str().unwrap();
    assert_eq!(cert, std::fs::read_to_string(a.dir.path().join("pki/ca.crt")).unwrap());
    let now = jiff::Timestamp::now().into();
    let state = a.store().state();
    for (field, usage) in [("agent", Usage::Agent), ("server", Usage::Server)] {
        let token = Token::parse(answer["tokens"][field].as_str().unwrap()).unwrap();
        token.verify(usage, &state, now).unwrap();
    }
    assert_eq!(a.store().status().learners, [2]);
    // A newer server may join if it can write the cluster's format. The cluster keeps that format.
    let newer = json!({"name": "c", "address": "127.0.0.1:7002",
        "formats": {"oldest": 1, "newest": FORMAT + 1}});
    assert_eq!(a.join(&token, newer).await.unwrap()["member"], 3);
    let members = of(&a.store().state());
    let formats = (members[&3].format, write_format(&members));
    assert_eq!(formats, (FORMAT + 1, FORMAT));
    // A server that rejoins with an empty data directory gets a new ID, and its old ID is removed.
    let again = a.join(&token, applicant("b", 7001)).await.unwrap();
    assert_eq!(again["member"], 4);
    let mut learners = a.store().status().learners;
    learners.sort_unstable();
    assert_eq!(learners, [3, 4]);
    let ids: Vec<u64> = of(&a.store().state()).into_keys().collect();
    assert_eq!(ids, [1, 3, 4]);
    a.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_join_gives_the_reason() {
    let a = founder().await;
    let (agents, servers) = (a.token(Usage::Agent), a.token(Usage::Server));
    let past = Millis::from(jiff::Timestamp::now()).0 - 1;
    let late = a.make_token(Usage::Server, past).await;
    let hash = Token::parse(&servers).unwrap().ca_hash().to_owned();
    let unknown = Token::generate(&hash).text();
    let future = json!({"name": "b", "address": "127.0.0.1:7001",
        "formats": {"oldest": FORMAT + 1, "newest": FORMAT + 2}});
    let past = json!({"name": "b", "address": "127.0.0.1:7001",
        "formats": {"oldest": 0, "newest": 0}});
    let cases = [
        (&agents, applicant("b", 7001), 401, "not valid for a server"),
        (&late, applicant("b", 7001), 401, "expired"),
        (&unknown, applicant("b", 7001), 401, "not known"),
        (&servers, applicant("a", 7001), 409, "the name \"a\" belongs"),
        (&servers, applicant("B!", 7001), 400, "server name"),
        (&servers, json!({"name": "b", "address": "here"}), 409, "HOST:PORT"),
        (&servers, json!({"name": "b"}), 400, "address"),
        (&servers, future, 409, "upgrade the other servers first"),
        (&servers, past, 409, "upgrade it"),
    ];
    for (token, body, code, words) in cases {
        refused(a.join(token, body).await, code, words);
    }
    assert_eq!(of(&a.store().state()).len(), 1);
    // Conversely, a server token cannot be used to join as a node.
    let request = json!({"node": "n", "agentId": "x", "csr": ""});
    let address = a.address();
    let ask = ServerRequest {
        address: &address,
        tls: Arc::new(joining_tls(&hash).unwrap()),
        path: "/skiff/v1/join",
        token: Some(&servers),
    };
    refused(ask.post(&request).await, 401, "not valid for an agent");
    a.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_administrators_and_servers_manage_membership() {
    let a = founder().await;
    let address = a.address();
    let hash = Token::parse(&a.token(Usage::Server)).unwrap().ca_hash().to_owned();
    let tls = Arc::new(joining_tls(&hash).unwrap());
    for path in ["/skiff/v1/servers", "/skiff/v1/cluster/status"] {
        let nobody = ServerRequest { address: &address, tls: tls.clone(), path, token: None };
        refused(nobody.get().await, 401, "Unauthorized");
    }
    for path in ["cluster/remove", "cluster/transfer", "cluster/token", "servers/tokens"] {
        let nobody = ServerRequest {
            address: &address,
            tls: tls.clone(),
            path: &format!("/skiff/v1/{path}"),
            token: None,
        };
        let body = json!({"name": "a"});
        refused(nobody.post(&body).await, 401, "Unauthorized");
    }
    a.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_leave_and_the_last_one_stays() {
    let a = founder().await;
    let joined = a.join(&a.token(Usage::Server), applicant("b", 7001)).await;
    joined.unwrap();
    let post = |verb, body| {
        let path = format!("/skiff/v1/cluster/{verb}");
        let a = &a;
        async move { a.ask("admin", &path, Some(body)).await }
    };
    let forced = json!({"name": "a", "force": true});
    let cases = [
        ("remove", json!({"name": "a"}), 409, "is the last"),
        ("remove", forced, 409, "is the last"),
        ("remove", json!({"name": "c"}), 404, "the servers are a, b"),
        ("remove", json!({}), 400, "specify the server"),
        ("promote", json!({"name": "b"}), 409, "has not caught up"),
        ("promote", json!({"name": "a"}), 409, "is already a voter"),
        ("transfer", json!({}), 409, "no other voter"),
        ("transfer", json!({"to": "b"}), 409, "is not a voter"),
    ];
    for (verb, body, code, words) in cases {
        refused(post(verb, body).await, code, words);
    }
    let removed = post("remove", json!({"id": 2})).await;
    assert_eq!(removed.unwrap(), json!({"id": 2, "name": "b"}));
    assert!(a.store().status().learners.is_empty());
    assert_eq!(of(&a.store().state()).len(), 1);
    let stays = post("transfer", json!({"to": "a"})).await;
    assert_eq!(stays.unwrap(), json!({"id": 1, "name": "a"}));
    a.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_server_cannot_announce_itself() {
    let a = founder().await;
    let announcement = json!({"id": 9, "name": "ghost", "address": "h:1", "format": FORMAT});
    let announced = a.ask("server", skiff_api::protocol::SERVER_ANNOUNCE, Some(announcement)).await;
    refused(announced, 403, "was removed from the cluster");
    a.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invitation_is_an_expiring_server_token() {
    let a = founder().await;
    let late = a.make_token(Usage::Server, 1).await;
    let path = "/skiff/v1/cluster/token";
    let invitation = a.ask("admin", path, Some(json!({}))).await.unwrap();
    assert_eq!(invitation["servers"], json!([a.server.url]));
    let token = Token::parse(invitation["token"].as_str().unwrap()).unwrap();
    let (state, now) = (a.store().state(), Millis::from(jiff::Timestamp::now()));
    token.verify(Usage::Server, &state, now).unwrap();
    let day = Duration::from_secs(24 * 3600);
    let expired = token.verify(Usage::Server, &state, now.after(day)).unwrap_err();
    assert!(expired.message.contains("expired"));
    // Tokens that expired long ago are deleted.
    assert!(state.get(&Token::parse(&late).unwrap().key()).is_none());
    a.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_moved_updates_the_member_list() {
    let a = founder().await;
    let Running { server, dir } = a;
    server.stop().await;
    let mut moved = config(dir.path(), "first");
    moved.advertise = Some("first.example.com:7443".into());
    let server = Server::start(moved).await.unwrap();
    let at = || of(&server.store().state()).remove(&1).unwrap();
    until(|| at().address == "first.example.com:7443").await;
    assert_eq!(at().name, "first");
    server.stop().await;
    // A server that restarts without a configured name keeps its stored name.
    let mut again = config(dir.path(), "");
    again.name = None;
    let server = Server::start(again).await.unwrap();
    let record = Record::load(dir.path()).unwrap().unwrap();
    assert_eq!((record.id, record.name.as_str()), (1, "first"));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joined_server_knows_who_it_is_and_does_not_join_twice() {
    let a = founder().await;
    let dir = tempfile::tempdir().unwrap();
    let mut joining = config(dir.path(), "b");
    joining.join = a.invitation();
    let b = Server::start(joining.clone()).await.unwrap();
    until(|| b.store().status().member == 2).await;
    let record = Record::load(dir.path()).unwrap().unwrap();
    assert_eq!((record.id, record.founders), (2, vec![1]));
    for usage in [Usage::Agent, Usage::Server] {
        assert!(dir.path().join(usage.file()).exists());
    }
    let ca = |dir: &Path| std::fs::read_to_string(dir.join("pki/ca.crt")).unwrap();
    assert_eq!(ca(dir.path()), ca(a.dir.path()));
    b.stop().await;
    joining.join.token = Some("no token at all".into());
    let b = Server::start(joining).await.unwrap();
    until(|| b.store().status().member == 2).await;
    b.stop().await;
    a.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_cannot_join_says_what_to_do() {
    let (a, other) = (founder().await, founder().await);
    let right = a.invitation();
    let with = |change: &dyn Fn(&mut JoinOptions)| {
        let mut invitation = right.clone();
        change(&mut invitation);
        invitation
    };
    let foreign = other.token(Usage::Server);
    let agents = a.token(Usage::Agent);
    let cases = [
        (with(&|options| options.token = None), "--for-server"),
        (with(&|options| options.token = Some("x".into())), "ID.SECRET.CA-HASH"),
        (with(&|options| options.servers = vec!["http://first".into()]), "https://HOST:PORT"),
        (
            with(&|options| options.token = Some(foreign.clone())),
            "has a different CA than the join token",
        ),
        (with(&|options| options.token = Some(agents.clone())), "not valid for a server"),
    ];
    for (invitation, words) in cases {
        let dir = tempfile::tempdir().unwrap();
        let mut joining = config(dir.path(), "b");
        joining.join = invitation;
        match Server::start(joining).await {
            Err(ServerError::Join(err)) => {
                assert!(err.to_string().contains(words), "{err}: {words}");
            }
            Err(other) => panic!("{other} instead of {words:?}"),
            Ok(_) => panic!("joined in spite of {words:?}"),
        }
        assert_eq!(Record::load(dir.path()).unwrap(), None);
    }
    a.server.stop().await;
    other.server.stop().await;
}

async fn joined(name: &str, first: &Running) -> Running {
    let dir = tempfile::tempdir().unwrap();
    let mut joining = config(dir.path(), name);
    joining.join = first.invitation();
    let server = Server::start(joining).await.unwrap();
    Running { server, dir }
}

/// Starts three voting servers, of which the first is the leader. The third joins through the second, using the token
/// stored on the second.
async fn three() -> [Running; 3] {
    let a = founder().await;
    let b = joined("b", &a).await;
    until(|| b.store().status().leader.is_some()).await;
    let c = joined("c", &b).await;
    let all = [a, b, c];
    for running in &all {
        until(|| running.store().status().voters.len() == 3).await;
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn three_servers_form_a_cluster_and_know_each_other() {
    let all = three().await;
    for running in &all {
        until(|| of(&running.store().state()).len() == 3).await;
        let kubeconfig = || std::fs::read_to_string(&running.server.kubeconfig).unwrap();
        for other in &all {
            let url = format!("- \"{}\"", other.server.url);
            until(|| kubeconfig().contains(&url)).await;
        }
        let recorded = || Record::load(running.dir.path()).unwrap().unwrap().members.len();
        until(|| recorded() == 3).await;
    }
    // Every server returns the cluster status, although only the leader has that information.
    for running in &all {
        let status = running.ask("admin", "/skiff/v1/cluster/status", None).await.unwrap();
        let members = status["members"].as_array().unwrap();
        let roles: Vec<_> = members.iter().map(|member| &member["role"]).collect();
        assert_eq!(roles, ["leader", "voter", "voter"]);
        assert!(members.iter().all(|member| member["lag"].is_u64()), "{status}");
    }
    for running in all {
        running.server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leadership_moves_and_the_leader_can_be_removed() {
    let [a, b, c] = three().await;
    let moved = json!({"to": "b"});
    let moved = c.ask("admin", "/skiff/v1/cluster/transfer", Some(moved)).await;
    assert_eq!(moved.unwrap()["name"], "b");
    until(|| b.store().is_leader()).await;
    let gone = json!({"name": "b"});
    let gone = a.ask("admin", "/skiff/v1/cluster/remove", Some(gone)).await;
    assert_eq!(gone.unwrap(), json!({"id": 2, "name": "b"}));
    until(|| a.store().is_leader() || c.store().is_leader()).await;
    for running in [&a, &c] {
        until(|| running.store().status().voters == [1]).await;
        until(|| of(&running.store().state()).keys().copied().collect::<Vec<_>>() == [1, 3]).await;
    }
    for running in [a, b, c] {
        running.server.stop().await;
    }
}
