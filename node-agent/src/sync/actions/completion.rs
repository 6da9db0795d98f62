//! Determines which containers have already run. A missing container may still have run, because users and `docker
//! container prune` remove exited containers without the agent's knowledge.

use super::backoff::will_restart;
use super::exit_code;
use crate::pod::observed::ObservedPod;
use crate::pod::{ContainerSummary, DesiredPod, Role};
use crate::runtime::{ContainerState, ObservedContainer, SandboxId};

/// The exit code of a container that was removed before its exit was seen, as in Kubernetes.
pub const LOST: i32 = 137;

/// Whether an init container has completed in this sandbox: it exited with 0 there, or a later container was started
/// there. Under `restartPolicy: Never`, any sandbox counts.
#[must_use]
pub fn init_is_done(
    pod: &DesiredPod,
    observed: &ObservedPod,
    sandbox: Option<&SandboxId>,
    init: &ContainerSummary,
) -> bool {
    let here = |part: &ContainerSummary| {
        let latest = observed.latest(&part.name);
        latest.filter(|container| Some(&container.sandbox) == sandbox)
    };
    let ordered = pod.parts.iter().filter(|part| part.role != Role::Ephemeral);
    let mut later = ordered.skip_while(|part| part.name != init.name);
    let own = later.next().and_then(here).and_then(exit_code);
    let was_started =
        |part| here(part).is_some_and(|container| container.state != ContainerState::Created);
    let is_passed = later.clone().any(|part| has_run(observed, part));
    let is_done_for_good =
        pod.runs_once(init) && (last_exit(observed, init) == Some(0) || is_passed);
    own == Some(0) || is_done_for_good || later.any(was_started)
}

/// Whether a container was ever started, in any sandbox.
pub(super) fn has_run(observed: &ObservedPod, part: &ContainerSummary) -> bool {
    part.attempts_known > 0 || observed.started(&part.name)[0].is_some()
}

/// Whether an attempt has exited, and a later one is known to have started.
#[must_use]
pub fn is_superseded(part: &ContainerSummary, container: &ObservedContainer) -> bool {
    exit_code(container).is_some()
        && container.container.attempt.saturating_add(1) < part.attempts_known
}

/// A container's newest attempt, unless that was removed.
fn newest<'a>(observed: &'a ObservedPod, part: &ContainerSummary) -> Option<&'a ObservedContainer> {
    observed.latest(&part.name).filter(|container| !is_superseded(part, container))
}

/// The exit code of a container's newest attempt, if it has exited. Falls back to the pod's status if the container was
/// removed.
#[must_use]
pub fn last_exit(observed: &ObservedPod, part: &ContainerSummary) -> Option<i64> {
    let latest = newest(observed, part);
    let lost = (part.attempts_known > 0).then_some(LOST.into());
    latest.map_or(part.known_exit.or(lost), exit_code)
}

/// Whether a container has exited and will be restarted.
#[must_use]
pub fn awaits_restart(
    pod: &DesiredPod,
    observed: &ObservedPod,
    part: &ContainerSummary,
    ended: &ObservedContainer,
) -> bool {
    let is_renewed = observed.pending_restarts.contains(&ended.id);
    exit_code(ended).is_some_and(|code| {
        let has_completed =
            code == 0 && pod.ends_with_success() && !observed.was_interrupted(ended);
        is_renewed || (will_restart(pod, part, code) && !has_completed)
    })
}

/// Whether a container has exited and will not be restarted.
#[must_use]
pub fn is_finished(pod: &DesiredPod, observed: &ObservedPod, part: &ContainerSummary) -> bool {
    let ended = last_exit(observed, part);
    let latest = newest(observed, part);
    ended.is_some_and(|code| match latest {
        Some(latest) => !awaits_restart(pod, observed, part, latest),
        None => !will_restart(pod, part, code),
    })
}
