//! Computes a pod's phase by Kubernetes' rules.

use super::containers::Reported;
use super::{DEADLINE_EXCEEDED, Facts, OVERDUE};
use crate::plan::{EVICTED, has_failed_init};
use crate::pod::Role;

/// The pod-level reason and message, set when the pod is terminated by eviction or a deadline.
#[derive(Default)]
pub(super) struct Cause {
    pub(super) reason: Option<String>,
    pub(super) message: Option<String>,
}

/// The pod's phase, with its pod-level reason and message, if any.
pub(super) fn of(facts: &Facts<'_>, reported: &[Reported]) -> (&'static str, Cause) {
    if let Some(known) = known_end(facts) {
        return known;
    }
    // Stay `Running` until the containers have stopped: a terminal pod frees its resources and quota, and its
    // replacement may start at once.
    let is_ending =
        facts.pod.evicted.is_some() || facts.pod.deadline.is_some_and(|at| at <= facts.now);
    if is_ending && reported.iter().any(Reported::is_running) {
        return ("Running", Cause::default());
    }
    if let Some(why) = &facts.pod.evicted {
        let cause = Cause {
            reason: Some(EVICTED.into()),
            message: Some(why.to_string()),
        };
        return ("Failed", cause);
    }
    if facts
        .pod
        .deadline
        .is_some_and(|deadline| deadline <= facts.now)
    {
        let cause = Cause {
            reason: Some(DEADLINE_EXCEEDED.into()),
            message: Some(OVERDUE.into()),
        };
        return ("Failed", cause);
    }
    if has_failed_init(facts.pod, facts.sight) {
        return ("Failed", Cause::default());
    }
    let mains = || {
        reported
            .iter()
            .filter(|container| container.role == Role::Main)
    };
    let was_started = |container: &Reported| container.status.container_id.is_some();
    if !mains().all(was_started) {
        return ("Pending", Cause::default());
    }
    let ended = |container: &Reported| {
        container.exit_code().is_some() && !container.is_running() && !container.returns
    };
    // The pod stays `Running` until its sidecars have stopped too, since they share its grace period.
    let serves = |one: &Reported| one.role == Role::Sidecar && one.is_running();
    if !mains().all(ended) || reported.iter().any(serves) {
        return ("Running", Cause::default());
    }
    // A pod that is being deleted terminates when its containers exit, regardless of its restart policy.
    (
        if mains().all(Reported::has_succeeded) {
            "Succeeded"
        } else {
            "Failed"
        },
        Cause::default(),
    )
}

/// The phase stored on the servers, if it is terminal. A terminal phase never changes.
fn known_end(facts: &Facts<'_>) -> Option<(&'static str, Cause)> {
    let status = facts.pod.wire.status.as_ref()?;
    let phase = match status.phase.as_deref()? {
        "Succeeded" => "Succeeded",
        "Failed" => "Failed",
        _ => return None,
    };
    Some((
        phase,
        Cause {
            reason: status.reason.clone(),
            message: status.message.clone(),
        },
    ))
}
