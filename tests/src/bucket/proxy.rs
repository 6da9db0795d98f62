//! An HTTP proxy in front of an S3 server that throttles requests and injects faults. It serves one request per
//! connection.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use crate::wait;

/// A request recorded by the proxy.
#[derive(Clone, Debug)]
pub struct Request {
    /// The S3 operation: `create`, `part N`, `complete`, `abort`, `put`, `get` or `head`.
    pub call: String,
    /// `/BUCKET/KEY`.
    pub path: String,
    /// The request headers, with lowercase names.
    pub headers: BTreeMap<String, String>,
    /// The number of earlier requests with the same operation and path.
    pub earlier: usize,
    /// When the request arrived.
    pub at: Instant,
}

/// The fault to inject into a request.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// The request is forwarded unchanged.
    None,
    /// The proxy responds with this status and S3 error code. A 503 includes `Retry-After: 2`.
    Error(u16, &'static str),
    /// The connection is closed after this many bytes of the request body.
    CutRequest(u64),
    /// The server processes the request, but the connection is closed after this many bytes of the response.
    CutResponse(u64),
}

/// A proxy that serves until the test ends.
pub struct Proxy {
    /// `http://ADDRESS:PORT`.
    pub endpoint: String,
    shared: Arc<Shared>,
}

/// Chooses a request's fault and its optional rate limit in bytes per second.
type Rule = dyn Fn(&Request) -> (Fault, Option<u64>) + Send + Sync;

struct Shared {
    upstream: String,
    rule: Box<Rule>,
    seen: Mutex<Vec<Request>>,
}

impl Proxy {
    /// Starts a proxy on the local IP `address`. Each request is held while `rule` runs.
    ///
    /// # Panics
    /// If no port can be bound.
    pub fn start(
        address: &str,
        upstream: &str,
        rule: impl Fn(&Request) -> (Fault, Option<u64>) + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind((address, 0)).expect("a port");
        let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
        let shared = Arc::new(Shared {
            upstream: upstream.into(),
            rule: Box::new(rule),
            seen: Mutex::default(),
        });
        let served = Arc::clone(&shared);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let shared = Arc::clone(&served);
                // Ignore errors: the client under test reports a broken connection.
                thread::spawn(move || drop(shared.serve(&client)));
            }
        });
        Self { endpoint, shared }
    }

    /// The recorded requests for `path` whose operation starts with `call`.
    ///
    /// # Panics
    /// If a proxy thread has panicked.
    #[must_use]
    pub fn seen(&self, path: &str, call: &str) -> Vec<Request> {
        let seen = self.shared.seen.lock().expect("the lock is not poisoned");
        let is_wanted = |request: &&Request| request.path == path && request.call.starts_with(call);
        seen.iter().filter(is_wanted).cloned().collect()
    }
}

impl Shared {
    fn serve(&self, mut client: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(client);
        let lines = (&mut reader).lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let request = self.record(&head).ok_or(io::ErrorKind::InvalidData)?;
        let length = request.headers.get("content-length");
        let mut body = reader.take(length.map_or(0, |length| length.parse().expect("a length")));
        let (fault, rate) = (self.rule)(&request);
        let limit = match fault {
            Fault::None => u64::MAX,
            Fault::CutResponse(bytes) => bytes,
            Fault::CutRequest(bytes) => return pump(body.take(bytes), io::sink(), rate),
            Fault::Error(status, code) => {
                io::copy(&mut body, &mut io::sink())?;
                let text =
                    format!("<Error><Code>{code}</Code><Message>Injected.</Message></Error>");
                let wait = if status == 503 { "retry-after: 2\r\n" } else { "" };
                let length = text.len();
                return write!(
                    client,
                    "HTTP/1.1 {status} \r\n{wait}content-length: {length}\r\n\r\n{text}"
                );
            }
        };
        let mut server = TcpStream::connect(&self.upstream)?;
        let head = head.join("\r\n") + "\r\nconnection: close\r\n\r\n";
        server.write_all(head.as_bytes())?;
        pump(&mut body, &server, rate)?;
        if body.limit() > 0 {
            return server.shutdown(Shutdown::Both);
        }
        // Wait for the response to begin, so that the server has finished its work before any cut.
        server.peek(&mut [0])?;
        pump(server.take(limit), client, rate)
    }

    fn record(&self, head: &[String]) -> Option<Request> {
        let mut words = head.first()?.split(' ');
        let (method, target) = (words.next()?, words.next()?);
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let call = match (method, query.split(['=', '&']).nth(1)) {
            ("POST", Some("")) => "create".into(),
            ("POST", _) => "complete".into(),
            ("PUT", Some(number)) => format!("part {number}"),
            ("DELETE", _) => "abort".into(),
            _ => method.to_lowercase(),
        };
        let headers = head.iter().filter_map(|line| line.split_once(": "));
        let mut seen = self.seen.lock().expect("the lock is not poisoned");
        let is_same = |request: &&Request| request.call == call && request.path == path;
        let request = Request {
            earlier: seen.iter().filter(is_same).count(),
            call,
            path: path.into(),
            headers: headers.map(|(name, value)| (name.to_lowercase(), value.into())).collect(),
            at: Instant::now(),
        };
        seen.push(request.clone());
        Some(request)
    }
}

/// Copies at no more than `rate` bytes per second.
fn pump(mut from: impl Read, mut to: impl Write, rate: Option<u64>) -> io::Result<()> {
    let (began, mut copied, mut buffer) = (Instant::now(), 0, vec![0; 64 << 10]);
    loop {
        let length = from.read(&mut buffer)?;
        if length == 0 {
            return Ok(());
        }
        copied += length as u64;
        if let Some(rate) = rate {
            wait::pause(
                Duration::from_millis(copied * 1000 / rate).saturating_sub(began.elapsed()),
            );
        }
        to.write_all(&buffer[..length])?;
    }
}
