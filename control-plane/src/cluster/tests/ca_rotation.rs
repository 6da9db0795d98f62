//! Tests CA rotation with three servers and a node. One server is down when the rotation begins.

use rcgen::{CertificateParams, KeyPair};

use super::*;

const CA: &str = "/skiff/v1/cluster/ca";

/// The credentials of a node that has joined.
struct Node {
    key: KeyPair,
    joined: Value,
}

impl Node {
    fn csr_body(key: &KeyPair) -> Value {
        let csr = CertificateParams::default().serialize_request(key).unwrap();
        json!({"node": "n1", "csr": csr.pem().unwrap(), "keepsInstance": true})
    }

    async fn join(server: &Running) -> Self {
        let (key, address) = (KeyPair::generate().unwrap(), server.address());
        let token = server.token(Usage::Agent);
        let ask = ServerRequest {
            address: &address,
            tls: Arc::new(joining_tls(Token::parse(&token).unwrap().ca_hash()).unwrap()),
            path: "/skiff/v1/join",
            token: Some(&token),
        };
        let joined = ask.post(&Self::csr_body(&key)).await.unwrap();
        Self { key, joined }
    }

    /// The number of CAs that the node trusts.
    fn authorities(&self) -> usize {
        let ca = self.joined["ca"].as_str().unwrap();
        ca.matches("BEGIN").count()
    }

    /// Renews the node's certificate, authenticating with the current one.
    async fn renew(&mut self, server: &Running) -> Result<(), ServerRequestError> {
        let pem = |name: &str| self.joined[name].as_str().unwrap().as_bytes();
        let mut roots = RootCertStore::empty();
        for ca in CertificateDer::pem_slice_iter(pem("ca")) {
            roots.add(ca.unwrap()).unwrap();
        }
        let certificate = CertificateDer::from_pem_slice(pem("certificate")).unwrap();
        let key = PrivateKeyDer::try_from(self.key.serialize_der()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate], key)
            .unwrap();
        let address = server.address();
        let ask = ServerRequest {
            address: &address,
            tls: Arc::new(tls),
            path: "/skiff/v1/renew",
            token: None,
        };
        self.joined = ask.post(&Self::csr_body(&self.key)).await?;
        Ok(())
    }
}

impl Running {
    /// Gets the CA rotation status, or posts the rotation request `what`, using the given admin credentials.
    async fn rotate(
        &self,
        as_admin: &Arc<rustls::ClientConfig>,
        what: Option<Value>,
    ) -> Result<Value, ServerRequestError> {
        let address = self.address();
        let ask = ServerRequest { address: &address, tls: as_admin.clone(), path: CA, token: None };
        match what {
            Some(what) => ask.post(&what).await,
            None => ask.get().await,
        }
    }

    /// The CA certificate in this server's data directory.
    fn ca(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("pki/ca.crt")).unwrap()
    }

    fn step(&self) -> u64 {
        let text = std::fs::read_to_string(self.dir.path().join("pki/succession.json"));
        let kept: Value = serde_json::from_str(&text.unwrap_or_default()).unwrap_or_default();
        kept["step"].as_u64().unwrap_or(0)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ca_is_rotated_and_nobody_is_locked_out_without_warning() {
    let [a, b, c] = three().await;
    let mut node = Node::join(&b).await;
    let (first, before) = (a.ca(), Arc::new(tls(a.dir.path(), "admin")));
    let begin = || Some(json!({"do": "begin"}));
    let finish = |force: bool| Some(json!({"do": "finish", "force": force}));
    let no = |answer, words: &str| refused(answer, 409, words);
    no(a.rotate(&before, finish(true)).await, "no CA rotation is in progress");

    let Running { server, dir } = c;
    server.stop().await;
    let admin = || std::fs::read(a.dir.path().join("pki/admin.crt")).unwrap();
    let old_admin = admin();
    let view = a.rotate(&before, begin()).await.unwrap();
    assert_eq!(view["stage"], "introduced");
    assert_ne!(admin(), old_admin, "reissued before the answer");
    until(|| a.step() == 1 && b.step() == 1).await;
    // Repeating the request on another server changes nothing.
    let again = b.rotate(&before, begin()).await.unwrap();
    assert_eq!(again["ca"], view["ca"]);
    no(a.rotate(&before, finish(true)).await, "locked out: c. Start");
    let server = Server::start(config(dir.path(), "c")).await.unwrap();
    let c = Running { server, dir };
    until(|| c.step() == 1).await;

    no(a.rotate(&before, finish(false)).await, "locked out: n1; start");
    let instance = node.joined["instance"].clone();
    node.renew(&a).await.unwrap();
    assert_eq!((node.authorities(), &node.joined["instance"]), (2, &instance));
    assert_eq!(a.ca(), first, "the servers still show the old one");
    a.rotate(&before, finish(false)).await.unwrap();
    until(|| [&a, &b, &c].iter().all(|running| running.step() == 3)).await;

    assert!(a.ca() != first && a.ca() == b.ca() && b.ca() == c.ca());
    assert_eq!(a.ask("admin", CA, None).await.unwrap()["stage"], "settled");
    let stranger = a.rotate(&before, None).await;
    assert!(matches!(stranger, Err(ServerRequestError::ForeignCluster { .. })), "{stranger:?}");
    node.renew(&c).await.unwrap();
    assert_eq!(node.authorities(), 1);
    let d = late(&a).await;
    for running in [a, b, c, d] {
        running.server.stop().await;
    }
}

/// Joins another server after the rotation, using a new token. That server receives only the new CA.
async fn late(first: &Running) -> Running {
    let has_token = || {
        let token = Token::parse(&first.token(Usage::Server)).unwrap();
        let state = first.store().state();
        token.verify(Usage::Server, &state, Millis(0)).is_ok()
    };
    until(has_token).await;
    let late = joined("d", first).await;
    until(|| late.step() == 3).await;
    assert_eq!(late.ca(), first.ca());
    late
}
