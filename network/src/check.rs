//! Checks that the pod network works: packets reach other nodes' pods, and pods get DNS answers.
//!
//! Each node has a [`Probe`]: a network namespace on the pod bridge, attached as a pod is, with no process
//! in it. Probes ping each other and query their node's DNS server. [`Monitor`] chooses the peers of
//! each round and turns the replies into a [`Verdict`]; it is pure. No packet is delivered to a pod, so
//! pods and their NetworkPolicies have no influence on the result.

mod fault;
mod monitor;
mod probe;
mod round;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

pub use self::fault::{Context, DnsFault, PeerFault, Route, diagnose_dns, diagnose_peer};
pub use self::monitor::Monitor;
pub use self::probe::{Probe, ProbeError};
use crate::catalog::Cidr;

/// The type of the entry in a Node's `status.addresses` that announces its probe. Older agents overwrite
/// that list, so a downgraded node stops announcing one.
pub const ADDRESS_TYPE: &str = "PodNetworkProbe";

/// The smallest range that has an address to spare for a probe.
const PREFIX_MAX: u8 = 28;

/// The address of a node's probe: the last usable one of its range. Docker assigns the lowest free address.
#[must_use]
pub fn probe_address(range: Cidr) -> Option<Ipv4Addr> {
    let IpAddr::V4(first) = range.address else {
        return None;
    };
    let host_bits = (range.prefix <= PREFIX_MAX).then(|| u32::MAX >> range.prefix)?;
    Some(Ipv4Addr::from_bits((first.to_bits() | host_bits) - 1))
}

/// A peer to check in one round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The node's name.
    pub node: Arc<str>,
    /// The address of its probe.
    pub probe: Ipv4Addr,
    /// Addresses that its pods probably have. An unused one does no harm.
    pub pods: [Ipv4Addr; 2],
    /// Whether it runs on this machine.
    pub same_host: bool,
}

/// Which packets to a [`Target`] were answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerReplies {
    /// A small ping to its probe.
    pub small: bool,
    /// A ping of the pods' MTU to its probe.
    pub large: bool,
    /// A ping to its probe whose TTL expires on the peer's host, as in traceroute.
    pub host: bool,
    /// The same to all of [`Target::pods`]. These pass Docker's per-container `PREROUTING` rules, and
    /// expire before the `FORWARD` hook, where NetworkPolicies apply.
    pub pods: bool,
}

/// Who got an answer from the node's DNS server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DnsReplies {
    /// The probe, over the pod bridge.
    pub probe: bool,
    /// The host itself. It asks only after the probe got no answer.
    pub host: bool,
}

/// The result of the checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    /// There is none yet.
    #[default]
    Pending,
    /// The checks cannot run on this node, and why.
    Unavailable(String),
    /// No check fails.
    Passed,
    /// Some check has failed for several rounds.
    Failed {
        /// The first fault, as the reason of a condition.
        reason: &'static str,
        /// All faults, each with its likely cause and its remedy.
        message: String,
    },
}
