//! Deliberate bugs that test the simulator itself. Each imitates a way in which real servers, agents or clients could
//! be wrong, and is injected in simulator code. A mutation that no seed detects reveals a gap in the invariants.

use std::fmt;
use std::str::FromStr;

use serde_json::Value;
use skiff_api::Object;
use skiff_engine::State;
use skiff_replication::protocol::simulated::Bug;

use crate::workload::stack::RIVAL;

/// A deliberate bug, selected with `--mistake`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mutation {
    /// A log write counts as durable before its fdatasync.
    AcknowledgeBeforeSync,
    /// A server forgets its vote when it crashes.
    ForgetVote,
    /// A server restarts with its old id and an empty disk.
    ForgetDisk,
    /// A write is acknowledged as soon as it is proposed.
    AcknowledgeBeforeCommit,
    /// A write with an unknown outcome is reported as failed.
    CallUnknownFailed,
    /// One follower skips a log entry.
    SkipEntry,
    /// A server serves a read from its local state instead of the latest state.
    StaleRead,
    /// A deposed leader rejects writes based on its stale state.
    RefuseUnsure,
    /// A change is not delivered to watchers.
    DropWatchEvent,
    /// A broken watch resumes at the current revision instead of where it stopped.
    ResumeFromNow,
    /// The scheduler decides on a stale state and binds pods without a revision check.
    BindUnguarded,
    /// A controller misses any wake-up that arrives while its writes are in flight.
    ForgetWakeUp,
    /// Pods are evicted from an unreachable node immediately, ignoring their tolerations.
    ForgetTolerations,
    /// A node keeps running its fenced pods after their lease has expired.
    IgnoreLease,
    /// An eviction is written without updating its disruption budget.
    EvictUnguarded,
    /// Controllers do not see which indexes of a Job have completed.
    ForgetIndexes,
    /// Controllers do not see when a CronJob last ran.
    ForgetSchedule,
    /// Controllers treat an ordered StatefulSet as a parallel one.
    ForgetOrder,
    /// Controllers treat every volume as unbound.
    ForgetClaims,
    /// Controllers treat every claim as `ReadWriteMany`, and replace a pod that may still be writing.
    ShareClaims,
    /// The scheduler treats one of two equal priorities as higher.
    PreemptEquals,
    /// Services are written without the allocation lock and without their quota.
    AllocateUnguarded,
    /// A volume's secondary confirms a flush without syncing its disk.
    SkipVolumeSync,
    /// A promoted copy still confirms the flushes of the old primary.
    ConfirmOldEpoch,
    /// A resync overlooks some blocks that differ.
    SkipResyncBlock,
    /// A volume's copies do not compare how far they have been written.
    IgnoreVolumeHistory,
}

impl Mutation {
    /// All mutations.
    pub const ALL: [Self; 26] = [
        Self::AcknowledgeBeforeSync,
        Self::ForgetVote,
        Self::ForgetDisk,
        Self::AcknowledgeBeforeCommit,
        Self::CallUnknownFailed,
        Self::SkipEntry,
        Self::StaleRead,
        Self::RefuseUnsure,
        Self::DropWatchEvent,
        Self::ResumeFromNow,
        Self::BindUnguarded,
        Self::ForgetWakeUp,
        Self::ForgetTolerations,
        Self::IgnoreLease,
        Self::EvictUnguarded,
        Self::ForgetIndexes,
        Self::ForgetSchedule,
        Self::ForgetOrder,
        Self::ForgetClaims,
        Self::ShareClaims,
        Self::PreemptEquals,
        Self::AllocateUnguarded,
        Self::SkipVolumeSync,
        Self::ConfirmOldEpoch,
        Self::SkipResyncBlock,
        Self::IgnoreVolumeHistory,
    ];
}

impl Mutation {
    /// The bug that this mutation plants in the simulated volume.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other mutations are injected elsewhere"
    )]
    pub(crate) const fn volume_bug(self) -> Option<Bug> {
        match self {
            Self::SkipVolumeSync => Some(Bug::SkipSync),
            Self::ConfirmOldEpoch => Some(Bug::ConfirmOldEpoch),
            Self::SkipResyncBlock => Some(Bug::SkipBlock),
            Self::IgnoreVolumeHistory => Some(Bug::IgnoreHistory),
            _ => None,
        }
    }

    /// The falsified state that the leader's controllers and scheduler see under this mutation.
    pub(crate) fn distort(self, state: &State) -> State {
        let objects = state.objects().map(|object| {
            let mut value = object.to_value();
            let changed = self.misread(&mut value).and_then(|()| Object::from_value(value).ok());
            changed.map_or_else(|| object.clone(), |new| new.with_revision(object.revision()))
        });
        State::restore(state.revision(), objects)
    }

    /// Distorts an object; `None` if this mutation does not affect it.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other mutations are injected elsewhere"
    )]
    fn misread(self, object: &mut Value) -> Option<()> {
        let is_rival = object.pointer("/metadata/labels/app").is_some_and(|app| app == RIVAL);
        let (pointer, wrong) = match self {
            Self::ForgetTolerations => {
                let tolerations = object.pointer_mut("/spec/tolerations")?.as_array_mut()?;
                tolerations
                    .iter_mut()
                    .for_each(|toleration| toleration["tolerationSeconds"] = 0.into());
                return Some(());
            }
            Self::ForgetIndexes => ("/status/completedIndexes", Value::Null),
            Self::ForgetSchedule if object.pointer("/status/active").is_none() => {
                ("/status/lastScheduleTime", Value::Null)
            }
            Self::ForgetOrder => ("/spec/podManagementPolicy", "Parallel".into()),
            Self::ForgetClaims => ("/spec/claimRef", Value::Null),
            Self::ShareClaims => ("/spec/accessModes/0", "ReadWriteMany".into()),
            Self::PreemptEquals if is_rival => ("/spec/priority", 999.into()),
            _ => return None,
        };
        *object.pointer_mut(pointer)? = wrong;
        Some(())
    }
}

impl fmt::Display for Mutation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl FromStr for Mutation {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let known = Self::ALL.into_iter().find(|mutation| mutation.to_string() == text);
        known.ok_or_else(|| format!("unknown mistake {text:?}; expected one of {:?}", Self::ALL))
    }
}
