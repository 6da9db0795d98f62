//! Responses that the gateway generates itself: errors, redirects, CORS preflights and ACME challenges. The reason is
//! given as a keyword in a header and as a sentence in the body.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{
    CONTENT_TYPE, HeaderName, HeaderValue, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE,
};
use http::{Response, StatusCode};
use skiff_api::observation::{Limit, RouteFault};

use crate::route::Backend;
use crate::serve::body::Reply;
use crate::serve::upstream::BackendError;

/// The header that carries the reason keyword.
const REASON: HeaderName = HeaderName::from_static("x-skiff-reason");

/// Why the gateway responds itself instead of proxying a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LocalResponse {
    /// `CONNECT`, which only forward proxies support.
    Method,
    /// The host is missing or invalid.
    Host,
    /// The path is ambiguous: servers could interpret it differently.
    Path,
    /// No Ingress matches the host and path.
    NoRoute,
    /// Redirect to this HTTPS URL.
    Redirect(String),
    /// Redirect configured by an annotation.
    Moved(StatusCode, HeaderValue),
    /// The client's address is not allowed.
    Source,
    /// The key authorization for an ACME HTTP-01 challenge.
    AcmeChallenge(Arc<str>),
    /// A CORS preflight request. The caller adds the CORS headers.
    Preflight,
    /// Authentication is required. Holds the `WWW-Authenticate` value.
    Login(HeaderValue),
    /// Too many passwords are being checked.
    LoginBusy,
    /// Authentication is required, but the password Secret is unavailable.
    NoAccounts,
    /// The client exceeded the rate limit and should wait this long.
    Limited(Duration),
    /// The request body has more than this number of bytes.
    TooLarge(u64),
    /// The client aborted the request body or sent it too slowly.
    Body,
    /// The backend has no usable endpoint.
    Unavailable(Option<Backend>, BackendError),
    /// No endpoint could be reached, or the endpoint closed the connection.
    Unreachable(Backend, RouteFault),
    /// The endpoint did not respond in time.
    TimedOut(Backend),
    /// The pod has responded, but its writes have not reached the copies of its volume.
    NotSaved(Backend),
    /// The client requested a WebSocket, but the backend uses HTTP/2.
    Upgrade(Backend),
    /// A WebSocket upgrade request has a body.
    UpgradeBody,
}

