//! Gang scheduling: how many pods of a PodGroup must be placed at once, and the PodGroup's status.

use skiff_api::{Key, Millis, Object, Phase};
use skiff_objects::{AnyObject as _, Parse as _, PodGroup};

use super::cluster::Cluster;
use super::demand::Demand;
use super::node::Presence;
use crate::kinds::pod_group::GROUP_SCHEDULED;
use crate::object::condition::{self, Condition};
use crate::policy::queue;
use crate::{Draft, State, Write};

/// A PodGroup with pending pods.
pub(super) struct Gang<'a> {
    object: &'a Object,
    /// How many more pods must be placed at once; 0 under the basic policy.
    pub(super) needed: usize,
    /// Whether some of its pods are bound.
    pub(super) is_running: bool,
}

impl<'a> Gang<'a> {
    /// Reads the PodGroup that a pending pod belongs to.
    ///
    /// # Errors
    /// The group does not exist.
    pub(super) fn read(
        cluster: &Cluster,
        state: &'a State,
        key: &Key,
        member: &Demand,
    ) -> Result<Self, String> {
        let object = state.get(key).ok_or_else(|| format!("podgroup {:?} not found", key.name))?;
        let bound: i64 = cluster
            .templates()
            .filter(|template| template.demand.group == member.group)
            .flat_map(|template| &template.counts)
            .filter_map(|((_, presence), pods)| (*presence == Presence::Bound).then_some(pods))
            .sum();
        // Count succeeded pods as members, or a Job's last pods would wait forever for a full gang.
        let succeeded = member
            .id
            .controller
            .iter()
            .flat_map(|uid| state.owned_by(uid))
            .filter(|pod| pod.pod().is_some_and(|view| view.phase == Phase::Succeeded));
        let least = object.parse::<PodGroup>().spec().scheduling_policy().gang().min_count();
        let lacking = usize::try_from(least.saturating_sub(bound)).unwrap_or(0);
        Ok(Self {
            object,
            needed: lacking - succeeded.take(lacking).count(),
            is_running: bound > 0,
        })
    }

    pub(super) fn key(&self) -> &Key {
        self.object.key()
    }

    /// The message for a gang that cannot be scheduled, ending in `why`.
    pub(super) fn waits(&self, why: &str) -> String {
        let name = &self.object.key().name;
        format!("podgroup {name:?} needs {} pod(s) scheduled at once, {why}", self.needed)
    }

    /// The write that marks the PodGroup as scheduled, to be applied atomically with its pods' bindings. It conflicts
    /// if the PodGroup has changed.
    pub(super) fn scheduled(&self, now: Millis) -> Write {
        let mut draft = self.report("True", "Scheduled", "Enough pods were scheduled.", now);
        queue::set_answer(&mut draft, None, false);
        draft.write().unwrap_or_else(|| Write::unchanged(self.object))
    }

    /// The write that reports why the group is unschedulable, its place among the waiting gangs, and whether the nodes
    /// have room for its placeholders. `None` if nothing has changed.
    pub(super) fn unschedulable(
        &self,
        why: &str,
        place: Option<usize>,
        has_room: bool,
        now: Millis,
    ) -> Option<Write> {
        let mut draft = self.report("False", "Unschedulable", why, now);
        queue::set_answer(&mut draft, place, has_room);
        draft.write()
    }

    /// The PodGroup with this condition, unless it has been scheduled before.
    fn report(&self, status: &str, reason: &str, message: &str, now: Millis) -> Draft {
        let mut draft = Draft::of(self.object);
        let known = draft.value.condition(GROUP_SCHEDULED);
        if known.is_none_or(|known| known.status() != "True") {
            let wanted = Condition { kind: GROUP_SCHEDULED, status, reason, message };
            condition::set(draft.status_mut(), &wanted, now);
        }
        draft
    }
}
