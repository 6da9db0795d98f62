//! Checks that a preempted pod has a lower priority than the pod that preempts it.

use std::collections::BTreeSet;

use skiff_api::Object;
use skiff_engine::Change;
use skiff_objects::{Parse as _, Pod};

use super::CheckResult;
use crate::workload::objects::{Deletion, Objects};

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "a pod never preempts a pod of equal or higher priority";

pub(super) fn check(objects: &Objects, change: &Change) -> CheckResult {
    let Some(deletion) = Deletion::of(change).filter(Deletion::is_preemption) else {
        return Ok(());
    };
    let words: BTreeSet<&str> = deletion.message.split(' ').collect();
    let by = objects.pods().find(|pod| words.contains(pod.meta().uid.as_str()));
    // The workload has only one PriorityClass, which ranks above pods without a class.
    let has_class = |pod: &Object| !pod.parse::<Pod>().spec().priority_class_name().is_empty();
    if by.is_some_and(has_class) && !has_class(deletion.pod) {
        return Ok(());
    }
    Err(format!(
        "{} was preempted by {:?}, which does not have a higher priority",
        change.key(),
        by.map(Object::key)
    ))
}
