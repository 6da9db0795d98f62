//! Tests of node credential revocation, with an in-process server and nodes that join over TLS.

use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use skiff_engine::{Outcome, Write};

use super::*;
use crate::cluster::request::{ServerRequest, ServerRequestError};
use crate::identity::pki::joining_tls;
use crate::identity::token::{Token, Usage};
use crate::server::{Server, ServerConfig};

struct Running {
    server: Server,
    dir: tempfile::TempDir,
}

/// A test node: its private key and, after it has joined, its TLS client config.
struct Machine {
    key: KeyPair,
    tls: Option<Arc<rustls::ClientConfig>>,
}

impl Machine {
    fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        Self { key, tls: None }
    }

    fn csr(&self) -> String {
        let params = CertificateParams::default();
        let csr = params.serialize_request(&self.key).unwrap();
        csr.pem().unwrap()
    }

    fn take(&mut self, joined: &Value) {
        let pem = |name: &str| joined[name].as_str().unwrap().to_owned();
        let der = |pem: String| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(der(pem("ca"))).unwrap();
        let key = PrivateKeyDer::try_from(self.key.serialize_der()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![der(pem("certificate"))], key);
        self.tls = Some(Arc::new(tls.unwrap()));
    }
}

impl Running {
    async fn start(dir: tempfile::TempDir, node_life: Duration) -> Self {
        let listen = "127.0.0.1:0".parse().unwrap();
        let mut config = ServerConfig::new(dir.path().to_owned(), listen);
        config.node_life = node_life;
        let server = Server::start(config).await.unwrap();
        Self { server, dir }
    }

    async fn ask(&self, machine: &Machine, path: &str, body: Option<Value>) -> Result<Value, u16> {
        let token = std::fs::read_to_string(self.dir.path().join(Usage::Agent.file())).unwrap();
        let hash = Token::parse(&token).unwrap().ca_hash().to_owned();
        let stranger = || Arc::new(joining_tls(&hash).unwrap());
        let address = self.server.address.to_string();
        let ask = ServerRequest {
            address: &address,
            tls: machine.tls.clone().unwrap_or_else(stranger),
            path,
            token: machine.tls.is_none().then_some(token.trim()),
        };
        let answer = match body {
            Some(body) => ask.post(&body).await,
            None => ask.get().await,
        };
        answer.map_err(|err| {
            let ServerRequestError::Refused(status) = err else { panic!("{err}") };
            status.code
        })
    }

    async fn join(&self, machine: &mut Machine, node: &str) -> Result<(), u16> {
        machine.tls = None;
        let body = json!({"node": node, "csr": machine.csr()});
        let joined = self.ask(machine, "/skiff/v1/join", Some(body)).await?;
        machine.take(&joined);
        Ok(())
    }

    async fn write(&self, change: impl Fn(&skiff_api::Object) -> Write) {
        let store = self.server.store();
        loop {
            let state = store.state();
            let node = state.get(&Key::cluster(Kind::Node, "n1")).unwrap();
            let outcomes = store.propose(vec![change(node)]).await.unwrap();
            // Retry on a conflict, because a controller may have updated the Node in the meantime.
            if matches!(outcomes.as_slice(), [Outcome::Done(_)]) {
                return;
            }
        }
    }
}

async fn server() -> Running {
    let life = Duration::from_secs(3600);
    Running::start(tempfile::tempdir().unwrap(), life).await
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_node_revokes_its_certificate() {
    const NODE: &str = "/api/v1/nodes/n1";
    let a = server().await;
    let (mut first, mut second) = (Machine::new(), Machine::new());
    a.join(&mut first, "n1").await.unwrap();
    a.join(&mut first, "n1").await.unwrap();
    assert_eq!(a.join(&mut second, "n1").await, Err(409), "the name is taken");
    assert!(a.ask(&first, NODE, None).await.is_ok());
    let csr = Some(json!({"csr": first.csr()}));
    let renewed = a.ask(&first, "/skiff/v1/renew", csr.clone()).await.unwrap();
    first.take(&renewed);
    a.write(Write::remove).await;
    for (path, body) in [(NODE, None), ("/skiff/v1/renew", csr), ("/skiff/v1/network/pods", None)] {
        assert_eq!(a.ask(&first, path, body).await, Err(401), "{path}");
    }
    a.join(&mut second, "n1").await.unwrap();
    assert!(a.ask(&second, NODE, None).await.is_ok());
    assert_eq!(a.ask(&first, NODE, None).await, Err(401), "another key's now");
    a.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_legacy_node_is_bound_to_the_key_that_it_uses() {
    let a = server().await;
    let mut first = Machine::new();
    a.join(&mut first, "n1").await.unwrap();
    let keys = |node: &skiff_api::Object| node.node().unwrap().public_keys.clone();
    a.write(|node| {
        let mut draft = Draft::of(node);
        draft.annotate(PUBLIC_KEY, None);
        draft.annotate("skiff.io/agent-id", Some("x"));
        draft.write().unwrap()
    })
    .await;
    assert_eq!(a.join(&mut Machine::new(), "n1").await, Err(409), "it has an agent");
    assert!(a.ask(&first, "/api/v1/nodes/n1", None).await.is_ok());
    let store = a.server.store();
    let pki = crate::identity::pki::Pki::open(
        a.dir.path(),
        &crate::identity::pki::ServerNames::default(),
    )
    .unwrap();
    let hub = skiff_store::watch::WatchHub::new(skiff_api::Revision(0), 0);
    let revocation = RevocationCheck::new(store.clone(), hub, pki.watch_authorities());
    let key = KeyHash::of(&rcgen::PublicKeyData::subject_public_key_info(&first.key));
    let found = || keys(store.state().get(&Key::cluster(Kind::Node, "n1")).unwrap());
    let mut looks = tokio::time::interval(Duration::from_millis(10));
    let written = async {
        while found().is_empty() {
            looks.tick().await;
        }
    };
    tokio::select! {
        refusal = revocation.rejection("n1", &key) => panic!("{refusal:?}"),
        () = written => {}
    }
    assert_eq!(found(), [key.to_string().into()]);
    a.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_for_another_ca_lets_nobody_in() {
    let a = server().await;
    let text = std::fs::read_to_string(a.dir.path().join(Usage::Agent.file())).unwrap();
    let (rest, hash) = text.trim().rsplit_once('.').unwrap();
    let foreign = format!("{rest}.{}", "0".repeat(hash.len()));
    let address = a.server.address.to_string();
    let ask = ServerRequest {
        address: &address,
        tls: Arc::new(joining_tls(hash).unwrap()),
        path: "/skiff/v1/join",
        token: Some(&foreign),
    };
    let body = json!({"node": "n1", "csr": Machine::new().csr()});
    match ask.post::<Value>(&body).await {
        Err(ServerRequestError::Refused(status)) => {
            assert!(status.message.contains("a different CA"))
        }
        answer => panic!("{answer:?}"),
    }
    a.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_certificate_is_refused_with_a_message() {
    let a = Running::start(tempfile::tempdir().unwrap(), Duration::ZERO).await;
    let mut machine = Machine::new();
    a.join(&mut machine, "n1").await.unwrap();
    for path in ["/api/v1/nodes/n1", "/version", "/skiff/v1/ca"] {
        assert_eq!(a.ask(&machine, path, None).await, Err(401), "{path}");
    }
    a.server.stop().await;
}
