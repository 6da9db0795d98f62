//! Checks each indexed Job's status and new pods against the pods that have succeeded.

use std::collections::{BTreeMap, BTreeSet};

use skiff_api::{Kind, Object, Phase, Uid};
use skiff_engine::Change;
use skiff_objects::{Parse as _, Workload};

use super::CheckResult;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "each index of an indexed Job completes only once";

/// The progress of each Job, by UID.
#[derive(Debug, Default)]
pub(super) struct Indexes(BTreeMap<Uid, Job>);

#[derive(Debug, Default)]
struct Job {
    /// The indexes for which a pod has succeeded.
    earned: BTreeSet<u32>,
    /// The indexes that the Job's status lists as completed.
    completed: BTreeSet<u32>,
}

impl Indexes {
    pub(super) fn changed(&mut self, change: &Change) -> CheckResult {
        let Some(object) = &change.now else {
            return Ok(());
        };
        if object.kind() == Kind::Job {
            return self.0.entry(object.meta().uid.clone()).or_default().counts(object);
        }
        let index = object.meta().labels.get("batch.kubernetes.io/job-completion-index");
        let index = index.and_then(|index| index.parse().ok());
        let Some((index, owner)) = index.zip(object.meta().controller()) else {
            return Ok(());
        };
        let job = self.0.entry(owner.uid.clone()).or_default();
        if change.was.is_none() && job.completed.contains(&index) {
            return Err(format!(
                "{} was created for an index that had already completed",
                object.key()
            ));
        }
        if object.pod().is_some_and(|view| view.phase == Phase::Succeeded) {
            job.earned.insert(index);
        }
        Ok(())
    }
}

impl Job {
    fn counts(&mut self, job: &Object) -> CheckResult {
        let value = job.parse::<Workload>();
        if value.spec().completion_mode() != "Indexed" {
            return Ok(());
        }
        let (listed, succeeded) = (value.status().completed_indexes(), value.status().succeeded());
        let ranges = listed.split(',').filter_map(|range| {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            Some(first.parse().ok()?..=last.parse().ok()?)
        });
        let completed: BTreeSet<u32> = ranges.flatten().collect();
        if !completed.is_superset(&self.completed)
            || !completed.is_subset(&self.earned)
            || completed.len().try_into() != Ok(succeeded)
        {
            return Err(format!(
                "{} reports {succeeded} succeeded and the indexes {listed:?}, which contradicts {self:?}",
                job.key()
            ));
        }
        self.completed = completed;
        Ok(())
    }
}
