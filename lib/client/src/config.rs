//! Client configuration ([`ClientConfig`]): servers, trusted CAs and credentials, usually loaded from kubeconfig files.

mod kubeconfig;
mod plugin;
mod server;

use std::time::Duration;

use http::header::HeaderValue;

pub use kubeconfig::{Kubeconfig, SERVERS_EXTENSION};
pub use server::Server;

use crate::error::ConfigError;
use crate::request::REPLY_TIMEOUT;
use crate::tls::{Identity, Trust};
use crate::warnings::OnWarning;

/// The settings of a client.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The servers of one cluster, in the order they are tried.
    pub servers: Vec<Server>,
    /// How server certificates are verified.
    pub trust: Trust,
    /// The client's certificate and key.
    pub identity: Option<Identity>,
    /// A bearer token.
    pub token: Option<Token>,
    /// The default namespace.
    pub namespace: String,
    /// The `User-Agent` header.
    pub user_agent: String,
    /// Whether a write is retried when its response is lost.
    pub writes: Writes,
    /// Timeout for the response headers, unless the request sets its own. Default [`REPLY_TIMEOUT`].
    pub reply_timeout: Duration,
    /// Callback for `Warning` headers in responses. By default they are ignored.
    pub on_warning: Option<OnWarning>,
}

/// Retry policy for a write whose response was lost and that may have been applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Writes {
    /// The write is sent at most once, and the caller gets the error.
    #[default]
    Once,
    /// The write is retried on another server. Only for clients whose writes are all idempotent or are rejected when
    /// repeated.
    Repeatable,
}

impl ClientConfig {
    /// A configuration for these servers, without credentials.
    #[must_use]
    pub fn new(servers: Vec<Server>, trust: Trust) -> Self {
        Self {
            servers,
            trust,
            identity: None,
            token: None,
            namespace: "default".to_owned(),
            user_agent: concat!("skiff/", env!("CARGO_PKG_VERSION")).to_owned(),
            writes: Writes::default(),
            reply_timeout: REPLY_TIMEOUT,
            on_warning: None,
        }
    }
}

/// A bearer token. Never shown by `Debug`.
#[derive(Clone)]
pub struct Token(String);

impl Token {
    /// Creates a token, trimming surrounding whitespace.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(text.trim().to_owned())
    }

    pub(crate) fn header(&self) -> Result<HeaderValue, ConfigError> {
        let mut value =
            HeaderValue::from_str(&format!("Bearer {}", self.0)).map_err(|_| ConfigError::Token)?;
        value.set_sensitive(true);
        Ok(value)
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token(…)")
    }
}
