//! Mistakes on purpose: each is a way in which the real servers, agents or clients could be wrong,
//! made where the simulation stands in for them. One that no seed notices is a hole in the net.

use std::fmt;
use std::str::FromStr;

use serde_json::Value;
use skiff_api::Object;
use skiff_engine::State;

use crate::workload::stack::RIVAL;

/// A mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mutation {
    /// What was written counts as durable before the fdatasync.
    AcknowledgeBeforeSync,
    /// A vote is given, and forgotten by a crash.
    ForgetVote,
    /// A server comes back under its old id with an empty disk.
    ForgetDisk,
    /// A write is acknowledged when it was proposed.
    AcknowledgeBeforeCommit,
    /// A write whose fate is unknown is reported as failed.
    CallUnknownFailed,
    /// One follower skips an entry of the log.
    SkipEntry,
    /// A server reads its own state where the latest was asked for.
    StaleRead,
    /// A server that no longer leads refuses writes because of what it sees in its old state.
    RefuseUnsure,
    /// A change is not told to watchers.
    DropWatchEvent,
    /// A watch that broke goes on with what happens from now on.
    ResumeFromNow,
    /// The scheduler looks at an old state and binds whatever is there now.
    BindUnguarded,
    /// A wake-up that comes while its loop is at work is forgotten.
    ForgetWakeUp,
    /// Pods leave a silent node at once, whatever they tolerate.
    ForgetTolerations,
    /// A node runs its fenced pods on when their lease is over.
    IgnoreLease,
    /// An eviction is written without its budget.
    EvictUnguarded,
    /// The controllers do not see which indexes of a Job have completed.
    ForgetIndexes,
    /// They do not see when a CronJob ran last.
    ForgetSchedule,
    /// They take an ordered StatefulSet for a parallel one.
    ForgetOrder,
    /// They take every volume for free.
    ForgetClaims,
    /// They take every claim for `ReadWriteMany`, and replace a pod that may still be writing.
    ShareClaims,
    /// The scheduler takes one of two equal priorities for the higher.
    PreemptEquals,
}

impl Mutation {
    /// Every mistake there is.
    pub const ALL: [Self; 21] = [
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
    ];
}

impl Mutation {
    /// The state as the leader's loops see it with this mistake.
    pub(crate) fn distort(self, state: &State) -> State {
        let objects = state.objects().map(|object| {
            let mut value = object.to_value();
            let changed = self
                .misread(&mut value)
                .and_then(|()| Object::from_value(value).ok());
            changed.map_or_else(
                || object.clone(),
                |new| new.with_revision(object.revision()),
            )
        });
        State::restore(state.revision(), objects)
    }

    /// Changes an object, if the mistake concerns it.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other mistakes are made elsewhere"
    )]
    fn misread(self, object: &mut Value) -> Option<()> {
        let is_rival = object
            .pointer("/metadata/labels/app")
            .is_some_and(|app| app == RIVAL);
        let (pointer, wrong) = match self {
            Self::ForgetTolerations => {
                let tolerations = object.pointer_mut("/spec/tolerations")?.as_array_mut()?;
                tolerations
                    .iter_mut()
                    .for_each(|one| one["tolerationSeconds"] = 0.into());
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
        let known = Self::ALL.into_iter().find(|one| one.to_string() == text);
        known.ok_or_else(|| format!("{text:?} is no mistake; there are {:?}", Self::ALL))
    }
}
