//! The writes that follow from the scheduler's decisions, and their Events.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use skiff_api::json::text;
use skiff_api::{Millis, Object};

use super::NAME;
use crate::admit::entry;
use crate::draft::whole;
use crate::event::{self, Note, Severity};
use crate::plan::condition::{self, Condition};
use crate::plan::deletion::{delete_pod, disrupted};
use crate::volume::SELECTED_NODE;
use crate::{Draft, Stamper, State, Write};

const SCHEDULED: &str = "PodScheduled";

/// The field of `PodScheduled` that tells when it was last decided, and how soon other numbers
/// may be told: a thousand waiting pods must not fill the log with them.
const SAID: &str = "lastProbeTime";
pub(super) const SAY_AGAIN: Duration = Duration::from_secs(10);

/// What one pass has decided.
#[derive(Debug, Default)]
pub struct Decisions {
    /// Pods that are bound one by one, with their nodes.
    pub(super) bindings: Vec<(Object, Arc<str>)>,
    /// Groups of writes, and refusals.
    pub(super) others: Vec<Write>,
}

impl Decisions {
    /// The writes, to be proposed together; there may be none.
    #[must_use]
    pub fn writes(self, state: &State, stamper: &mut Stamper) -> Vec<Write> {
        let bindings = self
            .bindings
            .iter()
            .filter_map(|(pod, node)| bind(state, pod, node, stamper));
        bindings.flatten().chain(self.others).collect()
    }
}

/// Binds a pod, and says so.
pub(super) fn bind(
    state: &State,
    pod: &Object,
    node: &Arc<str>,
    stamper: &mut Stamper,
) -> Option<[Write; 2]> {
    let scheduled = Condition {
        kind: SCHEDULED,
        status: "True",
        reason: "",
        message: "",
    };
    let bound = pod.bound_to(node, |status| {
        condition::set(status, &scheduled, stamper.at())
    })?;
    let key = pod.key();
    let message = format!(
        "Successfully assigned {}/{} to {node}",
        key.namespace, key.name
    );
    Some([
        Write::replace(pod, bound),
        event::record(state, &note(pod, "Scheduled", &message), stamper),
    ])
}

/// Names the node for which a claim's volume is made or found.
pub(super) fn select(claim: &Object, node: &str) -> Write {
    let mut draft = Draft::of(claim);
    draft.annotate(SELECTED_NODE, Some(node));
    Write::replace(claim, draft.object())
}

/// Says why a pod cannot be placed, and on which node room is being made, if that is news.
pub(super) fn refuse(
    state: &State,
    pod: &Object,
    why: &str,
    nominated: Option<&str>,
    stamper: &mut Stamper,
) -> Vec<Write> {
    const NOMINATED: &str = "nominatedNodeName";
    let mut value = pod.to_value();
    if value["status"][NOMINATED].as_str() == nominated
        && is_told(&value["status"], why, stamper.at())
    {
        return Vec::new();
    }
    match nominated {
        Some(node) => entry(&mut value, "status").insert(NOMINATED.into(), node.into()),
        None => entry(&mut value, "status").remove(NOMINATED),
    };
    let unschedulable = Condition {
        kind: SCHEDULED,
        status: "False",
        reason: "Unschedulable",
        message: why,
    };
    condition::set(&mut value["status"], &unschedulable, stamper.at());
    if let Some(told) = condition::find_mut(&mut value["status"], SCHEDULED) {
        told[SAID] = stamper.at().rfc3339().into();
    }
    let note = Note {
        severity: Severity::Warning,
        ..note(pod, "FailedScheduling", why)
    };
    vec![
        Write::replace(pod, whole(pod.kind(), value)),
        event::record(state, &note, stamper),
    ]
}

/// Whether a status has this reason, or got the same words with other numbers just now.
fn is_told(status: &Value, why: &str, now: Millis) -> bool {
    fn words(text: &str) -> Vec<&str> {
        let mut words: Vec<_> = text
            .split(|c: char| !c.is_alphabetic())
            .filter(|word| !word.is_empty())
            .collect();
        words.sort_unstable();
        words
    }
    condition::find(status, SCHEDULED).is_some_and(|known| {
        let said = text(known, "/message");
        let age = now.since(condition::time(known, SAID).unwrap_or_default());
        said == why || (age < SAY_AGAIN && words(said) == words(why))
    })
}

/// Deletes the pod of a note with its own grace. `cause` is the reason of its condition `DisruptionTarget`.
pub(super) fn evict(
    state: &State,
    note: &Note<'_>,
    cause: &str,
    stamper: &mut Stamper,
) -> Option<Write> {
    let write = disrupted(
        delete_pod(state, note.about, stamper)?,
        cause,
        note.message,
        stamper.at(),
    );
    Some(write.and(event::record(state, note, stamper)))
}

pub(super) const fn note<'a>(about: &'a Object, reason: &'a str, message: &'a str) -> Note<'a> {
    Note {
        about,
        severity: Severity::Normal,
        reason,
        message,
        source: NAME,
    }
}