impl LocalResponse {
    /// The status code, and the keyword for the `x-skiff-reason` header and the access log.
    pub(crate) fn status(&self) -> (StatusCode, &'static str) {
        match self {
            Self::Method => (StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed"),
            Self::Host => (StatusCode::BAD_REQUEST, "bad-host"),
            Self::Path => (StatusCode::BAD_REQUEST, "ambiguous-path"),
            Self::NoRoute => (StatusCode::NOT_FOUND, "no-route"),
            Self::Redirect(_) => (StatusCode::PERMANENT_REDIRECT, "tls-required"),
            Self::Moved(code, _) => (*code, "moved"),
            Self::Source => (StatusCode::FORBIDDEN, "address-not-allowed"),
            Self::AcmeChallenge(_) => (StatusCode::OK, "acme-challenge"),
            Self::Preflight => (StatusCode::NO_CONTENT, "cors-preflight"),
            Self::Login(_) => (StatusCode::UNAUTHORIZED, "password-required"),
            Self::LoginBusy => (StatusCode::SERVICE_UNAVAILABLE, "too-many-logins"),
            Self::NoAccounts => (StatusCode::SERVICE_UNAVAILABLE, "no-passwords"),
            Self::Limited(_) => (StatusCode::TOO_MANY_REQUESTS, "rate-limited"),
            Self::TooLarge(_) => (StatusCode::PAYLOAD_TOO_LARGE, "body-too-large"),
            Self::Body => (StatusCode::REQUEST_TIMEOUT, "body-broke-off"),
            Self::Unavailable(_, error) => (StatusCode::SERVICE_UNAVAILABLE, error.reason()),
            Self::Unreachable(..) => (StatusCode::BAD_GATEWAY, "endpoint-unreachable"),
            Self::TimedOut(_) => (StatusCode::GATEWAY_TIMEOUT, "endpoint-timeout"),
            Self::NotSaved(_) => (StatusCode::BAD_GATEWAY, "not-saved"),
            Self::Upgrade(_) => (StatusCode::BAD_GATEWAY, "no-upgrade"),
            Self::UpgradeBody => (StatusCode::BAD_REQUEST, "upgrade-with-body"),
        }
    }

    /// How the route has failed. `None` if the response says nothing about whether the route works.
    pub(super) fn fault(&self) -> Option<RouteFault> {
        match self {
            Self::Unavailable(_, error) => Some(match error {
                BackendError::NoService
                | BackendError::NoPort
                | BackendError::NoEndpoints
                | BackendError::TooManyHeld => RouteFault::NoEndpoint,
                BackendError::ExternalName
                | BackendError::Protocol(_)
                | BackendError::Refused(_) => RouteFault::Configuration,
            }),
            Self::NoAccounts => Some(RouteFault::Configuration),
            Self::Unreachable(_, fault) => Some(*fault),
            Self::TimedOut(_) | Self::NotSaved(_) => Some(RouteFault::Timeout),
            Self::Upgrade(_) => Some(RouteFault::Protocol),
            Self::Method
            | Self::Host
            | Self::Path
            | Self::NoRoute
            | Self::Redirect(_)
            | Self::Moved(..)
            | Self::Source
            | Self::AcmeChallenge(_)
            | Self::Preflight
            | Self::Login(_)
            | Self::LoginBusy
            | Self::Limited(_)
            | Self::TooLarge(_)
            | Self::Body
            | Self::UpgradeBody => None,
        }
    }

    /// The limit of the route that has caused it.
    pub(super) const fn limit(&self) -> Option<Limit> {
        match self {
            Self::TooLarge(_) => Some(Limit::Body),
            Self::TimedOut(_) => Some(Limit::ResponseTime),
            Self::Body => Some(Limit::IdleTime),
            Self::Limited(_) => Some(Limit::Rate),
            Self::Source => Some(Limit::Address),
            Self::Method
            | Self::Host
            | Self::Path
            | Self::NoRoute
            | Self::Redirect(_)
            | Self::Moved(..)
            | Self::AcmeChallenge(_)
            | Self::Preflight
            | Self::Login(_)
            | Self::LoginBusy
            | Self::NoAccounts
            | Self::Unavailable(..)
            | Self::Unreachable(..)
            | Self::NotSaved(_)
            | Self::Upgrade(_)
            | Self::UpgradeBody => None,
        }
    }

    fn message(&self) -> String {
        match self {
            Self::Method => "The gateway does not support this method.".to_owned(),
            Self::Host => "The Host header is missing or invalid.".to_owned(),
            Self::Path => "The path is ambiguous: it has an encoded `..` or separator.".to_owned(),
            Self::NoRoute => "No Ingress has a rule for this host and path.".to_owned(),
            Self::Redirect(to) => format!("HTTPS is required: {to}"),
            Self::Moved(_, to) => {
                let to = String::from_utf8_lossy(to.as_bytes());
                format!("Redirecting to {to}")
            }
            Self::Source => "Access from your IP address is not allowed.".to_owned(),
            Self::AcmeChallenge(answer) => answer.to_string(),
            Self::Preflight => String::new(),
            Self::Login(_) => "A user name and password are required.".to_owned(),
            Self::LoginBusy => "Too many logins are in progress. Try again later.".to_owned(),
            Self::NoAccounts => "The gateway cannot read the basic auth Secret.".to_owned(),
            Self::Limited(_) => "Rate limit exceeded.".to_owned(),
            Self::TooLarge(bytes) => format!(
                "The request body exceeds the limit of {}.",
                skiff_api::quantity::size(*bytes)
            ),
            Self::Body => "The request body was incomplete or timed out.".to_owned(),
            Self::Unavailable(Some(backend), error) => format!("{backend}: {error}."),
            Self::Unavailable(None, error) => format!("The route has no backend: {error}."),
            Self::Unreachable(backend, _) => {
                format!("{backend}: no pod could be reached, or the pod closed the connection.")
            }
            Self::TimedOut(backend) => format!("{backend}: timed out waiting for a response."),
            Self::NotSaved(backend) => format!(
                "{backend}: the request may not have been saved: the copies of its volume have not confirmed it."
            ),
            Self::Upgrade(backend) => {
                format!("{backend}: WebSockets need HTTP/1.1, but the service port uses HTTP/2.")
            }
            Self::UpgradeBody => "An upgrade request must not have a body.".to_owned(),
        }
    }

    /// Builds the response. With `is_head`, the body is omitted.
    pub(crate) fn answer(&self, is_head: bool) -> Response<Reply> {
        let (code, reason) = self.status();
        if let Self::Preflight = self {
            // A 204 response must have neither a body nor a `Content-Length`.
            let mut response = Response::new(Reply::Generated(Bytes::new()));
            *response.status_mut() = code;
            return response;
        }
        let advice = self
            .limit()
            .map(|limit| format!("\nThis is the answer of Skiff's gateway. {}", limit.advice()));
        let text = self.message() + &advice.unwrap_or_default() + "\n";
        let length = text.len();
        let body = if is_head { Bytes::new() } else { text.into() };
        let mut response = Response::new(Reply::Generated(body));
        *response.status_mut() = code;
        let headers = response.headers_mut();
        let plain_text = HeaderValue::from_static("text/plain; charset=utf-8");
        headers.insert(CONTENT_TYPE, plain_text);
        headers.insert(http::header::CONTENT_LENGTH, HeaderValue::from(length));
        headers.insert(REASON, HeaderValue::from_static(reason));
        match self {
            Self::Limited(wait) => {
                let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
                headers.insert(RETRY_AFTER, HeaderValue::from(seconds.max(1)));
            }
            Self::Redirect(to) => {
                if let Ok(to) = HeaderValue::from_str(to) {
                    headers.insert(LOCATION, to);
                }
            }
            Self::Moved(_, to) => {
                headers.insert(LOCATION, to.clone());
            }
            Self::Login(challenge) => {
                headers.insert(WWW_AUTHENTICATE, challenge.clone());
            }
            Self::Method
            | Self::Host
            | Self::Path
            | Self::NoRoute
            | Self::Source
            | Self::AcmeChallenge(_)
            | Self::Preflight
            | Self::LoginBusy
            | Self::NoAccounts
            | Self::TooLarge(_)
            | Self::Body
            | Self::Unavailable(..)
            | Self::Unreachable(..)
            | Self::TimedOut(_)
            | Self::NotSaved(_)
            | Self::Upgrade(_)
            | Self::UpgradeBody => {}
        }
        response
    }
}
