//! The restart grace of a node: what a stopping agent, the leader and the probing agents tell each other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::json::annotation;

/// The value of [`crate::BACK_WITHIN`] on a host that is shutting down: there is no grace. Older servers ignore it.
pub const SHUTDOWN: &str = "0s";

/// The annotation with which an agent announces that it is about to stop: a random id. The leader answers
/// with [`PROBES`]. The next agent removes it.
pub const STOPPING: &str = "skiff.io/stopping";

/// The annotation that holds a node's [`Probes`], as JSON. Only the leader writes it.
pub const PROBES: &str = "skiff.io/grace-probes";

/// The most addresses that an agent pings for one request.
pub const PING_MAX: usize = 128;

/// How long an agent waits for the replies to its pings.
pub const PING_TIMEOUT: Duration = Duration::from_millis(500);

/// What other nodes reached when a node's agent stopped. Only an address that has answered can stop answering.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Probes {
    /// The value of [`STOPPING`] that this belongs to; empty for an older agent.
    pub stop: String,
    /// For each witness node, the addresses that answered it.
    pub baseline: BTreeMap<String, BTreeSet<Ipv4Addr>>,
    /// The pods have stopped answering, which has ended the grace.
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
