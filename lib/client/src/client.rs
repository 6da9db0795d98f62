//! The API client: sends requests to the cluster's servers, with retries and failover.

mod verbs;

use std::io;
use std::pin::Pin;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue, RETRY_AFTER, USER_AGENT};
use http::{Response, StatusCode};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use skiff_api::{Reason, Status};
use tokio::time::Instant;

pub use verbs::List;

use crate::body::{self, BODY_MAX, ByteStream, ERROR_BODY_MAX};
use crate::config::{ClientConfig, Server, Token, Writes};
use crate::error::{ClientError, ConfigError};
use crate::request::{REPLY_TIMEOUT, Request};
use crate::retry::{self, Attempts, Effect, FailedAttempt, RetryDecision};
use crate::server_pool::{ServerCursor, ServerPool};
use crate::tls::{self, Identity, Trust};
use crate::transport::{self, Body, SendError, Transport};
use crate::warnings::OnWarning;

/// Connect timeout for uploads.
const UPLOAD_DIAL_MAX: Duration = Duration::from_secs(10);

/// A streamed request body. An error in the stream aborts the request.
pub type Upload = Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>;

/// A handle to the API. Cheap to clone; clones share connections.
#[derive(Clone)]
pub struct Client(Arc<Inner>, Arc<Additions>);

