//! The pods that are left under the budget after each eviction and preemption.

use std::collections::BTreeSet;

use skiff_api::{Key, Kind};
use skiff_engine::Change;

use super::Judgement;
use super::objects::{Deletion, Objects, is_healthy, is_of};
use crate::workload::stack::{BULK, BULK_MIN};

/// The sentence.
pub const SENTENCE: &str = "a budget is never broken by a wish";

/// The pods that have failed or were scaled away since the budget's last write. An eviction that was on
/// its way could not know of them.
#[derive(Debug, Default)]
pub(super) struct Budget(BTreeSet<Key>);

impl Budget {
    pub(super) fn changed(&mut self, objects: &Objects, change: &Change) -> Judgement {
        let key = change.key();
        if key.kind == Kind::PodDisruptionBudget {
            self.0.clear();
        }
        if !change
            .was
            .as_ref()
            .is_some_and(|was| is_of(was, BULK) && is_healthy(was))
        {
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
                "{key} was evicted; {BULK_MIN} must stay, and there are {left:?}"
            ));
        }
        Ok(())
    }
}
