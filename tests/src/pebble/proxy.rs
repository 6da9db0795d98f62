//! An HTTPS proxy in front of Pebble that serves one request per connection. It forwards the `Host` header, so the URLs
//! that Pebble returns point to the proxy.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Instant;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{CertifiedKey, KeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

/// A fault to inject into one request.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// The proxy responds with this status, ACME problem type and `Retry-After`. The request never reaches Pebble.
    Problem(u16, &'static str, Option<u32>),
    /// Pebble processes the request, but the connection closes without a response.
    LostResponse,
}

/// A request recorded by the proxy.
#[derive(Clone, Debug)]
pub struct RecordedRequest {
    /// When the request arrived.
    pub at: Instant,
    /// The payload of the request's JWS; null if there is none.
    pub payload: Value,
    path: String,
}

/// The proxy. It runs until the test process exits.
#[derive(Clone)]
pub struct PebbleProxy {
    /// The listen address.
    pub address: SocketAddr,
    pebble: String,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    faults: Vec<(&'static str, Fault)>,
    seen: Vec<RecordedRequest>,
}

impl PebbleProxy {
    pub(super) fn start(pebble: &str, tls: &CertifiedKey<KeyPair>) -> Self {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let key = PrivatePkcs8KeyDer::from(tls.signing_key.serialize_der());
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .expect("the default TLS versions are supported")
            .with_no_client_auth()
            .with_single_cert(vec![tls.cert.der().clone()], key.into());
        let mut roots = rustls::RootCertStore::empty();
        roots.add(tls.cert.der().clone()).expect("a usable root");
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the default TLS versions are supported")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let front = Self {
            address: listener.local_addr().expect("the port's address"),
            pebble: pebble.to_owned(),
            server: Arc::new(server.expect("the key matches the certificate")),
            client: Arc::new(client),
            state: Arc::default(),
        };
        let shared = front.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let front = shared.clone();
                thread::spawn(move || front.relay(stream));
            }
        });
        front
    }

    /// Injects a fault into the next request whose path starts with `path`.
    pub fn inject(&self, path: &'static str, fault: Fault) {
        self.lock().faults.push((path, fault));
    }

    /// The recorded requests whose path starts with `path`.
    #[must_use]
    pub fn seen(&self, path: &str) -> Vec<RecordedRequest> {
        let mut seen = self.lock().seen.clone();
        seen.retain(|request| request.path.starts_with(path));
        seen
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a request, and removes and returns the pending fault that matches it.
    fn record(&self, head: &str, body: &[u8]) -> Option<Fault> {
        let path = head.split(' ').nth(1)?.to_owned();
        let jws: Value = serde_json::from_slice(body).unwrap_or_default();
        let payload = URL_SAFE_NO_PAD.decode(jws["payload"].as_str().unwrap_or(""));
        let payload = serde_json::from_slice(&payload.unwrap_or_default()).unwrap_or_default();
        let mut state = self.lock();
        let fault = state.faults.iter().position(|(at, _)| path.starts_with(at));
        let at = Instant::now();
        state.seen.push(RecordedRequest { at, payload, path });
        Some(state.faults.remove(fault?).1)
    }

    fn relay(&self, stream: TcpStream) -> io::Result<()> {
        let session = ServerConnection::new(Arc::clone(&self.server)).map_err(io::Error::other)?;
        let mut client = BufReader::new(StreamOwned::new(session, stream));
        let (mut head, mut length) = (String::new(), 0);
        for line in (&mut client).lines() {
            let line = line?;
            if line.is_empty() {
                break;
            }
            if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                length = value.trim().parse().map_err(io::Error::other)?;
            }
            head += &format!("{line}\r\n");
        }
        let mut body = vec![0; length];
        client.read_exact(&mut body)?;
        let response = match self.record(&head, &body) {
            None => self.forward(&head, &body)?,
            Some(Fault::LostResponse) => return self.forward(&head, &body).map(drop),
            Some(Fault::Problem(status, kind, retry_after)) => {
                let kind = format!("urn:ietf:params:acme:error:{kind}");
                let problem = json!({"type": kind, "detail": "injected"});
                let header = retry_after
                    .map(|seconds| format!("Retry-After: {seconds}\r\n"))
                    .unwrap_or_default();
                format!("HTTP/1.1 {status} Injected\r\n{header}\r\n{problem}").into_bytes()
            }
        };
        let mut client = client.into_inner();
        client.write_all(&response)?;
        client.conn.send_close_notify();
        client.flush()
    }

    fn forward(&self, head: &str, body: &[u8]) -> io::Result<Vec<u8>> {
        let session = ClientConnection::new(Arc::clone(&self.client), self.address.ip().into());
        let session = session.map_err(io::Error::other)?;
        let mut pebble = StreamOwned::new(session, TcpStream::connect(&self.pebble)?);
        pebble.write_all(&[head.as_bytes(), b"Connection: close\r\n\r\n", body].concat())?;
        let mut response = Vec::new();
        pebble.read_to_end(&mut response)?;
        Ok(response)
    }
}
