//! How a plan deletes an object: as a user would, by the rules of `admit::delete`.
//!
//! So a pod that may be running goes gracefully, and finalizers are respected.

use skiff_api::{Millis, Object};

use super::condition::{self, Condition};

use crate::admit::{self, DeleteOptions, Deletion, Propagation, Request, Stamp};
use crate::command::Write;
use crate::draft::Draft;
use crate::stamp::Stamper;
use crate::state::State;

/// Who deletes, in the words of the audit.
const USER: &str = "system:serviceaccount:kube-system:controller";

/// How soon an object has to go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Haste {
    /// With its own grace.
    Graceful,
    /// At once: nobody is left who would stop it.
    AtOnce,
}

/// The write that deletes an object; `None` if its deletion is under way, or not allowed.
pub(crate) fn delete(
    state: &State,
    object: &Object,
    haste: Haste,
    propagation: Option<Propagation>,
    stamper: &mut Stamper,
) -> Option<Write> {
    let grace_seconds = match haste {
        Haste::Graceful => None,
        Haste::AtOnce => Some(0),
    };
    let options = DeleteOptions {
        grace_seconds,
        propagation,
        ..DeleteOptions::default()
    };
    let request = Request {
        state,
        stamp: Stamp::draw(stamper),
        user: USER,
        writer: crate::ownership::Writer::Skiff,
        custom: None,
    };
    match admit::delete(object, &options, &request) {
        Ok(Deletion::Now) => Some(Write::remove(object)),
        Ok(Deletion::Mark(marked)) => Some(Write::replace(object, marked)),
        Ok(Deletion::Unchanged(_)) | Err(_) => None,
    }
}

/// Adds the condition `DisruptionTarget` to a deletion that leaves the pod in the state. A Job's failure
/// policy tells by it that the pod is not to blame.
pub(crate) fn disrupted(deletion: Write, reason: &str, message: &str, now: Millis) -> Write {
    let Write::Put { expect, object } = deletion else {
        return deletion;
    };
    let mut pod = Draft::of(&object);
    let target = Condition {
        kind: "DisruptionTarget",
        status: "True",
        reason,
        message,
    };
    condition::set(&mut pod.value["status"], &target, now);
    Write::Put {
        expect,
        object: pod.object(),
    }
}

/// The write that deletes a pod with its own grace.
pub(crate) fn delete_pod(state: &State, pod: &Object, stamper: &mut Stamper) -> Option<Write> {
    delete(state, pod, Haste::Graceful, None, stamper)
}

/// Takes a finalizer off an object, which goes if it was the last.
pub(crate) fn let_go(object: &Object, finalizer: &str) -> Write {
    let mut draft = Draft::of(object);
    draft.retain("finalizers", |entry| entry != finalizer);
    let freed = draft.object();
    if admit::is_gone(&freed) {
        Write::remove(object)
    } else {
        Write::replace(object, freed)
    }
}
