//! The words of fencing: a fenced pod runs only under a lease that the leader renews with each heartbeat.

use std::time::Duration;

use crate::Uid;

/// The annotation of a pod that must never run beside its successor: `"true"` or `"false"`.
pub const FENCED: &str = "skiff.io/fenced";

/// How long after it sent a heartbeat that was answered a node may run its fenced pods.
pub const LEASE: Duration = Duration::from_secs(6);

/// How much longer the leader waits: the time to kill, and the difference of two clocks' rates.
pub const MARGIN: Duration = Duration::from_secs(1);

/// The leader's answer to a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// When the heartbeat was sent, on the node's own clock.
    pub sent: Duration,
    /// The pods that may run until [`LEASE`] after that.
    pub pods: Vec<Uid>,
}
