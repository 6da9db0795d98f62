//! Checks that the pod network works: packets reach other nodes' pods, and pods get DNS responses.
//!
//! Each node has a [`Probe`]: a network namespace without processes, attached to the pod bridge like a pod. Probes ping
//! each other and query their node's DNS server. [`Monitor`] is pure: it chooses the peers of each round and turns the
//! replies into a [`Verdict`]. No packet is delivered to a pod, so pods and their NetworkPolicies do not affect the
//! result. [`Paths`] is pure too: from [`Trial`]s, it chooses between the direct route and VXLAN.

mod fault;
mod monitor;
mod paths;
mod probe;
mod round;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

pub use self::fault::{Context, DnsFault, PeerFault, diagnose_dns, diagnose_peer};
pub use self::monitor::Monitor;
pub use self::paths::Paths;
pub use self::probe::{Probe, ProbeError};

/// The Node condition that exists while the other nodes' probes reply. Its message names them and their routes.
pub const REACHED: &str = "PeersReached";

/// Another node whose pod network is checked in one round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedNode {
    /// The node's name.
    pub node: Arc<str>,
    /// The address of the node's [`Probe`].
    pub probe: Ipv4Addr,
    /// Two addresses that the node's pods probably use. The check also works if an address is unused.
    pub pods: [Ipv4Addr; 2],
    /// Whether the node runs on this machine.
    pub same_host: bool,
}

/// Which pings to a [`CheckedNode`] got a reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerReplies {
    /// A small ping to the peer's probe.
    pub small: bool,
    /// A ping as large as the pods' MTU to the peer's probe.
    pub large: bool,
    /// A ping to the peer's probe with a TTL that expires on the peer's host, as in traceroute.
    pub host: bool,
    /// Pings to all of [`CheckedNode::pods`] with a TTL that expires on the peer's host. They go through Docker's
    /// per-container `PREROUTING` rules, but expire before the `FORWARD` hook, where NetworkPolicies apply.
    pub pods: bool,
}

impl PeerReplies {
    /// Whether the peer's probe did not reply at all.
    #[must_use]
    pub const fn is_silent(self) -> bool {
        !self.small && !self.large
    }
}

/// A test of both paths to a peer on this node's link, whichever of them its pods use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trial {
    /// The node's name.
    pub node: Arc<str>,
    /// The address of the node's [`Probe`].
    pub probe: Ipv4Addr,
    /// Whether the round waits for a reply on the direct path. It does not on a link that is known to drop them.
    pub is_awaited: bool,
}

/// Which pings of a [`Trial`] got a reply. A ping and its reply take the same path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrialReplies {
    /// The ping over the direct route.
    pub direct: bool,
    /// The ping through VXLAN.
    pub vxlan: bool,
}

/// The replies of one round.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replies {
    /// Those of each [`CheckedNode`], by node.
    pub peers: BTreeMap<Arc<str>, PeerReplies>,
    /// Those of each [`Trial`], by node.
    pub trials: BTreeMap<Arc<str>, TrialReplies>,
    /// Those of the DNS server.
    pub dns: DnsReplies,
}

/// Which queries to the node's DNS server got a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DnsReplies {
    /// The query from the probe, over the pod bridge.
    pub probe: bool,
    /// The query from the host. It is sent only if the probe's query got no response.
    pub host: bool,
    /// Whether the server has said that none of its upstream servers responds.
    pub is_upstream_down: bool,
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
