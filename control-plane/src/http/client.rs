//! HTTP client for external services: ACME servers, OIDC issuers, alert targets and S3 buckets. Honors `HTTPS_PROXY`,
//! `HTTP_PROXY` and `NO_PROXY`, so traffic within the cluster must not use this module.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, Method, Request, Response, Uri};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use skiff_client::proxy::{Environment, Proxy};
use skiff_util::dial::{self, Stream};
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

use crate::util::lock;

/// How long after its last response a connection is reused. A firewall may drop an idle one without a reset.
const KEEP_FOR: Duration = Duration::from_secs(30);

/// How long a kept connection may take to finish its last exchange, before a new one is opened.
const READY_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for one complete request and response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum response size. A certificate chain is only a few kilobytes.
const BODY_MAX: usize = 256 * 1024;

/// The User-Agent header, which ACME servers require.
const AGENT: &str = concat!("skiff/", env!("CARGO_PKG_VERSION"));

type Failed = Box<dyn std::error::Error + Send + Sync>;

/// Returns the CA certificates in the given PEM text, or the system's trusted CAs if no text is given. `None` if the
/// text is not valid PEM.
pub(crate) fn roots(own: Option<&str>) -> Option<RootCertStore> {
    let certificates = match own {
        Some(own) => {
            CertificateDer::pem_slice_iter(own.as_bytes()).collect::<Result<_, _>>().ok()?
        }
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    Some(roots)
}

/// How long a response asks the client to wait. The caller must limit it.
pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    delay(headers.get(RETRY_AFTER)?.to_str().ok()?, Timestamp::now())
}

/// Parses `Retry-After`, which is a number of seconds or a date.
fn delay(value: &str, now: Timestamp) -> Option<Duration> {
    if let Ok(seconds) = value.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let time = DateTimeParser::new().parse_timestamp(value).ok()?;
    time.duration_since(now).try_into().ok()
}

struct Connection {
    sender: SendRequest<Body>,
    proxy: Option<Proxy>,
}

impl Connection {
    async fn send(&mut self, mut request: Request<Body>) -> Result<Response<Incoming>, Failed> {
        let uri = request.uri().clone();
        let authority = uri.authority().ok_or("the URL has no host")?;
        request
            .headers_mut()
            .extend([(HOST, authority.as_str().parse()?), (USER_AGENT, AGENT.parse()?)]);
        let proxy = self.proxy.as_ref();
        if !proxy.is_some_and(|proxy| proxy.forward(&mut request)) {
            let path = uri.path_and_query().map_or("/", |path| path.as_str());
            *request.uri_mut() = path.parse()?;
        }
        Ok(self.sender.send_request(request).await?)
    }
}

/// Keeps the connection between consecutive requests, which must all have the same scheme, host and port.
#[derive(Default)]
pub(crate) struct Kept(Mutex<Option<(Connection, Instant)>>);

/// A connection carries one request at a time, so a clone opens its own.
impl Clone for Kept {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Kept {
    fn put(&self, connection: Connection) {
        *lock(&self.0) = Some((connection, Instant::now()));
    }

    async fn take(&self) -> Option<Connection> {
        let kept = lock(&self.0).take();
        let (mut connection, _) = kept.filter(|(_, since)| since.elapsed() < KEEP_FOR)?;
        let ready = timeout(READY_TIMEOUT, connection.sender.ready()).await;
        matches!(ready, Ok(Ok(()))).then_some(connection)
    }
}

/// An HTTPS client.
#[derive(Clone)]
pub(crate) struct Https {
    tls: TlsConnector,
    proxies: Arc<Environment>,
}

impl Https {
    pub(crate) fn new(roots: RootCertStore) -> Result<Self, rustls::Error> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self {
            tls: TlsConnector::from(Arc::new(config)),
            proxies: Arc::new(Environment::read()),
        })
    }

    /// Sends a request to an absolute URL, without TLS if the scheme is `http`. The caller must apply a timeout.
    pub(crate) async fn open(
        &self,
        request: Request<impl Into<Body>>,
    ) -> Result<Response<Incoming>, Failed> {
        let uri = request.uri().clone();
        let mut connection = self.connect(&uri).await?;
        connection.send(request.map(Into::into)).await
    }

    /// Like [`Self::open`], but reuses a connection. If the server has closed that, the request is built and sent again
    /// on a new one, so it must be safe to repeat.
    pub(crate) async fn open_kept(
        &self,
        kept: &Kept,
        build: impl Fn() -> Request<Body>,
    ) -> Result<Response<Incoming>, Failed> {
        if let Some(mut connection) = kept.take().await
            && let Ok(response) = connection.send(build()).await
        {
            kept.put(connection);
            return Ok(response);
        }
        let request = build();
        let uri = request.uri().clone();
        let mut connection = self.connect(&uri).await?;
        let response = connection.send(request).await?;
        kept.put(connection);
        Ok(response)
    }

    async fn connect(&self, uri: &Uri) -> Result<Connection, Failed> {
        let authority = uri.authority().ok_or("the URL has no host")?;
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let is_plain = uri.scheme_str() == Some("http");
        let port = authority.port_u16().unwrap_or(if is_plain { 80 } else { 443 });
        let proxy = self.proxies.proxy_for(!is_plain, &host, port)?;
        let stream = match &proxy {
            Some(proxy) => {
                let target = format!("{}:{port}", authority.host());
                proxy.connect(&target, !is_plain).await?
            }
            None => dial::tcp((host.as_str(), port)).await?,
        };
        let stream: Box<dyn Stream> = if is_plain {
            Box::new(stream)
        } else {
            Box::new(dial::tls(&self.tls, &host, stream).await?)
        };
        let sender = dial::http1(stream).await?;
        Ok(Connection { sender, proxy })
    }

    /// Sends a request and reads the whole response, whatever its status code. An error names the host.
    pub(crate) async fn send(
        &self,
        method: Method,
        address: &str,
        body: String,
    ) -> Result<Response<Bytes>, String> {
        let wrong = |why: Failed| {
            let uri: Option<Uri> = address.parse().ok();
            let host = uri.as_ref().and_then(Uri::host).unwrap_or(address);
            format!("request to {host} failed: {why}")
        };
        let exchange = exchange(self, method, address, body);
        match timeout(REQUEST_TIMEOUT, exchange).await {
            Ok(result) => result.map_err(wrong),
            Err(_) => Err(wrong("timed out".into())),
        }
    }
}

