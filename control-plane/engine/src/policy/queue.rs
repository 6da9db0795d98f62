//! What a waiting Job waits for, and its place in a queue. The Job controller and the scheduler record both; tables and
//! the diagnosis read them here.

use serde_json::Value;
use skiff_api::json::annotation;
use skiff_api::{Kind, Object};
use skiff_objects::{AnyObject as _, Parse as _, WorkloadStatus, may_contain, settings};

use crate::{Draft, State};

/// The ResourceQuota annotation that makes the Jobs of its namespace start in order.
pub const QUEUE: &str = settings::QUEUE.key;
/// The condition of a waiting Job.
pub(crate) const QUEUED: &str = "Queued";
/// The annotation with the place of a waiting Job or PodGroup, starting at 1.
const PLACE: &str = "skiff.io/queue-place";
/// The annotation of a PodGroup for whose placeholders the nodes have room now.
const HAS_ROOM: &str = "skiff.io/has-room";

/// What a Job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Room in the quotas of its namespace, or for the Jobs that precede it there.
    Quota,
    /// Room on the nodes. None of its pods has a node, and a gang in a queue has no pods yet.
    Nodes,
    /// The nodes have had room for its gang, which has returned to the head of the queue. With a place, it waits for the
    /// quota that other Jobs took meanwhile. Without one, it waits for those Jobs to leave the nodes, or is starting.
    Reserved,
    /// Its PodGroup, or further members of it.
    GangIncomplete,
    /// A larger quota: its gang exceeds the quota even if no other Job runs.
    GangExceedsQuota,
    /// More nodes: its gang does not fit even if no other Job runs.
    GangExceedsNodes,
}

impl Wait {
    const ALL: [Self; 6] = [
        Self::Quota,
        Self::Nodes,
        Self::Reserved,
        Self::GangIncomplete,
        Self::GangExceedsQuota,
        Self::GangExceedsNodes,
    ];

    /// Reads a Job's status.
    #[must_use]
    pub fn of(job: &Value) -> Option<Self> {
        let queued = job.condition(QUEUED).filter(|queued| queued.status() == "True")?;
        let reason = queued.reason();
        Self::ALL.into_iter().find(|wait| reason == wait.reason())
    }

    /// The reason of the `Queued` condition.
    pub(crate) const fn reason(self) -> &'static str {
        match self {
            Self::Quota => QUEUED,
            Self::Nodes => "WaitingForNodes",
            Self::Reserved => "RoomReserved",
            Self::GangIncomplete => "GangIncomplete",
            Self::GangExceedsQuota => "GangExceedsQuota",
            Self::GangExceedsNodes => "GangExceedsNodes",
        }
    }

    /// Whether the end of other Jobs cannot end the wait. Such a Job has no pods, and no place in a queue.
    pub(crate) const fn is_blocked(self) -> bool {
        match self {
            Self::Quota | Self::Nodes | Self::Reserved => false,
            Self::GangIncomplete | Self::GangExceedsQuota | Self::GangExceedsNodes => true,
        }
    }
}

/// The place of a Job or a PodGroup in its queue.
#[must_use]
pub fn place(object: &Value) -> Option<usize> {
    annotation(object, PLACE).parse().ok()
}

/// Whether the scheduler has found room for a PodGroup's placeholders.
pub(crate) fn has_room(group: &Value) -> bool {
    annotation(group, HAS_ROOM) == "true"
}

/// Whether the scheduler has found that a PodGroup fits, now or later.
pub(crate) fn is_answered(group: &Value) -> bool {
    has_room(group) || place(group).is_some()
}

/// Records a PodGroup's place among the waiting gangs, and whether it has room.
pub(crate) fn set_answer(group: &mut Draft, place: Option<usize>, is_fitting: bool) {
    set_place(group, place);
    if has_room(&group.value) != is_fitting {
        group.annotate(HAS_ROOM, is_fitting.then_some("true"));
    }
}

/// Whether a Job's gang has room on the nodes, and waits at the head of its queue for quota.
pub(crate) fn lacks_only_quota(job: &Value) -> bool {
    Wait::of(job) == Some(Wait::Reserved) && place(job) == Some(1)
}

pub(crate) fn has_started(job: &Object) -> bool {
    job.parse_status::<WorkloadStatus>().has_start_time()
}

/// The PodGroup that a pod, or the template of a Job, names.
pub(crate) fn group_name(object: &Object) -> Option<String> {
    let value = may_contain(object, "podGroupName").then(|| object.to_value())?;
    let group = value.pod(object.kind())?.spec().scheduling_group();
    group.pod_group_name_opt().map(str::to_owned)
}

/// Whether a Job is among the [`requesting`] ones.
pub(crate) fn requests_room(job: &Object) -> bool {
    let waits_for = |wait: Wait| {
        let queued = may_contain(job, wait.reason()).then(|| job.parse_condition(QUEUED));
        queued.flatten().is_some_and(|condition| {
            condition.status() == "True" && condition.reason() == wait.reason()
        })
    };
    waits_for(Wait::Nodes) && !has_started(job) || waits_for(Wait::Reserved)
}

/// The Jobs of a namespace that have no pods, and ask the scheduler for room for their gang.
pub(crate) fn requesting<'a>(
    state: &'a State,
    namespace: &'a str,
) -> impl Iterator<Item = (&'a Object, Value)> {
    let jobs = state.list(Kind::Job, Some(namespace));
    jobs.filter(|job| requests_room(job)).map(|job| (job, job.to_value()))
}

pub(crate) fn set_place(draft: &mut Draft, new: Option<usize>) {
    if place(&draft.value) != new {
        draft.annotate(PLACE, new.map(|place| place.to_string()).as_deref());
    }
}
