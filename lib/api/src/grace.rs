//! The restart grace period of a node: annotations and limits shared by the stopping agent, the leader and the agents
//! that probe the node's pods.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::json::annotation;

/// The value of [`crate::BACK_WITHIN`] on a host that is shutting down, meaning no grace period. Older servers ignore
/// it.
pub const SHUTDOWN: &str = "0s";

/// The Node annotation with which an agent announces that it is about to stop: a random id. The leader responds with
/// [`PROBES`]. The agent removes it on its next start.
pub const STOPPING: &str = "skiff.io/stopping";

/// The annotation that holds a node's [`Probes`], as JSON. Only the leader writes it.
pub const PROBES: &str = "skiff.io/grace-probes";

/// The maximum number of addresses that an agent pings for one request.
pub const PING_MAX: usize = 128;

/// How long an agent waits for the replies to its pings.
pub const PING_TIMEOUT: Duration = Duration::from_millis(500);

/// The addresses that other nodes could ping when a node's agent stopped. Later probes are compared with this baseline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Probes {
    /// The value of [`STOPPING`] for which the baseline was taken; empty for an older agent.
    pub stop: String,
    /// For each witness node, the addresses that replied to its pings.
    pub baseline: BTreeMap<String, BTreeSet<Ipv4Addr>>,
    /// Whether the pods have stopped replying, which ends the grace period.
    pub failed: bool,
}

impl Probes {
    /// The probes of a Node, unless they belong to an earlier stop of its agent.
    #[must_use]
    pub fn of(node: &Value) -> Option<Self> {
        let probes: Self = serde_json::from_str(annotation(node, PROBES)).ok()?;
        (probes.stop == annotation(node, STOPPING)).then_some(probes)
    }
}
