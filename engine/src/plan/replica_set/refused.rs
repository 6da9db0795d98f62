//! What a set says while its pods are refused, by their namespace or for want of their
//! ServiceAccount: the condition `ReplicaFailure`, and an event when that begins.

use serde_json::Value;
use skiff_api::{Kind, Object, Status};

use super::SOURCE;
use crate::draft::Draft;
use crate::event::{Note, Severity};
use crate::kinds::limits;
use crate::plan::Plan;
use crate::plan::condition::{self, Condition, REPLICA_FAILURE};
use crate::pod_security;
use crate::service_account;
use crate::stamp::Stamper;
use crate::state::State;

/// Why the pods of a set, whose JSON is `value`, are refused; `None` if they can be made.
pub(super) fn why(state: &State, set: &Object, value: &Value) -> Option<String> {
    let key = set.key();
    let template = &value["spec"]["template"];
    let name = format!("{}-", key.name);
    if let Err(status) = limits::admit_template(state, &key.namespace, &name, template) {
        return Some(status.message);
    }
    let why = service_account::refusal(state, &key.namespace, template)
        .or_else(|| pod_security::refusal(state, &key.namespace, template))?;
    Some(Status::forbidden(Kind::Pod, &name, &why).message)
}

/// Writes it into the set's status, or takes it away.
pub(super) fn report(
    (state, set): (&State, &Object),
    draft: &mut Draft,
    why: Option<&str>,
    stamper: &mut Stamper,
    plan: &mut Plan,
) {
    let status = &mut draft.value["status"];
    let Some(message) = why else {
        condition::remove(status, REPLICA_FAILURE);
        return;
    };
    let known = condition::find(status, REPLICA_FAILURE);
    if known.is_some_and(|known| known["message"] == message) {
        return;
    }
    let failure = Condition {
        kind: REPLICA_FAILURE,
        status: "True",
        reason: "FailedCreate",
        message,
    };
    condition::set(status, &failure, stamper.at());
    let note = Note {
        about: set,
        severity: Severity::Warning,
        reason: "FailedCreate",
        message: &format!("Error creating: {message}"),
        source: SOURCE,
    };
    plan.note(state, &note, stamper);
}