/// What a handle adds to each of its requests.
#[derive(Clone, Default)]
struct Additions {
    headers: Vec<(&'static str, String)>,
    query: Vec<(&'static str, String)>,
}

struct Inner {
    pool: ServerPool,
    writes: Writes,
    reply_timeout: Duration,
    authorization: RwLock<Option<HeaderValue>>,
    user_agent: HeaderValue,
    namespace: String,
    on_warning: Option<OnWarning>,
}

impl Client {
    /// Creates a client for the configured servers. Connects on the first request.
    ///
    /// # Errors
    /// [`ConfigError`] if no server is configured, or a certificate, key or token is invalid.
    pub fn new(config: ClientConfig) -> Result<Self, ConfigError> {
        let connector = connector(&config.trust, config.identity.as_ref())?;
        let authorization = config.token.as_ref().map(Token::header).transpose()?;
        let pool = ServerPool::new(config.servers, connector).ok_or(ConfigError::NoServer)?;
        Ok(Self(
            Arc::new(Inner {
                pool,
                writes: config.writes,
                reply_timeout: config.reply_timeout,
                authorization: RwLock::new(authorization),
                user_agent: HeaderValue::from_str(&config.user_agent)
                    .unwrap_or(HeaderValue::from_static("skiff")),
                namespace: config.namespace,
                on_warning: config.on_warning,
            }),
            Arc::default(),
        ))
    }

    /// A handle whose writes form one command in the journal, which `skiff undo` takes back as a whole. It sends the
    /// headers by which kubectl identifies an invocation.
    #[must_use]
    pub fn for_command(&self, name: &str) -> Self {
        let random = ring::rand::generate::<[u8; 16]>(&ring::rand::SystemRandom::new());
        let session = random.map(|bytes| format!("{:032x}", u128::from_le_bytes(bytes.expose())));
        let mut client = self.clone();
        Arc::make_mut(&mut client.1).headers = vec![
            ("kubectl-command", name.to_owned()),
            ("kubectl-session", session.unwrap_or_default()),
        ];
        client
    }

    /// A handle that adds a query parameter to each request.
    #[must_use]
    pub fn with_query(&self, name: &'static str, value: String) -> Self {
        let mut client = self.clone();
        Arc::make_mut(&mut client.1).query.push((name, value));
        client
    }

    /// The default namespace.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.0.namespace
    }

    /// The servers, in configured order.
    #[must_use]
    pub fn servers(&self) -> Vec<Server> {
        self.0.pool.servers()
    }

    /// Replaces the server list; an empty list is ignored. Requests in flight finish on their current server.
    pub fn set_servers(&self, servers: Vec<Server>) {
        self.0.pool.set_servers(servers);
    }

    /// Makes the next request start at a different server, if there is one. Used when the preferred server responds but
    /// cannot serve the caller.
    pub(crate) fn prefer_next_server(&self) {
        self.0.pool.avoid(&self.0.pool.cursor());
    }

    /// Replaces the client certificate and the trusted CAs, and drops any bearer token. Used after a certificate is
    /// issued or renewed.
    ///
    /// # Errors
    /// [`ConfigError::Tls`] if the certificates or key are invalid; the client is then unchanged.
    pub async fn set_identity(
        &self,
        identity: &Identity,
        trust: &Trust,
    ) -> Result<(), ConfigError> {
        let connector = connector(trust, Some(identity))?;
        let token = &self.0.authorization;
        *token.write().unwrap_or_else(PoisonError::into_inner) = None;
        self.0.pool.set_tls(connector).await;
        Ok(())
    }

    /// Sends a request and decodes the response as JSON.
    ///
    /// # Errors
    /// [`ClientError`]; an HTTP error status is [`ClientError::Status`].
    pub async fn json<T: DeserializeOwned>(&self, request: Request) -> Result<T, ClientError> {
        let body = self.bytes(request).await?;
        serde_json::from_slice(&body).map_err(ClientError::Decode)
    }

    /// Sends a request and collects the response body.
    ///
    /// # Errors
    /// As [`Client::json`].
    pub async fn bytes(&self, request: Request) -> Result<Bytes, ClientError> {
        let mut retries = self.begin(&request);
        loop {
            let response = self.send(&request, &mut retries).await?;
            match body::collect(response.into_body(), BODY_MAX).await {
                Err(error @ (ClientError::Body(_) | ClientError::BodyStalled(_))) => {
                    retries.recover(FailedAttempt::Lost, error).await?;
                }
                collected => return collected,
            }
        }
    }

    /// Sends a request and returns the response body as a stream.
    ///
    /// # Errors
    /// As [`Client::json`], for failures before the response headers arrive.
    pub async fn stream(&self, request: Request) -> Result<ByteStream, ClientError> {
        let mut retries = self.begin(&request);
        let response = self.send(&request, &mut retries).await?;
        Ok(ByteStream::new(response.into_body()))
    }

    /// Sends a request with a streamed body and collects the response. The body cannot be replayed, so there is only
    /// one attempt, on the server that responded last.
    ///
    /// # Errors
    /// As [`Client::json`].
    pub async fn upload(&self, request: &Request, body: Upload) -> Result<Bytes, ClientError> {
        let transport = Arc::clone(self.0.pool.cursor().current());
        let frames = body.map(|piece| piece.map(Frame::data));
        let body = Body::new(StreamBody::new(frames));
        let message = self.message(transport.server(), request, body)?;
        let sent = transport.send(message, UPLOAD_DIAL_MAX, request.timeout);
        match sent.await {
            Ok(response) if response.status().is_success() => {
                if let Some(on_warning) = &self.0.on_warning {
                    on_warning.read(response.headers());
                }
                body::collect(response.into_body(), BODY_MAX).await
            }
            Ok(response) => Err(read_error_response(response).await.into_error()),
            Err(SendError::Dial(error) | SendError::Stale(error) | SendError::Lost(error)) => {
                Err(error)
            }
        }
    }

    /// Opens a WebSocket with the given subprotocol and key. The request may start a command, so there is only one
    /// attempt, on the server that responded last.
    ///
    /// # Errors
    /// As [`Client::json`].
    pub async fn websocket(
        &self,
        request: &Request,
        protocol: &str,
        key: &str,
    ) -> Result<TokioIo<Upgraded>, ClientError> {
        let transport = Arc::clone(self.0.pool.cursor().current());
        let mut message =
            self.message(transport.server(), request, transport::whole(Bytes::new()))?;
        for (name, value) in [
            ("connection", "Upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-protocol", protocol),
            ("sec-websocket-key", key),
        ] {
            let value =
                HeaderValue::from_str(value).map_err(|err| ClientError::Request(err.into()))?;
            message.headers_mut().insert(name, value);
        }
        let response = Box::pin(transport.send_upgrade(message)).await?;
        if let Some(on_warning) = &self.0.on_warning {
            on_warning.read(response.headers());
        }
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(read_error_response(response).await.into_error());
        }
        hyper::upgrade::on(response).await.map(TokioIo::new).map_err(ClientError::Body)
    }

