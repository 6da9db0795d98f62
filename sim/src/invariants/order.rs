//! Checks that the database's StatefulSet creates pods in ascending order, and updates and deletes them in descending
//! order.

use std::collections::BTreeSet;

use skiff_api::{Kind, Object};
use skiff_engine::Change;

use super::CheckResult;
use crate::workload::objects::{Deletion, Objects, is_healthy, is_of};
use crate::workload::stack::DATABASE;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "a StatefulSet creates pods in ascending order, and updates and deletes them in descending order";

/// The ordinals of the pods that were ready at any time since the StatefulSet's last status update. The controller may
/// have seen any of them as ready.
#[derive(Debug, Default)]
pub(super) struct Order(BTreeSet<u32>);

impl Order {
    pub(super) fn changed(&mut self, objects: &Objects, change: &Change) -> CheckResult {
        let (object, pods) = (change.object(), || objects.pods_of(DATABASE));
        let generation = |set: &Object| set.meta().generation;
        if object.kind() == Kind::StatefulSet
            && change.was.as_ref().map(generation) == Some(generation(object))
        {
            self.0 = pods().filter(|pod| is_healthy(pod)).map(ordinal).collect();
        }
        if !is_of(object, DATABASE) {
            return Ok(());
        }
        let (key, own) = (object.key(), ordinal(object));
        if is_healthy(object) {
            self.0.insert(own);
        }
        if change.was.is_none()
            && let Some(lower) = (0..own).find(|lower| !self.0.contains(lower))
        {
            return Err(format!("{key} was created before pod {lower} was ready"));
        }
        let revision =
            |pod: &Object| pod.meta().labels.get("controller-revision-hash").map(str::to_owned);
        let goes_first = |pod: &&Object| ordinal(pod) > own && revision(pod) == revision(object);
        if Deletion::of(change)
            .is_some_and(|deletion| deletion.reason.is_empty() && is_healthy(deletion.pod))
            && let Some(higher) = pods().find(goes_first)
        {
            return Err(format!("{key} was deleted before {}", higher.key()));
        }
        Ok(())
    }
}

fn ordinal(pod: &Object) -> u32 {
    let digits = pod.key().name.rsplit('-').next();
    digits.and_then(|digits| digits.parse().ok()).unwrap_or(0)
}
