//! Annotations and limits for the restart grace period, during which a node keeps its pods while its agent restarts.
//! Used by the stopping agent, the leader and the agents that ping the node's pods.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::json::annotation;

/// The value of [`crate::BACK_WITHIN`] on a host that is shutting down, meaning no grace period. Older servers ignore
/// it.
pub const SHUTDOWN: &str = "0s";

/// The Node annotation with which an agent announces that it is about to stop. The value is a random id. The leader
/// responds by setting [`PROBES`]. The agent removes its announcement on its next start.
pub const STOPPING: &str = "skiff.io/stopping";

/// The annotation that holds a node's [`Probes`], as JSON. Only the leader writes it.
pub const PROBES: &str = "skiff.io/grace-probes";

/// The maximum number of addresses that an agent pings for one request.
pub const PING_MAX: usize = 128;

/// How long an agent waits for the replies to its pings.
pub const PING_TIMEOUT: Duration = Duration::from_millis(500);

/// The addresses on a node, such as those of its pods, that other nodes could ping when that node's agent stopped.
/// Later pings are compared with this baseline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Probes {
    /// The value of [`STOPPING`] for which the baseline was taken; empty for an older agent.
    pub stop: String,
    /// For each node that sent pings, the addresses that replied.
    pub baseline: BTreeMap<String, BTreeSet<Ipv4Addr>>,
    /// Whether the node's pods have stopped replying to pings, which ends the node's restart grace period.
    pub failed: bool,
}

impl Probes {
    /// Parses a Node's [`PROBES`] annotation. Returns `None` if it is missing or invalid, or was written for an earlier
    /// stop of the node's agent.
    #[must_use]
    pub fn of(node: &Value) -> Option<Self> {
        let probes: Self = serde_json::from_str(annotation(node, PROBES)).ok()?;
        (probes.stop == annotation(node, STOPPING)).then_some(probes)
    }
}
