//! One-off HTTPS requests from this server to another: joining, announcing an address, and querying the leader. Each
//! request has a timeout and a response size limit, and its errors name the other server.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use serde::Serialize;
use serde::de::DeserializeOwned;
use skiff_api::{Reason, Status};
use skiff_util::dial::{self, DialError};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// Timeout for connecting and the TLS handshake.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the other server's response. It is long because a membership change must be written to disk by a quorum
/// first.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Response size limit. A server list with some keys is only a few KB.
const BODY_MAX: usize = 1 << 20;

/// Failure of a request to another server.
#[derive(Debug, thiserror::Error)]
pub enum ServerRequestError {
    /// The connection could not be established.
    #[error("cannot reach the server at {address}")]
    Unreachable {
        /// Address of the other server.
        address: String,
        /// The connection error.
        #[source]
        source: io::Error,
    },
    /// The server's certificate is trusted, but not valid for the host name that was dialed.
    #[error(
        "the certificate of the server at {address} is not valid for that address. Use the server's advertised \
         address, or restart that server with --advertise {address}"
    )]
    NameMismatch {
        /// Address of the other server.
        address: String,
    },
    /// The server's certificate was not issued by this cluster's CA.
    #[error("the server at {address} does not belong to this cluster")]
    ForeignCluster {
        /// Address of the other server.
        address: String,
        /// The TLS error.
        #[source]
        source: io::Error,
    },
    /// The request failed after the connection was established.
    #[error("request to the server at {address} failed")]
    Broken {
        /// Address of the other server.
        address: String,
        /// The underlying error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The server returned an error status.
    #[error("{0}")]
    Refused(Box<Status>),
}

impl ServerRequestError {
    /// Whether a retry may succeed, for example because the server is down or has no leader yet.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Broken { .. } => true,
            Self::ForeignCluster { .. } | Self::NameMismatch { .. } => false,
            Self::Refused(status) => status.code >= 500 || status.code == 429,
        }
    }
}

/// A request to another server.
pub(crate) struct ServerRequest<'a> {
    /// `HOST:PORT` of the server.
    pub address: &'a str,
    /// Trusted CAs and the client certificate.
    pub tls: Arc<rustls::ClientConfig>,
    /// Request path.
    pub path: &'a str,
    /// Join token, sent as a bearer token.
    pub token: Option<&'a str>,
}

impl ServerRequest<'_> {
    /// Sends a `GET`.
    pub(crate) async fn get<A: DeserializeOwned>(&self) -> Result<A, ServerRequestError> {
        self.exchange(Method::GET, Body::empty(), RESPONSE_TIMEOUT).await
    }

    /// Sends a `POST` with a JSON body.
    pub(crate) async fn post<A: DeserializeOwned>(
        &self,
        body: &impl Serialize,
    ) -> Result<A, ServerRequestError> {
        let body = serde_json::to_vec(body).map_err(|err| self.broken(err))?;
        self.exchange(Method::POST, body.into(), RESPONSE_TIMEOUT).await
    }

    /// Sends a `PUT` with a streamed body, and waits up to `limit` for the response.
    pub(crate) async fn put<A: DeserializeOwned>(
        &self,
        body: Body,
        limit: Duration,
    ) -> Result<A, ServerRequestError> {
        self.exchange(Method::PUT, body, limit).await
    }

    async fn exchange<A: DeserializeOwned>(
        &self,
        method: Method,
        body: Body,
        limit: Duration,
    ) -> Result<A, ServerRequestError> {
        let stream = self.dial().await?;
        let talk = self.talk(stream, method, body);
        let answered = tokio::time::timeout(limit, talk).await;
        let (code, body) =
            answered.map_err(|_| self.broken(io::Error::from(io::ErrorKind::TimedOut)))??;
        if code.is_success() {
            return serde_json::from_slice(&body).map_err(|err| self.broken(err));
        }
        Err(ServerRequestError::Refused(self.refusal(code, &body).into()))
    }

    /// Connects and completes the TLS handshake.
    pub(crate) async fn dial(
        &self,
    ) -> Result<tokio_rustls::client::TlsStream<TcpStream>, ServerRequestError> {
        let mut tls = rustls::ClientConfig::clone(&self.tls);
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let connector = TlsConnector::from(Arc::new(tls));
        let host = dial::host_of(self.address);
        let connected = dial::connect(&connector, self.address, host, [DIAL_TIMEOUT; 2]).await;
        connected.map_err(|error| self.dial_error(error))
    }

    async fn talk(
        &self,
        stream: tokio_rustls::client::TlsStream<TcpStream>,
        method: Method,
        body: Body,
    ) -> Result<(StatusCode, Bytes), ServerRequestError> {
        let mut request = Request::builder()
            .method(method)
            .uri(self.path)
            .header(HOST, self.address)
            .header(CONTENT_TYPE, "application/json");
        if let Some(token) = self.token {
            let value = HeaderValue::from_str(&format!("Bearer {token}"));
            let mut value = value.map_err(|err| self.broken(err))?;
            value.set_sensitive(true);
            request = request.header(AUTHORIZATION, value);
        }
        let request = request.body(body);
        let request = request.map_err(|err| self.broken(err))?;
        let response = async { dial::http1(stream).await?.send_request(request).await };
        let response = response.await.map_err(|err| self.broken(err))?;
        let code = response.status();
        let body = Limited::new(response.into_body(), BODY_MAX).collect().await;
        Ok((code, body.map_err(|err| self.broken(err))?.to_bytes()))
    }

    fn refusal(&self, code: StatusCode, body: &[u8]) -> Status {
        let status = serde_json::from_slice::<Status>(body).ok();
        status.unwrap_or_else(|| {
            let message = format!("the server at {} returned {code}", self.address);
            let mut status = Status::failure(Reason::InternalError, message);
            status.code = code.as_u16();
            status
        })
    }

    /// Classifies a handshake failure as a wrong name, a foreign cluster or a connection error.
    fn dial_error(&self, error: DialError) -> ServerRequestError {
        use rustls::{CertificateError, Error};
        let address = self.address.to_owned();
        let inner = error.tls().cloned();
        let (DialError::Connect(_, source) | DialError::Tls(_, source)) = error;
        match inner {
            Some(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => ServerRequestError::NameMismatch { address },
            Some(Error::InvalidCertificate(_)) => {
                ServerRequestError::ForeignCluster { address, source }
            }
            Some(_) | None => ServerRequestError::Unreachable { address, source },
        }
    }

    fn broken(
        &self,
        source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> ServerRequestError {
        ServerRequestError::Broken { address: self.address.to_owned(), source: source.into() }
    }
}
