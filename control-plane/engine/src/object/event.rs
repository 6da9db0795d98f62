//! Records Kubernetes Events.
//!
//! An Event's name is derived from its content, so recording the same Event again increments the count of the existing
//! one. Controllers must only record state changes: a controller that records an Event on every pass would never stop
//! writing.

use std::time::Duration;

use serde_json::json;
use skiff_api::fault::{self, Fault};
use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::{Event, ObjectReference, Parse as _};

use crate::state::State;
use crate::state::command::Write;
use crate::state::draft::Draft;
use crate::state::stamp::{Stamper, digest, letters};

/// Length limit of the object's name within an Event's name. With the dot and hash suffix, the result stays within
/// Kubernetes' 253 bytes.
const NAME_PREFIX_MAX: usize = 230;

/// The `type` of an Event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// Informational.
    Normal,
    /// May need attention.
    Warning,
}

impl Severity {
    /// The value of the Event's `type` field.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

/// The content of an Event.
#[derive(Clone, Copy, Debug)]
pub struct Note<'a> {
    /// The Event's `involvedObject`.
    pub about: &'a Object,
    /// The Event's `type`.
    pub severity: Severity,
    /// A machine-readable reason in UpperCamelCase.
    pub reason: &'a str,
    /// A human-readable message.
    pub message: &'a str,
    /// The reporting component, such as `deployment-controller`.
    pub source: &'a str,
}

/// Builds the write that creates an Event, or increments the count of an identical existing one.
#[must_use]
pub fn record(state: &State, note: &Note<'_>, stamper: &mut Stamper) -> Write {
    record_coded(state, note, None, stamper)
}

/// Like [`record`], with the code of the failure that the Event describes.
pub(crate) fn record_coded(
    state: &State,
    note: &Note<'_>,
    fault: Option<&Fault>,
    stamper: &mut Stamper,
) -> Write {
    let coded = |mut draft: Draft| {
        if let Some(fault) = fault {
            draft.annotate(fault::ANNOTATION, Some(&fault.encode()));
        }
        draft
    };
    let key = key_of(note);
    let now = stamper.at().rfc3339();
    if let Some(object) = state.get(&key) {
        let mut draft = Draft::of(object);
        let count = draft.get::<Event>().count_opt().unwrap_or(1);
        draft.edit::<Event>().set_count(count.saturating_add(1));
        draft.edit::<Event>().set_last_timestamp(stamper.at());
        if let Some(write) = coded(draft).write() {
            return write;
        }
    }
    let about = note.about.key();
    let mut involved = json!({
        "apiVersion": note.about.api_version(),
        "kind": about.kind.info().name,
        "name": about.name.as_ref(),
        "uid": note.about.meta().uid.as_str(),
        "resourceVersion": note.about.revision().to_string(),
    });
    if !about.namespace.is_empty() {
        ObjectReference::of_mut(&mut involved).set_namespace(&*about.namespace);
    }
    let draft = Draft::new(Kind::Event, &key.namespace, &key.name, stamper)
        .with("involvedObject", involved)
        .with("type", note.severity.word().into())
        .with("reason", note.reason.into())
        .with("message", note.message.into())
        .with("source", json!({"component": note.source}))
        .with("reportingComponent", note.source.into())
        .with("reportingInstance", "".into())
        .with("count", 1.into())
        .with("firstTimestamp", now.clone().into())
        .with("lastTimestamp", now.into())
        .with("eventTime", serde_json::Value::Null);
    coded(draft).create()
}

/// Whether the Event of a lasting failure must be recorded again: it is gone, lacks its code, or would expire soon.
pub(crate) fn needs_renewal(state: &State, note: &Note<'_>, fault: &Fault, now: Millis) -> bool {
    /// Half of the time for which an Event is kept.
    const RENEW_AFTER: Duration = Duration::from_secs(1800);
    let code = state.get(&key_of(note)).and_then(|event| Fault::of(&event.to_value()));
    code.as_ref() != Some(fault)
        || last_recorded(state, note).is_none_or(|last| now.since(last) >= RENEW_AFTER)
}

/// When an identical Event was last recorded, if that Event still exists.
#[must_use]
pub fn last_recorded(state: &State, note: &Note<'_>) -> Option<Millis> {
    let event = state.get(&key_of(note))?.parse::<Event>();
    event.last_timestamp()
}

/// The Event's key, derived from its content. Events about cluster-scoped objects are stored in `default`, as in
/// Kubernetes.
fn key_of(note: &Note<'_>) -> Key {
    let about = note.about.key();
    let namespace = if about.namespace.is_empty() { "default" } else { &about.namespace };
    let content_hash = digest([
        note.about.meta().uid.as_str().as_bytes(),
        note.severity.word().as_bytes(),
        note.reason.as_bytes(),
        note.message.as_bytes(),
        note.source.as_bytes(),
    ]);
    let prefix = about.name.get(..NAME_PREFIX_MAX).unwrap_or(&about.name);
    Key::new(Kind::Event, namespace, &format!("{prefix}.{}", letters(content_hash, 13)))
}

/// The Events whose objects' names start with this object's name, oldest first. Events are named after their objects,
/// so these are the object's own Events and those of the pods that it has generated.
pub fn by_prefix(state: &State, key: &Key) -> Vec<serde_json::Value> {
    /// Bounds the parsing for a workload with very many pods.
    const EVENTS_MAX: usize = 2000;
    let namespace = if key.namespace.is_empty() { "default" } else { &key.namespace };
    let prefix = key.name.get(..NAME_PREFIX_MAX).unwrap_or(&key.name);
    let before = Key::new(Kind::Event, namespace, prefix);
    let events = state.list_after(&before, Some(namespace));
    let mut events: Vec<_> =
        events.take_while(|event| event.key().name.starts_with(prefix)).collect();
    events.sort_by_key(|event| event.revision());
    let skipped = events.len().saturating_sub(EVENTS_MAX);
    events.into_iter().skip(skipped).map(Object::to_value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::command::Command;

    #[test]
    fn a_repeated_event_increases_the_count() {
        let mut state = State::default();
        let node =
            json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1", "uid": "u"}});
        let node = Object::from_value(node).unwrap();
        for (at, message, count, events) in
            [(1000, "up", 1, 1), (9000, "up", 2, 1), (9000, "down", 1, 2)]
        {
            let note = Note {
                about: &node,
                severity: Severity::Normal,
                reason: "Said",
                message,
                source: "test",
            };
            let write = record(&state, &note, &mut Stamper::new(Millis(at), 1));
            let key = write.key().clone();
            state.apply(&Command { term: 1, at: Millis(at), writes: vec![write] });
            let event = state.get(&key).unwrap().to_value();
            assert_eq!(event["count"], count, "{message}");
            assert_eq!(event["lastTimestamp"], Millis(at).rfc3339());
            assert_eq!(
                event["firstTimestamp"],
                if message == "up" { Millis(1000) } else { Millis(9000) }.rfc3339()
            );
            assert_eq!(state.list(Kind::Event, Some("default")).count(), events);
            Kind::Event.schema().conform(&mut event.clone()).unwrap();
        }
    }
}
