//! A minimal API client over TLS and HTTP/1.1, authenticated from a kubeconfig. It shares no code with Skiff's own
//! client, so that a bug there cannot hide a matching bug in the server.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderMap, Method, Request, Uri};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The timeout for connecting and for each request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A server's address, with the TLS configuration and credentials used to connect to it.
#[derive(Clone)]
pub struct Identity {
    /// `host:port` of the server.
    address: String,
    name: ServerName<'static>,
    tls: Arc<rustls::ClientConfig>,
}

impl Identity {
    /// The server and client certificate from a kubeconfig.
    ///
    /// # Panics
    /// If the file is not a server's admin kubeconfig.
    #[must_use]
    pub fn of(kubeconfig: &Path) -> Self {
        Self::new(kubeconfig, true)
    }

    /// The server from a kubeconfig, without client credentials.
    ///
    /// # Panics
    /// If the file is not a server's admin kubeconfig.
    #[must_use]
    pub fn anonymous(kubeconfig: &Path) -> Self {
        Self::new(kubeconfig, false)
    }

    fn new(kubeconfig: &Path, known: bool) -> Self {
        let text = std::fs::read_to_string(kubeconfig).expect("read the kubeconfig");
        let config: Value = serde_yaml::from_str(&text).expect("a kubeconfig is YAML");
        let cluster = &config["clusters"][0]["cluster"];
        let user = &config["users"][0]["user"];
        let known = known.then(|| {
            let key = PrivateKeyDer::from_pem_slice(&decoded(&user["client-key-data"]))
                .expect("a client key");
            (certificates(&user["client-certificate-data"]), key)
        });
        let server: Uri =
            cluster["server"].as_str().and_then(|url| url.parse().ok()).expect("a server's URL");
        let address = server.authority().expect("the server's URL has an authority");
        let roots = certificates(&cluster["certificate-authority-data"]);
        Self::with(address.as_str(), roots, known)
    }

    /// The credentials of the agent with this data directory, for the server at `host:port`.
    ///
    /// # Panics
    /// If the agent has not joined.
    #[must_use]
    pub fn of_agent(data: &Path, address: &str) -> Self {
        let read = |name: &str| std::fs::read(data.join(name)).expect("read an agent's identity");
        Self::of_pem(address, &read("ca.crt"), Some(&read("agent.pem")))
    }

    /// The server at `host:port` with its CA, and optionally a client certificate followed by its key.
    ///
    /// # Panics
    /// If the PEM is malformed.
    #[must_use]
    pub fn of_pem(address: &str, ca: &[u8], pair: Option<&[u8]>) -> Self {
        let all = |pem: &[u8]| -> Vec<CertificateDer<'static>> {
            let found: Result<_, _> = CertificateDer::pem_slice_iter(pem).collect();
            found.expect("certificates in PEM")
        };
        let key = |pair: &[u8]| PrivateKeyDer::from_pem_slice(pair).expect("a key");
        Self::with(address, all(ca), pair.map(|pair| (all(pair), key(pair))))
    }

    fn with(
        address: &str,
        ca: Vec<CertificateDer<'static>>,
        known: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    ) -> Self {
        let mut roots = rustls::RootCertStore::empty();
        for certificate in ca {
            roots.add(certificate).expect("a usable CA certificate");
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider knows TLS 1.2 and 1.3")
            .with_root_certificates(roots);
        let tls = match known {
            Some((chain, key)) => tls
                .with_client_auth_cert(chain, key)
                .expect("a client certificate that fits its key"),
            None => tls.with_no_client_auth(),
        };
        let (host, _) = address.rsplit_once(':').expect("host:port");
        Self {
            address: address.to_owned(),
            name: ServerName::try_from(host.to_owned()).expect("a server's name"),
            tls: Arc::new(tls),
        }
    }

    /// `host:port` of the server.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Opens a keep-alive connection for sequential requests.
    ///
    /// # Errors
    /// If connecting fails or times out.
    pub async fn connect(&self) -> Result<Connection, String> {
        let opened = tokio::time::timeout(REQUEST_TIMEOUT, self.open()).await;
        opened.map_err(|_| "timed out connecting".to_owned())?
    }

    async fn open(&self) -> Result<Connection, String> {
        Connection::over(self.dial(&[]).await?, &self.address).await
    }

    /// Opens a raw TLS connection, offering these ALPN protocols.
    ///
    /// # Errors
    /// If the connection or the handshake fails.
    pub async fn dial(&self, protocols: &[&str]) -> Result<TlsStream<TcpStream>, String> {
        let tcp = dial(&self.address).await?;
        let mut tls = rustls::ClientConfig::clone(&self.tls);
        let protocols = protocols.iter().map(|name| name.as_bytes().to_vec());
        tls.alpn_protocols = protocols.collect();
        let tls = TlsConnector::from(Arc::new(tls)).connect(self.name.clone(), tcp);
        tls.await.map_err(|err| format!("TLS: {err}"))
    }
}

