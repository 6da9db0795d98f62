//! Connections to one server: a single HTTP/2 connection shared by all requests, or a small pool of HTTP/1.1
//! connections. Reports whether a failed request may have reached the server, but never decides on retries.

use std::io;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use bytes::Bytes;
use http::header::{HOST, HeaderValue};
use http::{Request, Response, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::config::Server;
use crate::error::{ClientError, TlsError};
use crate::last_failure::LastFailure;

/// Timeout for the TCP connect, and separately for the TLS handshake.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for upgrade requests. Longer than the server's timeout for an agent to open a session.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(100);

/// The interval and timeout of HTTP/2 keep-alive pings, on both idle and busy connections. A dead or stopped server is
/// detected within their sum, so watches and writes fail over within five seconds.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_millis(2500);

/// Maximum number of pooled HTTP/1.1 connections. Additional ones are closed after use.
const POOLED_MAX: usize = 16;

/// HTTP/2 flow control. The stream window is much smaller than the connection window, so one slow reader cannot block
/// other streams.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;

/// The protocols offered in the TLS handshake.
pub(crate) const ALPN: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// A request body, buffered or streamed.
pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Wraps buffered bytes as a request body.
pub(crate) fn whole(bytes: Bytes) -> Body {
    let body = Full::new(bytes).map_err(|never| match never {});
    UnsyncBoxBody::new(body)
}

/// Why a request got no response, classified by whether the server may have received it.
#[derive(Debug)]
pub(crate) enum SendError {
    /// The connection attempt failed, so nothing was sent.
    Dial(ClientError),
    /// A pooled connection was already closed, so nothing was sent.
    Stale(ClientError),
    /// The request may have reached the server.
    Lost(ClientError),
}

/// The connections to one server.
pub(crate) struct Transport {
    server: Server,
    tls: RwLock<TlsConnector>,
    pooled: Mutex<PooledConnections>,
    last_failure: Arc<LastFailure>,
}

#[derive(Default)]
struct PooledConnections {
    http2: Option<http2::SendRequest<Body>>,
    http1: Vec<http1::SendRequest<Body>>,
}

enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

impl Transport {
    pub(crate) fn new(server: Server, tls: TlsConnector) -> Self {
        Self {
            server,
            tls: RwLock::new(tls),
            pooled: Mutex::default(),
            last_failure: Arc::default(),
        }
    }

    /// Whether this server failed recently, so that others should be tried first.
    pub(crate) fn failed_recently(&self) -> bool {
        self.last_failure.is_recent()
    }

    pub(crate) fn server(&self) -> &Server {
        &self.server
    }

    /// Replaces the TLS configuration and empties the pool. Requests in flight finish on their old connections.
    pub(crate) async fn set_tls(&self, tls: TlsConnector) {
        *self.tls.write().unwrap_or_else(PoisonError::into_inner) = tls;
        *self.pooled.lock().await = PooledConnections::default();
    }

    /// Sends a request. `dial_limit` is the connect timeout, `reply_limit` the timeout for the response headers.
    pub(crate) async fn send(
        &self,
        request: Request<Body>,
        dial_limit: Duration,
        reply_limit: Duration,
    ) -> Result<Response<Incoming>, SendError> {
        // The timeout also covers waiting for another task that is already connecting.
        let sender = match timeout(dial_limit, self.sender()).await {
            Ok(sender) => sender,
            Err(_) => Err(unreachable(&self.server, io::ErrorKind::TimedOut.into())),
        };
        let sender = sender.map_err(|error| {
            self.last_failure.record();
            SendError::Dial(error)
        })?;
        match timeout(reply_limit, self.send_on(sender, request)).await {
            Ok(Ok(response)) => {
                self.last_failure.clear();
                Ok(response)
            }
            Ok(Err(error)) => Err(error),
            Err(_) => {
                self.last_failure.record();
                Err(SendError::Lost(self.timed_out(reply_limit)))
            }
        }
    }

    /// Sends an upgrade request on a new HTTP/1.1 connection.
    pub(crate) async fn send_upgrade(
        &self,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, ClientError> {
        let mut sender = if self.server.tls() {
            let mut config = rustls::ClientConfig::clone(self.tls().config());
            config.alpn_protocols.retain(|name| name != b"h2");
            self.handshake_http1(dial_tls(&self.server, &connector(config)).await?).await?
        } else {
            self.handshake_http1(dial(&self.server).await?).await?
        };
        let sent = sender.send_request(origin_form(request, &self.server));
        let answer = timeout(UPGRADE_TIMEOUT, sent).await;
        let answer = answer.map_err(|_| self.timed_out(UPGRADE_TIMEOUT))?;
        answer.map_err(|source| self.lost(source))
    }

    async fn send_on(
        &self,
        sender: Sender,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, SendError> {
        let sent = match sender {
            Sender::Http2(mut sender) => sender.try_send_request(request).await,
            Sender::Http1(mut sender) => {
                let request = origin_form(request, &self.server);
                let sent = sender.try_send_request(request).await;
                self.return_to_pool(sender).await;
                sent
            }
        };
        sent.map_err(|mut error| {
            let unsent = error.take_message().is_some();
            let lost = self.lost(error.into_error());
            if unsent { SendError::Stale(lost) } else { SendError::Lost(lost) }
        })
    }

    /// Returns an HTTP/1.1 connection to the pool. It is reusable once its response body has been read.
    async fn return_to_pool(&self, sender: http1::SendRequest<Body>) {
        let mut pooled = self.pooled.lock().await;
        if !sender.is_closed() && pooled.http1.len() < POOLED_MAX {
            pooled.http1.push(sender);
        }
    }

    /// Returns a pooled connection or opens a new one. Holds the lock while connecting, so that a burst of requests
    /// causes only one handshake.
    async fn sender(&self) -> Result<Sender, ClientError> {
        let mut pooled = self.pooled.lock().await;
        if let Some(sender) = pooled.http2.as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(Sender::Http2(sender.clone()));
        }
        pooled.http1.retain(|sender| !sender.is_closed());
        if let Some(at) = pooled.http1.iter().position(http1::SendRequest::is_ready) {
            return Ok(Sender::Http1(pooled.http1.swap_remove(at)));
        }
        let sender = self.connect().await?;
        if let Sender::Http2(sender) = &sender {
            pooled.http2 = Some(sender.clone());
        }
        Ok(sender)
    }

    async fn connect(&self) -> Result<Sender, ClientError> {
        if !self.server.tls() {
            let stream = dial(&self.server).await?;
            return self.handshake_http1(stream).await.map(Sender::Http1);
        }
        let stream = dial_tls(&self.server, &self.tls()).await?;
        if stream.get_ref().1.alpn_protocol() == Some(b"h2") {
            self.handshake_http2(stream).await.map(Sender::Http2)
        } else {
            self.handshake_http1(stream).await.map(Sender::Http1)
        }
    }

    async fn handshake_http1<S>(&self, stream: S) -> Result<http1::SendRequest<Body>, ClientError>
    where
        S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    {
        let (sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|source| unreachable(&self.server, io::Error::other(source)))?;
        let connection = connection.with_upgrades();
        tokio::spawn(drive(connection, Arc::clone(&self.last_failure)));
        Ok(sender)
    }

    async fn handshake_http2(
        &self,
        stream: TlsStream<TcpStream>,
    ) -> Result<http2::SendRequest<Body>, ClientError> {
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|source| unreachable(&self.server, io::Error::other(source)))?;
        tokio::spawn(drive(connection, Arc::clone(&self.last_failure)));
        Ok(sender)
    }

    fn tls(&self) -> TlsConnector {
        let tls = self.tls.read().unwrap_or_else(PoisonError::into_inner);
        tls.clone()
    }

    fn timed_out(&self, after: Duration) -> ClientError {
        let server = self.server.to_string();
        ClientError::Timeout { server, after }
    }

    fn lost(&self, source: hyper::Error) -> ClientError {
        let server = self.server.to_string();
        ClientError::Lost { server, source }
    }
}

fn unreachable(server: &Server, source: io::Error) -> ClientError {
    let server = server.to_string();
    ClientError::Unreachable { server, source }
}

/// Rewrites a request for HTTP/1.1: adds the `Host` header and reduces the URL to its path, unless a proxy needs the
/// absolute URL.
fn origin_form(mut request: Request<Body>, server: &Server) -> Request<Body> {
    let is_for_proxy = server.proxy().is_some_and(|proxy| proxy.forward(&mut request));
    if !is_for_proxy && let Some(path) = request.uri().path_and_query().cloned() {
        *request.uri_mut() = Uri::from(path);
    }
    if let Ok(host) = HeaderValue::from_str(&server.authority()) {
        request.headers_mut().insert(HOST, host);
    }
    request
}

/// Drives a connection until it closes. An error marks the server as unhealthy; requests in flight get their own
/// errors.
async fn drive(
    connection: impl Future<Output = hyper::Result<()>>,
    last_failure: Arc<LastFailure>,
) {
    if let Err(error) = connection.await {
        tracing::debug!(%error, "the connection to an API server failed");
        last_failure.record();
    }
}

/// Opens a TCP connection to a server, through its proxy if it has one.
async fn dial(server: &Server) -> Result<TcpStream, ClientError> {
    let failed = |source| unreachable(server, source);
    let connecting = async {
        match server.proxy() {
            Some(proxy) => proxy.connect(&server.authority(), server.tls()).await,
            None => TcpStream::connect((server.host(), server.port())).await,
        }
    };
    let timed_out = |_| match server.proxy() {
        Some(proxy) => io::Error::new(io::ErrorKind::TimedOut, format!("proxy {proxy}: timed out")),
        None => io::ErrorKind::TimedOut.into(),
    };
    let stream =
        timeout(DIAL_TIMEOUT, connecting).await.map_err(timed_out).flatten().map_err(failed)?;
    stream.set_nodelay(true).map_err(failed)?;
    Ok(stream)
}

/// Opens a TLS connection to a server.
///
/// # Errors
/// [`ClientError::Unreachable`] or [`ClientError::Handshake`]; no request data was sent.
pub(crate) async fn dial_tls(
    server: &Server,
    tls: &TlsConnector,
) -> Result<TlsStream<TcpStream>, ClientError> {
    let name = ServerName::try_from(server.tls_name().to_owned())
        .map_err(|_| TlsError::ServerName(server.tls_name().to_owned()))?;
    let stream = dial(server).await?;
    let failed = |source| ClientError::Handshake { server: server.to_string(), source };
    timeout(DIAL_TIMEOUT, tls.connect(name, stream))
        .await
        .map_err(|_| failed(io::Error::from(io::ErrorKind::TimedOut)))?
        .map_err(failed)
}

pub(crate) fn connector(config: rustls::ClientConfig) -> TlsConnector {
    TlsConnector::from(Arc::new(config))
}