    fn begin(&self, request: &Request) -> RetryState {
        let effect = match self.0.writes {
            _ if request.is_read() => Effect::Read,
            Writes::Once => Effect::Write,
            Writes::Repeatable => Effect::RepeatableWrite,
        };
        let cursor = self.0.pool.cursor();
        RetryState {
            attempts: Attempts::new(effect, cursor.servers()),
            cursor,
            began: Instant::now(),
            tried: Vec::new(),
            unready: None,
        }
    }

    /// Sends a request and returns the first successful response. Retries and fails over where that is safe.
    async fn send(
        &self,
        request: &Request,
        retries: &mut RetryState,
    ) -> Result<Response<Incoming>, ClientError> {
        loop {
            match self.attempt(request, retries).await {
                Ok(response) => {
                    self.0.pool.prefer(retries.cursor.current());
                    return Ok(response);
                }
                Err(Failed::Final(error)) => return Err(error),
                Err(Failed::Retryable(failure, error)) => {
                    // A server that fails slowly can use up this request's time. The next one must not start there.
                    if matches!(failure, FailedAttempt::Unready { .. }) {
                        self.0.pool.avoid(&retries.cursor);
                    }
                    retries.recover(failure, error).await?;
                }
            }
        }
    }

    async fn attempt(
        &self,
        request: &Request,
        retries: &RetryState,
    ) -> Result<Response<Incoming>, Failed> {
        let transport = retries.cursor.current();
        let body = transport::whole(request.body.clone());
        let message = self.message(transport.server(), request, body).map_err(Failed::Final)?;
        let dial_limit = retries.attempts.dial_limit();
        let reply_limit = match request.timeout {
            REPLY_TIMEOUT => REPLY_TIMEOUT.min(self.0.reply_timeout),
            own => own,
        };
        let answer = transport.send(message, dial_limit, reply_limit).await;
        if let (Some(on_warning), Ok(response)) = (&self.0.on_warning, &answer) {
            on_warning.read(response.headers());
        }
        match answer {
            Ok(response) if response.status().is_success() => Ok(response),
            Ok(response) => Err(read_error_response(response).await),
            Err(SendError::Dial(error)) => Err(Failed::Retryable(FailedAttempt::Dial, error)),
            Err(SendError::Stale(error)) => Err(Failed::Retryable(FailedAttempt::Stale, error)),
            Err(SendError::Lost(error)) => Err(Failed::Retryable(FailedAttempt::Lost, error)),
        }
    }

    fn message(
        &self,
        server: &Server,
        request: &Request,
        body: Body,
    ) -> Result<http::Request<Body>, ClientError> {
        let mut request = std::borrow::Cow::Borrowed(request);
        for parameter in &self.1.query {
            request.to_mut().query.push(parameter.clone());
        }
        let mut message = http::Request::builder()
            .method(&request.method)
            .uri(server.uri(&request.target()))
            .header(ACCEPT, request.accept)
            .header(USER_AGENT, &self.0.user_agent);
        for (name, value) in &self.1.headers {
            message = message.header(*name, value);
        }
        if let Some(content_type) = request.content_type {
            message = message.header(CONTENT_TYPE, content_type);
        }
        let token = self.0.authorization.read();
        if let Some(token) = token.unwrap_or_else(PoisonError::into_inner).clone() {
            message = message.header(AUTHORIZATION, token);
        }
        message.body(body).map_err(ClientError::Request)
    }
}

/// Retry and failover state of one request.
struct RetryState {
    cursor: ServerCursor,
    attempts: Attempts,
    began: Instant,
    /// The server of each failed attempt.
    tried: Vec<Arc<Transport>>,
    /// The last response of an unready server that arrived after the deadline.
    unready: Option<ClientError>,
}

impl RetryState {
    /// Prepares the next attempt, or returns `error` if the request must not be retried.
    async fn recover(
        &mut self,
        failure: FailedAttempt,
        error: ClientError,
    ) -> Result<(), ClientError> {
        self.tried.push(Arc::clone(self.cursor.current()));
        let (elapsed, jitter) = (self.began.elapsed(), retry::jitter());
        match self.attempts.decide_retry(failure, elapsed, jitter) {
            RetryDecision::GiveUp => return self.try_remaining_server(failure, error),
            RetryDecision::Again => {}
            RetryDecision::Elsewhere => self.cursor.advance(),
            RetryDecision::After(wait) => {
                tracing::debug!(%error, ?wait, "the server cannot handle the request yet; waiting before the next attempt");
                tokio::time::sleep(wait).await;
                self.cursor.advance();
            }
        }
        Ok(())
    }

