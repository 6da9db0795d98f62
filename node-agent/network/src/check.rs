//! Checks that the pod network works: packets reach other nodes' pods, and pods get DNS responses.
//!
//! Each node has a [`Probe`]: a network namespace without processes, attached to the pod bridge like a pod. Probes ping
//! each other and query their node's DNS server. [`Monitor`] is pure: it chooses the peers of each round and turns the
//! replies into a [`Verdict`]. No packet is delivered to a pod, so pods and their NetworkPolicies do not affect the
//! result.

mod fault;
mod monitor;
mod probe;
mod round;
#[cfg(test)]
mod tests;

use std::net::Ipv4Addr;
use std::sync::Arc;

pub use self::fault::{Context, DnsFault, PeerFault, Route, diagnose_dns, diagnose_peer};
pub use self::monitor::Monitor;
pub use self::probe::{Probe, ProbeError};

/// Another node whose pod network is checked in one round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The node's name.
    pub node: Arc<str>,
    /// The address of the node's [`Probe`].
    pub probe: Ipv4Addr,
    /// Two addresses that the node's pods probably use. The check also works if an address is unused.
    pub pods: [Ipv4Addr; 2],
    /// Whether the node runs on this machine.
    pub same_host: bool,
}

/// Which pings to a [`Target`] got a reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerReplies {
    /// A small ping to the peer's probe.
    pub small: bool,
    /// A ping as large as the pods' MTU to the peer's probe.
    pub large: bool,
    /// A ping to the peer's probe with a TTL that expires on the peer's host, as in traceroute.
    pub host: bool,
    /// Pings to all of [`Target::pods`] with a TTL that expires on the peer's host. They go through Docker's
    /// per-container `PREROUTING` rules, but expire before the `FORWARD` hook, where NetworkPolicies apply.
    pub pods: bool,
}

/// Which queries to the node's DNS server got a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DnsReplies {
    /// The query from the probe, over the pod bridge.
    pub probe: bool,
    /// The query from the host. It is sent only if the probe's query got no response.
    pub host: bool,
}

/// The result of the checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    /// No result yet.
    #[default]
    Pending,
    /// The checks cannot run on this node, for this reason.
    Unavailable(String),
    /// No check fails.
    Passed,
    /// Some check has failed for several rounds.
    Failed {
        /// The first fault, as a condition reason.
        reason: &'static str,
        /// All faults, each with its likely cause and its remedy.
        message: String,
    },
}
