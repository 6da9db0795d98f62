//! Explains why a rollout is stuck, by finding the first pod of the new ReplicaSet that cannot become available.

use serde_json::Value;
use skiff_api::{Object, Phase};
use skiff_objects::{ContainerStateTerminated, ContainerStatus, PodStatus, may_contain};

use crate::object::condition::{self, REPLICA_FAILURE};
use crate::state::State;

/// Which unready pods count as blocking the rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeadlineState {
    /// Before the progress deadline: pods that are merely starting do not count.
    NotReached,
    /// After the progress deadline: every unready pod counts.
    Exceeded,
}

/// Waiting reasons that are a normal part of pod startup.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];

/// The first cause that blocks the ReplicaSet, such as `pod web-x2k4f: container app: ImagePullBackOff: Back-off
/// pulling image "nope"`.
pub(super) fn first(state: &State, set: &Object, deadline: DeadlineState) -> Option<String> {
    if let Some(refused) = condition::find(&set.status(), REPLICA_FAILURE) {
        return Some(reason_and_message(refused.reason(), refused.message()));
    }
    let pods = state
        .owned_by(&set.meta().uid)
        .filter(|pod| {
            let view = pod.pod();
            pod.meta().deletion.is_none()
                && view
                    .is_some_and(|view| !view.ready && !view.lost && view.phase != Phase::Succeeded)
        })
        .filter(|pod| deadline == DeadlineState::Exceeded || may_have_failed(pod));
    let mut causes =
        pods.filter_map(|pod| Some((pod, cause(PodStatus::of(&pod.status()), deadline)?)));
    causes.next().map(|(pod, cause)| format!("pod {}: {cause}", pod.key().name))
}

/// Rules out, without parsing, a pod that was not refused and on which no agent has reported.
fn may_have_failed(pod: &Object) -> bool {
    pod.pod().is_some_and(|view| view.phase == Phase::Failed)
        || ["False", "containerStatuses", "initContainerStatuses"]
            .iter()
            .any(|word| may_contain(pod, word))
}

fn cause(status: &PodStatus, deadline: DeadlineState) -> Option<String> {
    let scheduled = condition::find(status, "PodScheduled");
    if let Some(unscheduled) = scheduled.filter(|found| found.status() == "False") {
        return Some(reason_and_message(unscheduled.reason(), unscheduled.message()));
    }
    if status.phase() == "Failed" && !status.has_container_statuses() && status.has_reason() {
        return Some(reason_and_message(status.reason(), status.message()));
    }
    let containers = ["initContainerStatuses", "containerStatuses"]
        .into_iter()
        .flat_map(|list| status[list].as_array().into_iter().flatten());
    let mut failing = containers.filter_map(|container| {
        let name = ContainerStatus::of(container).name();
        Some(format!("container {name}: {}", failure(ContainerStatus::of(container))?))
    });
    failing.next().or_else(|| unready(status, deadline))
}

/// Describes a container's failure; `None` if it is running or starting normally.
fn failure(container: &ContainerStatus) -> Option<String> {
    let now = container.state();
    let last = container.last_state().terminated();
    let waiting = now.waiting();
    let reason = waiting.reason();
    if !reason.is_empty() && !STARTING.contains(&reason) {
        let exit = exit(last).map(|exit| format!(" ({exit})")).unwrap_or_default();
        return Some(reason_and_message(waiting.reason(), waiting.message()) + &exit);
    }
    exit(now.terminated())
}

/// Describes a container's exit, if the exit code is not zero.
fn exit(terminated: &ContainerStateTerminated) -> Option<String> {
    let code = terminated.exit_code_opt().filter(|code| *code != 0)?;
    let detail = reason_and_message(terminated.reason(), terminated.message());
    let separator = if detail.is_empty() { "" } else { ": " };
    Some(format!("exit code {code}{separator}{detail}"))
}

/// Joins the `reason` and `message` fields, skipping empty ones.
fn reason_and_message(reason: &str, message: &str) -> String {
    let texts = [reason.trim(), message.trim()];
    texts.into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join(": ")
}

/// The reason and message of the pod's `Ready` condition, reported only after the progress deadline.
fn unready(status: &Value, deadline: DeadlineState) -> Option<String> {
    if deadline == DeadlineState::NotReached {
        return None;
    }
    let detail = condition::find(status, "Ready")
        .map(|ready| reason_and_message(ready.reason(), ready.message()));
    Some(detail.filter(|detail| !detail.is_empty()).unwrap_or_else(|| "not ready".to_owned()))
}
