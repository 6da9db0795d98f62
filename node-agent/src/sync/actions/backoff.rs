//! Decides when an exited container is restarted, by Kubernetes' restart policy and back-off.
//!
//! The previous back-off is derived from the runtime's timestamps: it is the gap between the previous attempt's exit
//! and the newest attempt's start. The back-off therefore survives an agent restart.

use std::time::Duration;

use skiff_api::Millis;
use skiff_node_contract::compose;

use crate::pod::observed::ObservedPod;
use crate::pod::transient::{BACKOFF_FIRST, BACKOFF_MAX, doubled, due};
use crate::pod::{ContainerSummary, DesiredPod, RestartPolicy, Role};
use crate::runtime::{ContainerState, ObservedContainer};

/// A container that ran this long has its back-off reset, as in Kubernetes.
const RECOVERED: Duration = Duration::from_secs(600);

/// Whether the restart policy restarts a container that exited with `code`.
pub(super) fn will_restart(pod: &DesiredPod, part: &ContainerSummary, code: i64) -> bool {
    let policy = match part.role {
        Role::Sidecar => RestartPolicy::Always,
        Role::Ephemeral => RestartPolicy::Never,
        Role::Main => pod.restart,
        // An init container that succeeded is done, whatever the policy.
        Role::Init if pod.restart == RestartPolicy::Always => RestartPolicy::OnFailure,
        Role::Init => pod.restart,
    };
    match policy {
        RestartPolicy::Always => true,
        RestartPolicy::OnFailure => code != 0,
        RestartPolicy::Never => false,
    }
}

/// The current back-off of a container's newest attempt, and when it ends. `None` if the container has not exited or
/// can restart immediately.
#[must_use]
pub fn restart_due(
    pod: &DesiredPod,
    observed: &ObservedPod,
    name: &str,
    now: Millis,
) -> Option<(Duration, Millis)> {
    let latest = observed.latest(name)?;
    let ContainerState::Exited { started_at, finished_at, .. } = latest.state else {
        return None;
    };
    // A container that exited with its sandbox, as in a reboot, did not crash and gets no back-off.
    observed.sandbox().filter(|sandbox| sandbox.id == latest.sandbox)?;
    if observed.was_interrupted(latest) {
        // The pause does not grow, so that the container is back soon after the fault.
        return Some((BACKOFF_FIRST, due(started_at, BACKOFF_FIRST, now)));
    }
    let [_, before] = observed.started(name);
    if before.is_some_and(|before| observed.was_interrupted(before))
        || follows_interruption(pod, latest)
    {
        return None;
    }
    let waited = before.and_then(|before| match before.state {
        ContainerState::Exited { finished_at, .. } => Some(started_at.since(finished_at)),
        ContainerState::Created | ContainerState::Running { .. } => None,
    });
    let ran = finished_at.since(started_at);
    if ran >= compose::RECOVERED && compose::service_name(&pod.wire).is_some() {
        return None;
    }
    let pause = pause(latest.container.attempt, ran, waited.unwrap_or_default());
    (!pause.is_zero()).then(|| (pause, due(finished_at, pause, now)))
}

/// Whether the stored status says that the host has ended the run before `latest`, whose container may be gone.
fn follows_interruption(pod: &DesiredPod, latest: &ObservedContainer) -> bool {
    let reason = pod
        .known_status(&latest.container.name)
        .filter(|known| u32::try_from(known.restart_count) == Ok(latest.container.attempt))
        .and_then(|known| known.last_state.as_ref()?.terminated.as_ref()?.reason.as_deref());
    reason == Some(skiff_api::fault::INTERRUPTED)
}

/// The back-off before restarting a container. `attempt` is the number of the run that just ended, `ran` its duration,
/// and `waited` the delay that preceded it. The result is capped at the regular back-off for that attempt, because the
/// delay may have been long for unrelated reasons.
fn pause(attempt: u32, ran: Duration, waited: Duration) -> Duration {
    if attempt == 0 || ran >= RECOVERED {
        return Duration::ZERO;
    }
    let cap = doubled(BACKOFF_FIRST, attempt - 1);
    let mut next = BACKOFF_FIRST;
    while next <= waited && next < BACKOFF_MAX {
        next = (next * 2).min(BACKOFF_MAX);
    }
    next.min(cap)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_and_resets() {
        let s = Duration::from_secs;
        let cases = [
            ("the first end costs nothing", 0, 1, 0, 0),
            ("the second end costs ten seconds", 1, 1, 0, 10),
            ("a wait of ten doubles", 2, 1, 10, 20),
            ("and doubles, though the wait took a little longer", 3, 1, 21, 40),
            ("and doubles", 5, 1, 81, 160),
            ("up to five minutes", 6, 1, 161, 300),
            ("and no further", 7, 1, 301, 300),
            ("ten minutes of running forgive everything", 7, 600, 301, 0),
            ("an hour without an engine is no crash loop", 1, 1, 3600, 10),
            ("the first quick end after a long run", 8, 5, 0, 10),
        ];
        for (name, attempt, ran, waited, expected) in cases {
            assert_eq!(pause(attempt, s(ran), s(waited)), s(expected), "{name}");
        }
    }
}
