//! The class of each victim, against that of the pod that takes its place.

use std::collections::BTreeSet;

use skiff_api::{Object, json};
use skiff_engine::Change;

use super::Judgement;
use super::objects::{Deletion, Objects};

/// The sentence.
pub const SENTENCE: &str = "preemption never takes an equal or higher priority";

pub(super) fn check(objects: &Objects, change: &Change) -> Judgement {
    let Some(deletion) = Deletion::of(change).filter(Deletion::is_preemption) else {
        return Ok(());
    };
    let words: BTreeSet<&str> = deletion.message.split(' ').collect();
    let by = objects
        .pods()
        .find(|pod| words.contains(pod.meta().uid.as_str()));
    // There is one class, and it is above the pods without any.
    let has_class =
        |pod: &Object| !json::text(&pod.to_value(), "/spec/priorityClassName").is_empty();
    if by.is_some_and(has_class) && !has_class(deletion.pod) {
        return Ok(());
    }
    Err(format!(
        "{} was preempted by {:?}",
        change.key(),
        by.map(Object::key)
    ))
}