async fn dial(address: &str) -> Result<TcpStream, String> {
    let tcp = TcpStream::connect(address).await.map_err(|err| format!("connect: {err}"))?;
    tcp.set_nodelay(true).map_err(|err| format!("set TCP_NODELAY: {err}"))?;
    Ok(tcp)
}

/// An open HTTP/1.1 connection.
pub struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    host: String,
    /// The `Accept` header of the following requests.
    pub accept: &'static str,
}

impl Connection {
    /// Opens a connection without TLS, for the other programs in a benchmark.
    ///
    /// # Errors
    /// If connecting fails or times out.
    pub async fn plain(address: &str) -> Result<Self, String> {
        let opened = async { Self::over(dial(address).await?, address).await };
        let opened = tokio::time::timeout(REQUEST_TIMEOUT, opened).await;
        opened.map_err(|_| "timed out connecting".to_owned())?
    }

    async fn over<S>(stream: S, host: &str) -> Result<Self, String>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|err| format!("HTTP: {err}"))?;
        // Connection errors are reported through `sender`.
        tokio::spawn(connection);
        let host = host.to_owned();
        Ok(Self { sender, host, accept: "application/json" })
    }

    /// Sets the `Host` header of all requests.
    #[must_use]
    pub fn with_host(mut self, host: &str) -> Self {
        host.clone_into(&mut self.host);
        self
    }

    /// Whether the server has closed the connection.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends a request and reads the whole response.
    ///
    /// # Errors
    /// If the connection breaks or times out. The server may or may not have processed the request.
    pub async fn send(&mut self, call: &Call) -> Result<ApiResponse, String> {
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, self.exchange(call)).await;
        answer
            .map_err(|_| "timed out waiting for the response".to_owned())?
            .map_err(|err| err.to_string())
    }

    async fn exchange(&mut self, call: &Call) -> hyper::Result<ApiResponse> {
        let mut request = Request::builder()
            .method(&call.method)
            .uri(&call.path)
            .header("host", &self.host)
            .header("accept", self.accept);
        if !call.content_type.is_empty() {
            request = request.header("content-type", call.content_type);
        }
        let request = request.body(Full::new(call.body.clone())).expect("a well-formed request");
        self.sender.ready().await?;
        let response = self.sender.send_request(request).await?;
        let (head, body) = response.into_parts();
        let body = body.collect().await?.to_bytes();
        Ok(ApiResponse { status: head.status.as_u16(), headers: head.headers, body })
    }
}

/// An HTTP request.
#[derive(Clone, Debug)]
pub struct Call {
    /// The HTTP method.
    pub method: Method,
    /// Path and query.
    pub path: String,
    /// The content type; if empty, the header is omitted.
    pub content_type: &'static str,
    /// The request body.
    pub body: Bytes,
}

