//! Builds the writes and Events for the scheduler's decisions.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use skiff_api::{BindingEdit, Millis, Object};
use skiff_objects::{Parse as _, Pod};

use super::NAME;
use crate::admit::deletion::{delete_pod, disrupted};
use crate::object::condition::{self, Condition};
use crate::object::edit::entry;
use crate::object::event::{self, Note, Severity};
use crate::policy::volume::SELECTED_NODE;
use crate::state::draft::whole;
use crate::{Draft, Stamper, State, Write};

const SCHEDULED: &str = "PodScheduled";

/// A message of `PodScheduled` that differs only in its numbers is rewritten at most this often, so that thousands of
/// pending pods do not flood the Raft log. The condition's `lastProbeTime` records when it was written.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The decisions of one scheduling pass.
#[derive(Debug, Default)]
pub struct Decisions {
    /// Pods that are bound individually, with their nodes.
    pub(super) bindings: Vec<(Object, Arc<str>)>,
    /// Atomic write groups, and the status writes for unschedulable pods.
    pub(super) others: Vec<Write>,
}

impl Decisions {
    /// The writes to propose as one command; possibly empty.
    #[must_use]
    pub fn writes(self, state: &State, stamper: &mut Stamper) -> Vec<Write> {
        let mut binder = Binder::default();
        let bindings =
            self.bindings.iter().filter_map(|(pod, node)| binder.bind(state, pod, node, stamper));
        bindings.flatten().chain(self.others).collect()
    }
}

/// Binds the pods of one pass. Consecutive pods are usually replicas, which take the same edit.
#[derive(Default)]
pub(super) struct Binder(Option<BindingEdit>);

impl Binder {
    /// The write that binds a pod, and its `Scheduled` Event.
    pub(super) fn bind(
        &mut self,
        state: &State,
        pod: &Object,
        node: &Arc<str>,
        stamper: &mut Stamper,
    ) -> Option<[Write; 2]> {
        let bound = self.bound(pod, node, stamper.at())?;
        let key = pod.key();
        let message = format!("Successfully assigned {}/{} to {node}", key.namespace, key.name);
        Some([
            Write::replace(pod, bound),
            event::record(state, &note(pod, "Scheduled", &message), stamper),
        ])
    }

    fn bound(&mut self, pod: &Object, node: &Arc<str>, now: Millis) -> Option<Object> {
        if let Some(bound) = self.0.as_ref().and_then(|edit| edit.apply(pod, node)) {
            return Some(bound);
        }
        let scheduled = Condition { kind: SCHEDULED, status: "True", reason: "", message: "" };
        let edit = BindingEdit::of(pod, |status| {
            condition::set_observed(status, &scheduled, pod.meta().generation, now)
        })?;
        self.0.insert(edit).apply(pod, node)
    }
}

/// Records the selected node on a claim. The claim's volume is then provisioned or chosen on that node.
pub(super) fn select(claim: &Object, node: &str) -> Write {
    let mut draft = Draft::of(claim);
    draft.annotate(SELECTED_NODE, Some(node));
    Write::replace(claim, draft.object())
}

/// The writes that mark a pod unschedulable and set its nominated node. Empty if both are already reported.
pub(super) fn refuse(
    state: &State,
    pod: &Object,
    why: &str,
    nominated: Option<&str>,
    stamper: &mut Stamper,
) -> Vec<Write> {
    const NOMINATED: &str = "nominatedNodeName";
    let mut value = pod.parse::<Pod>();
    let generation = pod.meta().generation;
    if value.status().nominated_node_name_opt() == nominated
        && is_reported(value.status(), why, generation, stamper.at())
    {
        return Vec::new();
    }
    match nominated {
        Some(node) => entry(&mut value, "status").insert(NOMINATED.into(), node.into()),
        None => entry(&mut value, "status").remove(NOMINATED),
    };
    let unschedulable =
        Condition { kind: SCHEDULED, status: "False", reason: "Unschedulable", message: why };
    condition::set_observed(value.status_mut(), &unschedulable, generation, stamper.at());
    if let Some(stored) = condition::find_mut(value.status_mut(), SCHEDULED) {
        stored.set_last_probe_time(stamper.at());
    }
    let note = Note { severity: Severity::Warning, ..note(pod, "FailedScheduling", why) };
    vec![Write::replace(pod, whole(pod.kind(), value.into())), event::record(state, &note, stamper)]
}

/// Whether the status already has this message for this generation, or recently got one that differs only in its numbers.
fn is_reported(status: &Value, why: &str, generation: i64, now: Millis) -> bool {
    fn words(text: &str) -> Vec<&str> {
        let mut words: Vec<_> =
            text.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty()).collect();
        words.sort_unstable();
        words
    }
    condition::find(status, SCHEDULED).is_some_and(|known| {
        let previous = known.message();
        let age = now.since(known.last_probe_time().unwrap_or_default());
        known.observed_generation() == generation
            && (previous == why || (age < REPORT_INTERVAL && words(previous) == words(why)))
    })
}

/// Gracefully deletes the pod that the Event `note` is about, and records that Event. `cause` becomes the reason of the
/// pod's `DisruptionTarget` condition.
pub(super) fn evict(
    state: &State,
    note: &Note<'_>,
    cause: &str,
    stamper: &mut Stamper,
) -> Option<Write> {
    let deletion = delete_pod(state, note.about, stamper)?;
    let write = disrupted(deletion, cause, note.message, stamper.at());
    Some(write.and(event::record(state, note, stamper)))
}

pub(super) const fn note<'a>(about: &'a Object, reason: &'a str, message: &'a str) -> Note<'a> {
    Note { about, severity: Severity::Normal, reason, message, source: NAME }
}
