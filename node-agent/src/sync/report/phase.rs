//! Computes a pod's phase by Kubernetes' rules.

use super::containers::ContainerReport;
use super::{DEADLINE_EXCEEDED, OVERDUE, StatusInputs};
use crate::pod::Role;
use crate::pod::transient::{FailureKind, WHOLE_POD};
use crate::runtime::ContainerState;
use crate::sync::actions::{EVICTED, has_failed_init};

/// The pod-level reason and message, set when the pod is rejected, evicted or past its deadline.
#[derive(Default)]
pub(super) struct Cause {
    pub(super) reason: Option<String>,
    pub(super) message: Option<String>,
}

impl Cause {
    /// In the kubelet's words.
    fn shutdown() -> Self {
        Self {
            reason: Some("Terminated".into()),
            message: Some("Pod was terminated in response to imminent node shutdown.".into()),
        }
    }
}

/// The pod's phase, with its pod-level reason and message, if any.
pub(super) fn of(inputs: &StatusInputs<'_>, reported: &[ContainerReport]) -> (&'static str, Cause) {
    if let Some(known) = stored_terminal_phase(inputs) {
        return known;
    }
    // Stay `Running` until the containers have stopped: a terminal pod frees its resources and quota, and its
    // replacement may start at once.
    let is_overdue = inputs.pod.deadline.is_some_and(|at| at <= inputs.now);
    let is_ending = inputs.pod.evicted.is_some() || is_overdue;
    if (is_ending || inputs.pod.deletion.is_some()) && may_still_start(inputs) {
        return (stored_active_phase(inputs), Cause::default());
    }
    if is_ending && reported.iter().any(ContainerReport::is_running) {
        return ("Running", Cause::default());
    }
    if let Some(why) = &inputs.pod.evicted {
        let cause = Cause { reason: Some(EVICTED.into()), message: Some(why.to_string()) };
        return ("Failed", cause);
    }
    if is_overdue {
        let cause = Cause { reason: Some(DEADLINE_EXCEEDED.into()), message: Some(OVERDUE.into()) };
        return ("Failed", cause);
    }
    if let Some(cause) = rejection(inputs) {
        return ("Failed", cause);
    }
    if has_failed_init(inputs.pod, inputs.observed) {
        return ("Failed", Cause::default());
    }
    let mains = || reported.iter().filter(|report| report.role == Role::Main);
    let was_started = |container: &ContainerReport| {
        container.status.container_id.is_some() || container.exit_code().is_some()
    };
    if !mains().all(was_started) {
        return ("Pending", Cause::default());
    }
    let ended = |container: &ContainerReport| {
        container.exit_code().is_some() && !container.is_running() && !container.awaits_restart
    };
    // The pod stays `Running` until its sidecars have stopped too, since they share its grace period.
    let serves = |report: &ContainerReport| report.role == Role::Sidecar && report.is_running();
    if !mains().all(ended) || reported.iter().any(serves) {
        return ("Running", Cause::default());
    }
    // A pod that is being deleted terminates when its containers exit, regardless of its restart policy.
    if mains().all(ContainerReport::has_succeeded) && inputs.pod.is_halting {
        // A program that exits cleanly on the stop signal has not done its work.
        ("Failed", Cause::shutdown())
    } else if mains().all(ContainerReport::has_succeeded) {
        ("Succeeded", Cause::default())
    } else {
        ("Failed", Cause::default())
    }
}

/// Ends a pod that the node has refused before it ever ran. One that its controller would replace without end, by pods
/// that are refused alike, keeps waiting instead. A Job has a limit.
fn rejection(inputs: &StatusInputs<'_>) -> Option<Cause> {
    let failure = inputs.failures.get(&inputs.pod.pod.uid, WHOLE_POD)?;
    let FailureKind::Unsupported(rejection) = failure.kind else {
        return None;
    };
    let mut owners = inputs.pod.wire.metadata.owner_references.iter().flatten();
    let is_replaced = owners.any(|owner| owner.controller == Some(true) && owner.kind != "Job");
    let has_run = !inputs.observed.is_empty() || stored_active_phase(inputs) == "Running";
    (!is_replaced && !has_run).then(|| Cause {
        reason: Some(rejection.reason().into()),
        message: Some(format!("Pod was rejected: {}", failure.message)),
    })
}

/// The phase stored on the servers, if it is terminal. A terminal phase never changes.
fn stored_terminal_phase(inputs: &StatusInputs<'_>) -> Option<(&'static str, Cause)> {
    let status = inputs.pod.wire.status.as_ref()?;
    let phase = match status.phase.as_deref()? {
        "Succeeded" => "Succeeded",
        "Failed" => "Failed",
        _ => return None,
    };
    let (reason, message) = (status.reason.clone(), status.message.clone());
    Some((phase, Cause { reason, message }))
}

/// Whether a start that began before the pod had to end can still succeed. A deletion aborts the agent's task, but
/// Docker completes the start of a container that it has already created.
fn may_still_start(inputs: &StatusInputs<'_>) -> bool {
    let mut states = inputs.observed.all().map(|container| &container.state);
    inputs.is_starting
        || inputs.pod.deletion.is_some() && states.any(|state| *state == ContainerState::Created)
}

/// The phase that the servers have for a pod that has not terminated.
fn stored_active_phase(inputs: &StatusInputs<'_>) -> &'static str {
    let status = inputs.pod.wire.status.as_ref();
    match status.and_then(|status| status.phase.as_deref()) {
        Some("Running") => "Running",
        Some(_) | None => "Pending",
    }
}
