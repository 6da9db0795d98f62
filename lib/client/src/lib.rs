//! A client for the Kubernetes API.
//!
//! | module | purpose |
//! |---|---|
//! | [`config`] | kubeconfig files → [`ClientConfig`]: servers, CAs, credentials, namespace |
//! | [`tls`] | certificates, keys and CAs, for this crate and for the agent's own connections |
//! | [`proxy`] | forward proxies, for this crate and for the server's outbound requests |
//! | `transport` | one persistent connection per server, HTTP/2 or HTTP/1.1 |
//! | `server_pool` | the server list and the preferred server |
//! | `retry` | the retry policy (pure): whether, where and when to retry |
//! | [`request`], `options` | paths, queries and options of the Kubernetes API |
//! | [`Client`] | get, list, create, replace, patch, delete, raw requests, byte streams |
//! | [`discovery`] | registers the server's custom kinds |
//! | [`watch`] | list+watch as a state machine that recovers from server failures |
//!
//! A write that may have been applied is never retried, unless the client is configured with [`Writes::Repeatable`].
//! Every wait and every buffer has a named limit.

pub mod body;
mod client;
pub mod config;
pub mod discovery;
mod error;
#[cfg(test)]
mod fake;
mod last_failure;
mod options;
pub mod proxy;
pub mod request;
mod retry;
mod server_pool;
pub mod tls;
mod transport;
mod warnings;
pub mod watch;

pub use body::{ByteStream, Lines};
pub use client::{Client, List, Upload};
pub use config::{ClientConfig, Kubeconfig, Server, Token, Writes};
pub use error::{ClientError, ConfigError, TlsError};
pub use options::{DeleteOptions, ListOptions, Patch, Propagation, WriteOptions};
pub use request::Request;
pub use tls::{Identity, Trust};
pub use warnings::OnWarning;
pub use watch::{Event, Watcher};
