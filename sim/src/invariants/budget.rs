//! Checks that evictions and preemptions respect the PodDisruptionBudget.

use std::collections::BTreeSet;

use skiff_api::{Key, Kind};
use skiff_engine::Change;

use super::CheckResult;
use crate::workload::objects::{Deletion, Objects, is_healthy, is_of};
use crate::workload::stack::{BULK, BULK_MIN};

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "an eviction never violates a PodDisruptionBudget";

/// Pods that failed or were scaled down since the PodDisruptionBudget was last written. The check still counts them as
/// healthy, because an eviction that was already in flight could not have known that they were gone.
#[derive(Debug, Default)]
pub(super) struct Budget(BTreeSet<Key>);

impl Budget {
    pub(super) fn changed(&mut self, objects: &Objects, change: &Change) -> CheckResult {
        let key = change.key();
        if key.kind == Kind::PodDisruptionBudget {
            self.0.clear();
        }
        if !change.was.as_ref().is_some_and(|was| is_of(was, BULK) && is_healthy(was)) {
            return Ok(());
        }
        if !Deletion::of(change).is_some_and(|deletion| deletion.is_voluntary()) {
            self.0.insert(key.clone());
            return Ok(());
        }
        self.0.remove(key);
        let healthy = objects.pods_of(BULK).filter(|pod| is_healthy(pod));
        let left: BTreeSet<&Key> = healthy.map(|pod| pod.key()).chain(&self.0).collect();
        if left.len() < BULK_MIN as usize {
            return Err(format!(
                "{key} was evicted, but {BULK_MIN} pods must remain and only {left:?} do"
            ));
        }
        Ok(())
    }
}
