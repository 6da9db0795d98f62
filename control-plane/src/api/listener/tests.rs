mod socket;

use axum::Router;
use std::net::SocketAddr;

use axum::routing::get;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::*;
use crate::identity::pki::{Pki, ServerNames};

/// A test listener with one route that needs no authorization.
struct Port {
    address: SocketAddr,
    /// TLS config of a client that presents a certificate.
    known: Arc<rustls::ClientConfig>,
    /// TLS config of a client without a certificate.
    stranger: Arc<rustls::ClientConfig>,
    _until_dropped: tokio_util::sync::DropGuard,
}

impl Port {
    fn open() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let names = ServerNames { dns: vec!["localhost".into()], ips: vec![] };
        let pki = Pki::open(dir.path(), &names).unwrap();
        let known = peers::tls_config(&pki).unwrap();
        let mut roots = RootCertStore::empty();
        let ca = CertificateDer::from_pem_slice(pki.ca_pem().as_bytes()).unwrap();
        roots.add(ca).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let stranger = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let listener = skiff_conn_limit::listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let none = tokio::sync::watch::channel(Arc::default()).1;
        let others = Peers::new(1, Arc::new(peers::tls_config(&pki).unwrap()), none);
        let router = Router::new().route("/", get(async || "hello"));
        let tls = tls_config(&pki).unwrap();
        let (agents, until) = (Nodes::default(), stop.clone());
        let served = ConnectionHandlers {
            handler: router.into(),
            agents,
            peers: others,
            revocation: None,
            store: None,
            shares_process: true,
        };
        tokio::spawn(serve(vec![listener], tls, served, until));
        Self {
            address,
            known: Arc::new(known),
            stranger: Arc::new(stranger),
            _until_dropped: stop.drop_guard(),
        }
    }

    async fn connect(&self, config: &Arc<rustls::ClientConfig>) -> TlsStream<TcpStream> {
        let stream = TcpStream::connect(self.address).await.unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let connector = TlsConnector::from(config.clone());
        connector.connect(name, stream).await.unwrap()
    }
}

async fn ask(stream: &mut TlsStream<TcpStream>) -> io::Result<String> {
    let request = b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n";
    stream.write_all(request).await?;
    let mut answer = Vec::new();
    while !answer.ends_with(b"hello") {
        if stream.read_buf(&mut answer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_do_not_block_new_clients() {
    let port = Port::open();
    let mut known = port.connect(&port.known).await;
    ask(&mut known).await.unwrap();
    let mut idle = Vec::new();
    for _ in 0..ANONYMOUS_CONNECTIONS_MAX + 100 {
        idle.push(TcpStream::connect(port.address).await.unwrap());
    }
    let mut newcomer = port.connect(&port.stranger).await;
    assert!(ask(&mut newcomer).await.unwrap().contains(" 200 "));
    assert!(ask(&mut known).await.unwrap().contains(" 200 "));
    let first = idle.first_mut().unwrap();
    let closed = first.read(&mut [0; 1]).await;
    assert!(matches!(closed, Ok(0) | Err(_)), "the first one had to go: {closed:?}");
}

#[test]
fn authenticated_clients_get_most_connection_slots() {
    let cases = [
        (usize::MAX, (ANONYMOUS_CONNECTIONS_MAX, AUTHENTICATED_CONNECTIONS_MAX)),
        (9700, (ANONYMOUS_CONNECTIONS_MAX, 9700 - ANONYMOUS_CONNECTIONS_MAX)),
        (250, (62, 188)),
    ];
    for (descriptors, (strangers, known)) in cases {
        let expected = Limits { unauthenticated: strangers, authenticated: known };
        assert_eq!(limits(descriptors), expected, "{descriptors}");
    }
}