async fn exchange(
    https: &Https,
    method: Method,
    address: &str,
    body: String,
) -> Result<Response<Bytes>, Failed> {
    let uri: Uri = address.parse()?;

    if uri.scheme_str() != Some("https") {
        return Err("the URL does not start with https://".into());
    }
    let request = Request::builder()
        .method(method)
        .uri(uri)
        .header(CONTENT_TYPE, "application/jose+json")
        .body(Bytes::from(body))?;
    let (head, body) = https.open(request).await?.into_parts();
    let body = Limited::new(body, BODY_MAX).collect().await?.to_bytes();
    Ok(Response::from_parts(head, body))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn without_tls_the_proxy_gets_the_whole_url_instead_of_connect() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let variable = |name: &str| (name == "http_proxy").then(|| format!("me:pw@{address}"));
        let https = Https {
            proxies: Arc::new(Environment::from_variables(variable)),
            ..Https::new(RootCertStore::empty()).unwrap()
        };
        let proxy = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap().into());
            }
            stream.write_all(b"HTTP/1.1 204 OK\r\n\r\n").await.unwrap();
            head
        };
        // Unlike loopback, `0.0.0.0` does not bypass the proxy. If the proxy were ignored, the request would still
        // reach only this test's own port.
        let url = format!("http://0.0.0.0:{}/bucket/key?part=1", address.port());
        let request = Request::get(&url).body(Bytes::new()).unwrap();
        let (response, head) = tokio::join!(https.open(request), proxy);
        assert_eq!(response.unwrap().status(), 204);
        assert!(head.starts_with(&format!("GET {url} HTTP/1.1")), "{head}");
        assert!(head.contains("authorization: Basic bWU6cHc="), "{head}");
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = "2015-10-21T07:28:00Z".parse().unwrap();
        let cases = [
            ("7", Some(7)),
            ("Wed, 21 Oct 2015 07:28:30 GMT", Some(30)),
            ("Wed, 21 Oct 2015 07:27:00 GMT", None),
            ("soon", None),
        ];
        for (value, seconds) in cases {
            assert_eq!(delay(value, now), seconds.map(Duration::from_secs), "{value}");
        }
    }

    #[tokio::test]
    async fn a_connection_is_kept_and_a_stale_one_is_replaced_unnoticed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        // Each connection responds twice with its number, and closes when it has read a third request.
        tokio::spawn(async move {
            for number in 0..3 {
                let (mut stream, _) = listener.accept().await.unwrap();
                let response = format!("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{number}");
                for response in [response.as_str(), response.as_str(), ""] {
                    let mut head = String::new();
                    while !head.ends_with("\r\n\r\n") {
                        head.push(stream.read_u8().await.unwrap().into());
                    }
                    stream.write_all(response.as_bytes()).await.unwrap();
                }
            }
        });
        let https = Https::new(RootCertStore::empty()).unwrap();
        let kept = Kept::default();
        for expected in ["0", "0", "1", "1", "2"] {
            let build = || Request::get(&url).body(Body::empty()).unwrap();
            let response = Box::pin(https.open_kept(&kept, build)).await.unwrap();
            let body = response.into_body().collect().await.unwrap();
            assert_eq!(body.to_bytes(), expected);
        }
    }
}
