//! Deletion helpers for controllers. They follow the same rules as a user's request (`admit::delete`), so running pods
//! terminate gracefully and finalizers are respected.

use skiff_api::{Millis, Object};

use crate::object::condition::{self, Condition};

use crate::admit::{self, DeleteOptions, Deletion, Propagation, Request};
use crate::state::State;
use crate::state::command::Write;
use crate::state::draft::Draft;
use crate::state::stamp::{Stamp, Stamper};

/// The user name under which controllers delete objects.
const USER: &str = "system:serviceaccount:kube-system:controller";

/// The grace period to use for a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionMode {
    /// The object's own grace period.
    Graceful,
    /// No grace period, because no agent is left to stop the pod.
    Immediate,
}

/// The write that deletes an object; `None` if it is already being deleted or deletion is not allowed.
pub fn delete(
    state: &State,
    object: &Object,
    mode: DeletionMode,
    propagation: Option<Propagation>,
    stamper: &mut Stamper,
) -> Option<Write> {
    let grace_seconds = match mode {
        DeletionMode::Graceful => None,
        DeletionMode::Immediate => Some(0),
    };
    let options = DeleteOptions { grace_seconds, propagation, ..DeleteOptions::default() };
    let request = Request {
        state,
        stamp: Stamp::draw(stamper),
        user: USER,
        writer: crate::admit::ownership::Writer::Skiff,
        custom: None,
    };
    match admit::delete(object, &options, &request) {
        Ok(Deletion::Now) => Some(Write::remove(object)),
        Ok(Deletion::Mark(marked)) => Some(Write::replace(object, marked)),
        Ok(Deletion::Unchanged(_)) | Err(_) => None,
    }
}

/// Adds the `DisruptionTarget` condition to the pod in a graceful-deletion write. A Job's failure policy uses this
/// condition to distinguish disruptions from failures of the pod itself.
pub(crate) fn disrupted(deletion: Write, reason: &str, message: &str, now: Millis) -> Write {
    let Write::Put { expect, object } = deletion else {
        return deletion;
    };
    let mut pod = Draft::of(&object);
    let target = Condition { kind: "DisruptionTarget", status: "True", reason, message };
    let generation = object.meta().generation;
    condition::set_observed(pod.status_mut(), &target, generation, now);
    Write::Put { expect, object: pod.object() }
}

/// The write that deletes a pod with its own grace period.
pub fn delete_pod(state: &State, pod: &Object, stamper: &mut Stamper) -> Option<Write> {
    delete(state, pod, DeletionMode::Graceful, None, stamper)
}

/// Removes a finalizer, and removes the object if that completes its deletion.
pub(crate) fn remove_finalizer(object: &Object, finalizer: &str) -> Write {
    let mut draft = Draft::of(object);
    draft.retain("finalizers", |entry| entry != finalizer);
    let freed = draft.object();
    if admit::is_removable(&freed) { Write::remove(object) } else { Write::replace(object, freed) }
}
