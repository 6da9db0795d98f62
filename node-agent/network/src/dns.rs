//! Cluster DNS: the server that each node runs for its pods.
//!
//! | module | purpose |
//! |---|---|
//! | [`records`] | the service and endpoint data that DNS needs; no secrets |
//! | [`answer`] | pure: answers a query from the records, or decides to forward it |
//! | [`clients`] | the namespaces of the pods that get short names |
//! | [`wire`] | parses and encodes packets: size limits, truncation, malformed input |
//! | [`resolv_conf`] | reads and writes `resolv.conf` |
//! | [`upstream`], [`cache`], `slots` | forwarding of external names, with a cache and per-client limits |
//! | [`server`] | the UDP and TCP loops |
//! | [`feed`], [`process`] | the DNS server process, and the agent's updates to it |
//!
//! Cluster names are answered from memory and never forwarded, even if they do not exist.

pub mod answer;
mod cache;
pub mod clients;
pub mod feed;
mod labels;
pub mod process;
pub mod records;
pub mod resolv_conf;
pub mod server;
mod slots;
mod sockets;
#[cfg(test)]
mod tests;
pub mod upstream;
pub mod wire;
mod zone;

use std::net::IpAddr;

use crate::catalog::Cidr;

/// TTL of cluster records in seconds. Clients stop using a removed address within this time.
pub const TTL: u32 = 5;

/// The DNS server's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The cluster's domain in lower case, `cluster.local`.
    pub domain: String,
    /// The address that the DNS server listens on. Also the address of the zone's name server.
    pub address: IpAddr,
    /// The service and pod ranges. Reverse lookups in them are never forwarded.
    pub ranges: Vec<Cidr>,
}
