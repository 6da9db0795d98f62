//! What a waiting Job waits for, and its place in a queue. The Job controller and the scheduler record both; tables and
//! the diagnosis read them here.

use serde_json::Value;
use skiff_api::json::{annotation, condition};

use crate::Draft;

/// The ResourceQuota annotation that makes the Jobs of its namespace start in order.
pub const QUEUE: &str = "skiff.io/queue";
/// The condition of a waiting Job.
pub(crate) const QUEUED: &str = "Queued";
/// The annotation with the place of a waiting Job or PodGroup, starting at 1.
const PLACE: &str = "skiff.io/queue-place";

/// What a Job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Room in the quotas of its namespace, or for the Jobs that precede it there.
    Quota,
    /// Room on the nodes. Its pods exist, but none has a node.
    Nodes,
    /// Its PodGroup, or further members of it.
    GangIncomplete,
    /// A larger quota: its gang exceeds the quota even if no other Job runs.
    GangExceedsQuota,
    /// More nodes: its gang does not fit even if no other Job runs.
    GangExceedsNodes,
}

impl Wait {
    const ALL: [Self; 5] = [
        Self::Quota,
        Self::Nodes,
        Self::GangIncomplete,
        Self::GangExceedsQuota,
        Self::GangExceedsNodes,
    ];

    /// Reads a Job's status.
    #[must_use]
    pub fn of(job: &Value) -> Option<Self> {
        let queued = condition(job, QUEUED).filter(|queued| queued["status"] == "True")?;
        let reason = queued.get("reason")?;
        Self::ALL.into_iter().find(|wait| reason == wait.reason())
    }

    /// The reason of the `Queued` condition.
    pub(crate) const fn reason(self) -> &'static str {
        match self {
            Self::Quota => QUEUED,
            Self::Nodes => "WaitingForNodes",
            Self::GangIncomplete => "GangIncomplete",
            Self::GangExceedsQuota => "GangExceedsQuota",
            Self::GangExceedsNodes => "GangExceedsNodes",
        }
    }

    /// Whether the end of other Jobs cannot end the wait. Such a Job has no pods, and no place in a queue.
    pub(crate) const fn is_blocked(self) -> bool {
        match self {
            Self::Quota | Self::Nodes => false,
            Self::GangIncomplete | Self::GangExceedsQuota | Self::GangExceedsNodes => true,
        }
    }
}

/// The place of a Job or a PodGroup in its queue.
#[must_use]
pub fn place(object: &Value) -> Option<usize> {
    annotation(object, PLACE).parse().ok()
}

pub(crate) fn set_place(draft: &mut Draft, new: Option<usize>) {
    if place(&draft.value) != new {
        draft.annotate(PLACE, new.map(|place| place.to_string()).as_deref());
    }
}