    /// Servers that are cut off from the leader wait for one, and can use up the deadline. Each remaining server still
    /// gets one attempt. If none of those is reachable, the error is the last response.
    fn try_remaining_server(
        &mut self,
        failure: FailedAttempt,
        error: ClientError,
    ) -> Result<(), ClientError> {
        let unready = match failure {
            FailedAttempt::Unready { .. } => error,
            FailedAttempt::Dial | FailedAttempt::Stale => self.unready.take().ok_or(error)?,
            FailedAttempt::Lost | FailedAttempt::Busy { .. } => return Err(error),
        };
        self.cursor.advance();
        let next = self.cursor.current();
        if self.tried.iter().any(|server| Arc::ptr_eq(server, next)) {
            return Err(unready);
        }
        self.unready = Some(unready);
        Ok(())
    }
}

/// A failed attempt.
enum Failed {
    /// Retrying would not help.
    Final(ClientError),
    /// Retrying may help, if the retry policy allows it.
    Retryable(FailedAttempt, ClientError),
}

impl Failed {
    fn into_error(self) -> ClientError {
        let (Self::Final(error) | Self::Retryable(_, error)) = self;
        error
    }
}

/// Reads an error response and classifies it as final or retryable.
async fn read_error_response(response: Response<Incoming>) -> Failed {
    let code = response.status();
    let retry_after = response
        .headers()
        .get(RETRY_AFTER)
        .and_then(|value| value.to_str().ok()?.parse().ok())
        .map(Duration::from_secs);
    let body = match body::collect(response.into_body(), ERROR_BODY_MAX).await {
        Ok(body) => body,
        Err(error) => return Failed::Retryable(FailedAttempt::Lost, error),
    };
    let status = serde_json::from_slice::<Status>(&body).ok().filter(|s| s.kind == "Status");
    let failure = match code {
        StatusCode::TOO_MANY_REQUESTS => Some(FailedAttempt::Busy { retry_after }),
        // A 503 with a `Status` body comes from the API server, which has not executed the request, so a retry is
        // safe. Any other 503 may come from a proxy.
        StatusCode::SERVICE_UNAVAILABLE if status.is_some() => {
            Some(FailedAttempt::Unready { retry_after })
        }
        _ if status.as_ref().is_some_and(is_behind) => Some(FailedAttempt::Unready { retry_after }),
        // The leader failed while handling the request, so the write may have been applied.
        StatusCode::GATEWAY_TIMEOUT if status.is_some() => Some(FailedAttempt::Lost),
        _ => None,
    };
    let status = status.unwrap_or_else(|| status_from_body(code, &body));
    let error = ClientError::Status(Box::new(status));
    match failure {
        Some(failure) => Failed::Retryable(failure, error),
        None => Failed::Final(error),
    }
}

/// Whether the server has not yet reached the requested `resourceVersion`. Other servers may have.
pub(crate) fn is_behind(status: &Status) -> bool {
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    status.code == Reason::Timeout.code()
        && causes.any(|cause| cause.reason == "ResourceVersionTooLarge")
}

/// Builds a `Status` for an error response whose body is not one.
fn status_from_body(code: StatusCode, body: &[u8]) -> Status {
    const SHOWN: usize = 200;
    let text = String::from_utf8_lossy(body.get(..SHOWN).unwrap_or(body));
    let message = format!("the server responded with {code}: {}", text.trim());
    let mut status = Status::failure(Reason::InternalError, message);
    status.code = code.as_u16();
    status
}

fn connector(
    trust: &Trust,
    identity: Option<&Identity>,
) -> Result<tokio_rustls::TlsConnector, ConfigError> {
    let config = tls::client_config(trust, identity, &transport::ALPN)?;
    Ok(transport::connector(config))
}

#[cfg(test)]
mod tests;
