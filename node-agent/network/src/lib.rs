//! Node networking: a catalog of services and endpoints, and the nftables rules, routes and DNS records derived from
//! it. The gateway reads the same catalog.
//!
//! | module | purpose |
//! |---|---|
//! | [`catalog`] | pure: services, endpoints and nodes at one revision |
//! | [`check`] | checks that pod traffic reaches other nodes and that DNS works |
//! | [`dns`] | each node's DNS server |
//! | [`floating`] | holds the virtual IP and the pool addresses of LoadBalancer Services |
//! | [`follow`] | maintains the catalog by watching the API |
//! | [`host_ports`] | holds the sockets of host ports, and relays what the rules cannot translate |
//! | [`linger`] | lets a stopped pod's sockets send their last data |
//! | [`ping`] | ICMP echo, to check that addresses are still reachable |
//! | [`routes`] | routes to other nodes' pods, applied through netlink |
//! | [`rules`] | the node's nftables rules: computes them and keeps the kernel in sync |
//!
//! Rules, routes and DNS responses are pure functions of the catalog. If the servers are unreachable, the last known
//! state stays in effect.

pub mod catalog;
pub mod check;
pub mod dns;
pub mod floating;
pub mod follow;
pub mod host_ports;
mod icmp;
pub mod linger;
mod namespace;
mod netlink;
pub mod ping;
pub mod routes;
pub mod rules;
pub mod skipped;
pub mod sockets;
pub mod used;

pub use catalog::{Catalog, ServiceKey};
