//! Tests a watch over WebSocket, from the handshake to server shutdown.

use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use serde_json::{Value, json};
use skiff_api::Object;
use skiff_engine::Write;

use super::*;
use crate::server::{Server, ServerConfig};

/// The TLS client config of node `n1`, which is authorized to watch namespaces.
fn node(pki: &Pki) -> Arc<rustls::ClientConfig> {
    let key = rcgen::KeyPair::generate().unwrap();
    let request = rcgen::CertificateParams::default().serialize_request(&key);
    let request = request.unwrap().pem().unwrap();
    let signed = pki.sign_node(pki.authorities().signing(), &request, "n1");
    let certificate = CertificateDer::from_pem_slice(signed.unwrap().as_bytes()).unwrap();
    let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
    let mut roots = RootCertStore::empty();
    let ca = CertificateDer::from_pem_slice(pki.ca_pem().as_bytes()).unwrap();
    roots.add(ca).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![certificate], key);
    Arc::new(config.unwrap())
}

/// Reads the next watch event. Its WebSocket frame must be smaller than 64 KiB.
async fn event(stream: &mut TlsStream<TcpStream>) -> Value {
    assert_eq!(stream.read_u8().await.unwrap(), 0x81, "a whole text");
    let length = match stream.read_u8().await.unwrap() {
        126 => stream.read_u16().await.unwrap(),
        length => length.into(),
    };
    let mut text = vec![0; length.into()];
    stream.read_exact(&mut text).await.unwrap();
    serde_json::from_slice(&text).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_over_a_web_socket_lasts_as_long_as_the_server() {
    let dir = tempfile::tempdir().unwrap();
    let config = ServerConfig::new(dir.path().to_owned(), "127.0.0.1:0".parse().unwrap());
    let server = Server::start(config).await.unwrap();
    let node_1 = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"},
        "status": {"nodeInfo": {}}});
    let node_1 = Write::create(Object::from_value(node_1).unwrap());
    server.store().propose(vec![node_1]).await.unwrap();
    let pki = Pki::open(dir.path(), &ServerNames::default()).unwrap();
    let tcp = TcpStream::connect(server.address).await.unwrap();
    let name = ServerName::from(server.address.ip());
    let connector = TlsConnector::from(node(&pki));
    let mut stream = connector.connect(name, tcp).await.unwrap();
    let request = b"GET /api/v1/namespaces?watch=true&fieldSelector=metadata.name%3Dnew HTTP/1.1\r\n\
                    host: localhost\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
                    sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let head = String::from_utf8(head).unwrap();
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    assert!(head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{head}");

    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "new"}});
    let mut object = Object::from_value(namespace).unwrap();
    for expected in ["ADDED", "DELETED"] {
        let write = match expected {
            "ADDED" => Write::create(object.clone()),
            _ => Write::remove(&object),
        };
        server.store().propose(vec![write]).await.unwrap();
        let state = server.store().state();
        object = state.get(object.key()).cloned().unwrap_or(object);
        let event = event(&mut stream).await;
        assert_eq!(event["type"], expected);
        assert_eq!(event["object"]["metadata"]["name"], "new");
    }
    server.stop().await;
    let rest = stream.read(&mut [0; 1]).await;
    assert!(matches!(rest, Ok(0) | Err(_)), "{rest:?}");
}
