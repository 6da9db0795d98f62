//! Shared definitions for fencing: a fenced pod runs only while its node holds a lease, which the leader renews on each
//! heartbeat.

use std::time::Duration;

use crate::Uid;

/// The annotation that marks a pod that must never run at the same time as its replacement: `"true"` or `"false"`.
pub const FENCED: &str = "skiff.io/fenced";

/// How long a node may run its [`FENCED`] pods after it sends a heartbeat that the leader acknowledges.
pub const LEASE: Duration = Duration::from_secs(6);

/// How long the leader waits after a node's [`LEASE`] expires before it considers the node's fenced pods stopped. This
/// allows for the time to kill them and for clock drift.
pub const MARGIN: Duration = Duration::from_secs(1);

/// The lease that the leader grants in response to a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// When the heartbeat was sent, on the node's own clock.
    pub sent: Duration,
    /// The pods that may run until `sent` plus [`LEASE`].
    pub pods: Vec<Uid>,
}