impl Call {
    /// A GET.
    #[must_use]
    pub fn get(path: &str) -> Self {
        Self::bare(Method::GET, path)
    }

    /// A DELETE without options.
    #[must_use]
    pub fn delete(path: &str) -> Self {
        Self::bare(Method::DELETE, path)
    }

    /// A POST of a JSON object.
    #[must_use]
    pub fn post(path: &str, body: &Value) -> Self {
        Self::with(Method::POST, path, "application/json", body.to_string())
    }

    /// A PUT of a JSON object.
    #[must_use]
    pub fn put(path: &str, body: &Value) -> Self {
        Self::with(Method::PUT, path, "application/json", body.to_string())
    }

    /// A merge patch.
    #[must_use]
    pub fn merge(path: &str, patch: &Value) -> Self {
        Self::with(Method::PATCH, path, "application/merge-patch+json", patch.to_string())
    }

    /// Any request with a body.
    #[must_use]
    pub fn with(
        method: Method,
        path: &str,
        content_type: &'static str,
        body: impl Into<Bytes>,
    ) -> Self {
        Self { method, path: path.to_owned(), content_type, body: body.into() }
    }

    fn bare(method: Method, path: &str) -> Self {
        Self::with(method, path, "", "")
    }
}

/// An HTTP response.
#[derive(Debug)]
pub struct ApiResponse {
    /// The HTTP status.
    pub status: u16,
    /// The HTTP headers.
    pub headers: HeaderMap,
    /// The response body.
    pub body: Bytes,
}

impl ApiResponse {
    /// The body as JSON. A body that is not JSON is returned as a JSON string.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| Value::String(self.text()))
    }

    /// The body as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The `message` field of a `Status` response.
    #[must_use]
    pub fn message(&self) -> String {
        self.json()["message"].as_str().unwrap_or_default().to_owned()
    }
}

/// A blocking API client for sequential tests. It opens a new connection for each request, so it keeps working across
/// server restarts.
pub struct Api {
    identity: Identity,
    runtime: tokio::runtime::Runtime,
}

impl Api {
    /// Creates a client that connects as `identity`.
    ///
    /// # Panics
    /// If the Tokio runtime cannot be created.
    #[must_use]
    pub fn new(identity: Identity) -> Self {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        Self { identity, runtime }
    }

    /// Sends one request.
    ///
    /// # Errors
    /// If the server is unreachable or does not respond.
    pub fn try_send(&self, call: &Call) -> Result<ApiResponse, String> {
        self.runtime.block_on(async { self.identity.connect().await?.send(call).await })
    }

    /// Sends one request.
    ///
    /// # Panics
    /// If the server is unreachable or does not respond.
    #[must_use]
    pub fn send(&self, call: &Call) -> ApiResponse {
        self.try_send(call).unwrap_or_else(|why| panic!("{} {}: {why}", call.method, call.path))
    }

    /// Gets an object or a list.
    ///
    /// # Panics
    /// If the status is not 200.
    #[must_use]
    pub fn get(&self, path: &str) -> Value {
        let answer = self.send(&Call::get(path));
        assert_eq!(answer.status, 200, "GET {path}: {}", answer.text());
        answer.json()
    }

    /// Creates an object and returns it as stored.
    ///
    /// # Panics
    /// If the status is not 201.
    pub fn create(&self, path: &str, object: &Value) -> Value {
        let answer = self.send(&Call::post(path, object));
        assert_eq!(answer.status, 201, "POST {path}: {}", answer.text());
        answer.json()
    }
}

fn certificates(data: &Value) -> Vec<CertificateDer<'static>> {
    let pem = decoded(data);
    CertificateDer::pem_slice_iter(&pem).map(|der| der.expect("a certificate")).collect()
}

fn decoded(data: &Value) -> Vec<u8> {
    STANDARD.decode(data.as_str().expect("base64 text in the kubeconfig")).expect("base64")
}
