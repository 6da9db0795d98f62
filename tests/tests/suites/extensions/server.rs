//! A small HTTPS server behind the Service `default/extension`.

use std::io::{self, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use skiff_tests::api::Api;
use skiff_tests::receiver::Received;

/// What a server does.
pub(super) trait Handler: Send + Sync + 'static {
    /// How the client of a new connection is verified.
    fn verifier(&self) -> Option<Arc<dyn ClientCertVerifier>> {
        Some(WebPkiClientVerifier::no_client_auth())
    }

    /// The status and body of the response. The response to a watch stays open.
    fn respond(&self, request: &Received, client: &[CertificateDer<'_>]) -> (u16, Value);
}

/// A running server. It serves until this process exits.
pub(super) struct Server {
    /// The fields `service` and `caBundle` with which Skiff reaches it.
    pub(super) client_config: Value,
    is_alive: Arc<AtomicBool>,
}

impl Server {
    pub(super) fn start(api: &Api, handler: Arc<dyn Handler>) -> Self {
        let service = json!({"metadata": {"name": "extension"}, "spec": {"type": "ExternalName", "externalName": "127.0.0.1"}});
        api.create("/api/v1/namespaces/default/services", &service);
        let made = rcgen::generate_simple_self_signed(["extension.default.svc".to_owned()])
            .expect("a certificate");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("the port's address").port();
        let server = Self {
            client_config: json!({"caBundle": STANDARD.encode(made.cert.pem()),
                "service": {"namespace": "default", "name": "extension", "port": port}}),
            is_alive: Arc::new(true.into()),
        };
        let is_alive = Arc::clone(&server.is_alive);
        thread::spawn(move || {
            for stream in listener.incoming().flatten().filter(|_| is_alive.load(Ordering::SeqCst))
            {
                let Some(verifier) = handler.verifier() else {
                    continue;
                };
                let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
                let tls = ServerConfig::builder()
                    .with_client_cert_verifier(verifier)
                    .with_single_cert(vec![made.cert.der().clone()], key);
                let handler = Arc::clone(&handler);
                thread::spawn(move || serve(stream, tls.expect("a TLS configuration"), &*handler));
            }
        });
        server
    }

    /// A dead server closes each connection at once.
    pub(super) fn set_alive(&self, is_alive: bool) {
        self.is_alive.store(is_alive, Ordering::SeqCst);
    }
}

fn serve(stream: TcpStream, tls: ServerConfig, handler: &dyn Handler) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let session = ServerConnection::new(Arc::new(tls)).map_err(io::Error::other)?;
    let mut reader = BufReader::new(StreamOwned::new(session, stream));
    let request = Received::read(&mut reader)?;
    let stream = reader.get_mut();
    let (status, body) =
        handler.respond(&request, stream.conn.peer_certificates().unwrap_or_default());
    let body = format!("{body}\n");
    let length = if request.path.contains("watch=true") {
        String::new()
    } else {
        format!("Content-Length: {}\r\n", body.len())
    };
    let head = format!(
        "HTTP/1.1 {status} \r\nContent-Type: application/json\r\nConnection: close\r\nLocation: /\r\n{length}\r\n"
    );
    stream.write_all((head + &body).as_bytes())?;
    stream.flush()?;
    io::copy(&mut reader, &mut io::sink()).map(drop)
}
