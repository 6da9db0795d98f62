//! A webhook receiver that records every request, over HTTP or HTTPS. The path `/hang` never responds, and `/broken`
//! responds with 503 until it is repaired.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::Value;

/// A request that the receiver accepted.
#[derive(Clone, Debug)]
pub struct Received {
    /// When it arrived.
    pub at: Instant,
    /// The method.
    pub method: String,
    /// The path and query.
    pub path: String,
    /// The headers, with names in lower case. Repeated ones are joined with commas.
    pub headers: BTreeMap<String, String>,
    /// The body.
    pub body: String,
}

impl Received {
    /// Reads an HTTP/1.1 request. Its body must have a `Content-Length`.
    ///
    /// # Errors
    /// If the connection fails.
    pub fn read(reader: &mut impl BufRead) -> io::Result<Self> {
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let (first, rest) = head.split_first().ok_or(io::ErrorKind::UnexpectedEof)?;
        let mut headers = BTreeMap::<String, String>::new();
        for (name, value) in rest.iter().filter_map(|line| line.split_once(':')) {
            let entry = headers.entry(name.to_ascii_lowercase());
            entry.and_modify(|known| known.push(',')).or_default().push_str(value.trim());
        }
        let length = headers.get("content-length").and_then(|text| text.parse().ok());
        let mut body = String::new();
        reader.take(length.unwrap_or(0)).read_to_string(&mut body)?;
        let mut words = first.split(' ').map(str::to_owned);
        Ok(Self {
            at: Instant::now(),
            method: words.next().unwrap_or_default(),
            path: words.next().unwrap_or_default(),
            headers,
            body,
        })
    }

    /// The body as JSON.
    ///
    /// # Panics
    /// If it is not JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("not JSON: {self:?}"))
    }
}

#[derive(Default)]
struct Shared {
    received: Mutex<Vec<Received>>,
    is_repaired: AtomicBool,
}

/// A running receiver. It serves until this process exits.
pub struct Receiver {
    /// The address that it listens on.
    pub address: SocketAddr,
    /// Its self-signed certificate as PEM, if it serves HTTPS.
    pub certificate: Option<String>,
    shared: Arc<Shared>,
}

impl Receiver {
    /// Starts an HTTP receiver on a free port of a local address.
    #[must_use]
    pub fn http(ip: &str) -> Self {
        Self::start(ip, None)
    }

    /// Starts an HTTPS receiver on a free port of a local address.
    ///
    /// # Panics
    /// If TLS cannot be set up.
    #[must_use]
    pub fn https(ip: &str) -> Self {
        let made = rcgen::generate_simple_self_signed([ip.to_owned()]).expect("a certificate");
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("TLS versions")
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key)
            .expect("a TLS configuration");
        Self { certificate: Some(made.cert.pem()), ..Self::start(ip, Some(Arc::new(config))) }
    }

    fn start(ip: &str, tls: Option<Arc<ServerConfig>>) -> Self {
        let listener = TcpListener::bind((ip, 0)).expect("a free port");
        let receiver = Self {
            address: listener.local_addr().expect("the port's address"),
            certificate: None,
            shared: Arc::default(),
        };
        let shared = Arc::clone(&receiver.shared);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (shared, tls) = (Arc::clone(&shared), tls.clone());
                thread::spawn(move || match tls {
                    None => serve(stream, &shared),
                    Some(config) => {
                        let session = ServerConnection::new(config).map_err(io::Error::other)?;
                        serve(StreamOwned::new(session, stream), &shared)
                    }
                });
            }
        });
        receiver
    }

    /// The URL of a path.
    #[must_use]
    pub fn url(&self, path: &str) -> String {
        let secure = if self.certificate.is_some() { "s" } else { "" };
        format!("http{secure}://{}{path}", self.address)
    }

    /// Makes `/broken` accept requests.
    pub fn repair(&self) {
        self.shared.is_repaired.store(true, Ordering::SeqCst);
    }

    /// The requests that were accepted at a path, oldest first.
    ///
    /// # Panics
    /// If a thread of the receiver has panicked.
    #[must_use]
    pub fn at(&self, path: &str) -> Vec<Received> {
        let all = self.shared.received.lock().expect("the requests");
        all.iter().filter(|request| request.path == path).cloned().collect()
    }
}

fn serve(stream: impl Read + Write, shared: &Shared) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let request = Received::read(&mut reader)?;
    let status = match request.path.as_str() {
        "/hang" => return io::copy(&mut reader, &mut io::sink()).map(drop),
        "/broken" if !shared.is_repaired.load(Ordering::SeqCst) => "503 Service Unavailable",
        _ => {
            shared.received.lock().expect("the requests").push(request);
            "200 OK"
        }
    };
    let stream = reader.get_mut();
    write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")?;
    stream.flush()
}
