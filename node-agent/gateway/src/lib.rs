//! The gateway: Skiff's Ingress controller, which proxies external HTTP traffic to services.
//!
//! | module | purpose |
//! |---|---|
//! | [`route`] | pure: builds the routing table from Ingresses |
//! | [`balance`] | pure: endpoint selection, ejection, retries, rate limits |
//! | `live` | the active routes, with their upstreams and counters |
//! | `login` | basic authentication |
//! | `acme` | responses to ACME challenges |
//! | `canary_stats` | statistics for automatic canary analysis |
//! | `outcomes` | recent failures of each route, for the diagnosis |
//! | `serve` | client connections, request forwarding and connection pools to pods |
//! | `sync` | watches the API and updates routes, endpoints and certificates |
//! | [`tls`] | certificate selection by SNI |
//! | `report` | periodic status reports to the servers |
//! | `admin`, `metrics`, `access_log` | status, metrics and logs for operators |
//!
//! Requests go directly to pods, never to a service's cluster IP. If the servers are unreachable, the gateway keeps
//! serving the last known state.

mod access_log;
mod acme;
mod admin;
pub mod balance;
mod canary_stats;
mod clock;
pub mod config;
mod gateway;
mod limiter;
mod live;
mod locks;
mod login;
mod metrics;
mod outcomes;
mod report;
pub mod route;
mod serve;
mod sync;
pub mod tls;

pub use config::{Config, Listen};
pub use gateway::{Gateway, GatewayError};
pub use serve::upstream::{BackendError, Pod, Protocol, Resolved, resolve};
pub use sync::{Applied, Objects, Pair, PodUids, Sources};
