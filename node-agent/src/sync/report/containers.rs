//! Computes each container's status: its state, last state and readiness.

use std::sync::Arc;

use skiff_api::k8s_openapi::api::core::v1::{
    ContainerState as WireState, ContainerStateRunning, ContainerStateTerminated,
    ContainerStateWaiting, ContainerStatus,
};

use super::{StatusInputs, time};
use crate::pod::transient::WHOLE_POD;
use crate::pod::{ContainerSummary, Role, resize};
use crate::runtime::{ContainerState, ObservedContainer};
use crate::sync::actions::{self, init_is_done, is_finished, is_terminated, restart_due};

/// A container's status together with its role.
#[derive(Clone, Debug)]
pub(super) struct ContainerReport {
    pub(super) role: Role,
    pub(super) status: ContainerStatus,
    /// The container has exited and will be restarted.
    pub(super) awaits_restart: bool,
}

impl ContainerReport {
    /// The exit code, if the state is `terminated`.
    pub(super) fn exit_code(&self) -> Option<i32> {
        Some(self.status.state.as_ref()?.terminated.as_ref()?.exit_code)
    }

    /// Whether the container exited with code 0.
    pub(super) fn has_succeeded(&self) -> bool {
        self.exit_code() == Some(0)
    }

    /// Whether the state is `running`.
    pub(super) fn is_running(&self) -> bool {
        matches!(&self.status.state, Some(state) if state.running.is_some())
    }
}

/// The statuses of all containers, in start order.
pub(super) fn report(inputs: &StatusInputs<'_>) -> Vec<ContainerReport> {
    inputs
        .pod
        .parts
        .iter()
        .map(|part| {
            let mut reported = report_container(inputs, part);
            set_resources(inputs, part, &mut reported.status);
            reported
        })
        .collect()
}

/// Sets `allocatedResources` (granted by the node) and `resources` (in effect). They differ only during a resize.
fn set_resources(inputs: &StatusInputs<'_>, part: &ContainerSummary, status: &mut ContainerStatus) {
    let wire = inputs.pod.container(&part.name);
    let granted = wire.and_then(|wire| wire.resources.clone());
    let granted = granted.unwrap_or_default();
    status.allocated_resources.clone_from(&granted.requests);
    let known = || inputs.pod.known_status(&part.name)?.resources.clone();
    let under_way = is_being_resized(inputs, part).then(known).flatten();
    status.resources = Some(under_way.unwrap_or(granted));
}

/// Whether a container has not yet received its new resources.
pub(super) fn is_being_resized(inputs: &StatusInputs<'_>, part: &ContainerSummary) -> bool {
    let latest = inputs.observed.latest(&part.name);
    latest.is_some_and(|latest| {
        // A new memory request changes no setting, but its `resizePolicy` may still ask for a restart.
        let awaits_restart = part.is_resized
            && matches!(latest.state, ContainerState::Running { .. })
            && latest.spec_hash != part.hash;
        awaits_restart || resize::due(inputs.pod, part, latest).is_some()
    })
}

fn report_container(inputs: &StatusInputs<'_>, part: &ContainerSummary) -> ContainerReport {
    let wire = inputs.pod.container(&part.name);
    let image = wire.and_then(|container| container.image.clone());
    // Ignore an attempt that was created but never started; the status shows its failure or the previous attempt
    // instead.
    let [latest, previous] = inputs.observed.started(&part.name);
    let Some(latest) = latest.filter(|container| !actions::is_superseded(part, container)) else {
        return ContainerReport {
            role: part.role,
            status: status_without_container(inputs, part, image.unwrap_or_default()),
            awaits_restart: false,
        };
    };
    let verdict = inputs.health.of(part, &latest.id);
    let running = matches!(latest.state, ContainerState::Running { .. });
    let awaits_restart = actions::awaits_restart(inputs.pod, inputs.observed, part, latest)
        && inputs.pod.deletion.is_none()
        && !is_terminated(inputs.pod, inputs.observed, inputs.now);
    let waiting = awaits_restart.then(|| waiting(inputs, part)).flatten();
    // An older attempt does not take the place of one that was removed.
    let previous = previous.filter(|container| {
        container.container.attempt.saturating_add(1) >= latest.container.attempt
    });
    let dead = waiting.as_ref().map_or(previous, |_| Some(latest));
    let last_state = last_state(inputs, latest, dead);
    let ready = match part.role {
        Role::Init => matches!(latest.state, ContainerState::Exited { code: 0, .. }),
        Role::Sidecar | Role::Main => running && verdict.ready,
        Role::Ephemeral => false,
    };
    let status = ContainerStatus {
        name: part.name.to_string(),
        state: Some(waiting.unwrap_or_else(|| state(inputs, latest))),
        last_state,
        ready,
        started: Some(running && verdict.started),
        restart_count: i32::try_from(latest.container.attempt).unwrap_or(i32::MAX),
        image: latest.image.to_string(),
        image_id: latest.image_id.to_string(),
        container_id: Some(wire_id(inputs, latest)),
        ..ContainerStatus::default()
    };
    ContainerReport { role: part.role, status, awaits_restart }
}

/// The previous attempt's final state: observed, or else taken from the pod's stored status.
fn last_state(
    inputs: &StatusInputs<'_>,
    latest: &ObservedContainer,
    dead: Option<&ObservedContainer>,
) -> Option<WireState> {
    let known = || {
        let known = inputs.pod.known_status(&latest.container.name)?;
        if known.container_id == Some(wire_id(inputs, latest)) {
            known.last_state.clone()
        } else {
            removed_run(known)
        }
    };
    let seen = dead.and_then(|dead| terminated(inputs, dead));
    seen.map(|ended| WireState { terminated: Some(ended), ..WireState::default() }).or_else(known)
}

/// The final state of the newest run of a stored status, after its container was removed.
fn removed_run(known: &ContainerStatus) -> Option<WireState> {
    let state = known.state.as_ref()?;
    let mut ended = match (&state.running, &state.terminated) {
        (Some(running), _) => ContainerStateTerminated {
            container_id: known.container_id.clone(),
            exit_code: actions::LOST,
            message: Some("The container was removed before its exit was seen".into()),
            started_at: running.started_at.clone(),
            ..ContainerStateTerminated::default()
        },
        (None, Some(ended)) => ended.clone(),
        (None, None) => known.last_state.clone()?.terminated?,
    };
    // A forced removal kills the container first, and the agent may have reported that as a crash.
    if ended.exit_code == actions::LOST && ended.reason.as_deref() != Some("OOMKilled") {
        ended.reason = Some(skiff_api::fault::INTERRUPTED.into());
    }
    Some(WireState { terminated: Some(ended), ..WireState::default() })
}

/// The status of a container with no started attempt: it is waiting, or it has exited and was removed.
fn status_without_container(
    inputs: &StatusInputs<'_>,
    part: &ContainerSummary,
    image: String,
) -> ContainerStatus {
    let known = inputs.pod.known_status(&part.name);
    let is_done = part.role == Role::Init && is_done(inputs, part);
    let is_over = is_terminated(inputs.pod, inputs.observed, inputs.now);
    let is_finished = is_finished(inputs.pod, inputs.observed, part);
    let is_lost = is_finished || (is_over && !awaits_init(inputs, part));
    let ended = known
        .filter(|_| is_done || is_over || is_finished)
        .and_then(|known| known.state.clone())
        .filter(|state| state.terminated.is_some())
        .or_else(|| is_done.then(removed))
        .or_else(|| is_lost.then(|| lost(part.known_exit)));
    let last_state = match ended {
        Some(_) => known.and_then(|known| known.last_state.clone()),
        None => known.and_then(removed_run),
    };
    ContainerStatus {
        name: part.name.to_string(),
        image: known.map_or(image, |known| known.image.clone()),
        image_id: known.map(|known| known.image_id.clone()).unwrap_or_default(),
        container_id: known.and_then(|known| known.container_id.clone()),
        restart_count: known.map_or(0, |known| known.restart_count),
        last_state,
        ready: is_done,
        started: Some(false),
        state: Some(ended.unwrap_or_else(|| waiting_to_start(inputs, part))),
        ..ContainerStatus::default()
    }
}

fn is_done(inputs: &StatusInputs<'_>, init: &ContainerSummary) -> bool {
    let sandbox = inputs.observed.current_sandbox();
    init_is_done(inputs.pod, inputs.observed, sandbox, init)
}

/// The state of an init container that was removed before its exit was reported.
fn removed() -> WireState {
    let message =
        "The container was removed; it must have completed, because a later container has started";
    assumed_exit(0, "Completed", message)
}

/// The state of a container that no longer exists. Without a known exit code, it is Kubernetes' for that case.
fn lost(code: Option<i64>) -> WireState {
    let removed = "The container was removed after it had exited";
    let unknown = "The container could not be located when the pod was terminated";
    match code.and_then(|code| i32::try_from(code).ok()) {
        Some(0) => assumed_exit(0, "Completed", removed),
        Some(code) => assumed_exit(code, "Error", removed),
        None => assumed_exit(actions::LOST, "ContainerStatusUnknown", unknown),
    }
}

/// The `terminated` state of a container whose exit was not observed.
fn assumed_exit(exit_code: i32, reason: &str, message: &str) -> WireState {
    WireState {
        terminated: Some(ContainerStateTerminated {
            exit_code,
            reason: Some(reason.into()),
            message: Some(message.into()),
            ..ContainerStateTerminated::default()
        }),
        ..WireState::default()
    }
}

/// Whether an earlier init container has not completed yet.
fn awaits_init(inputs: &StatusInputs<'_>, part: &ContainerSummary) -> bool {
    let mut before = inputs.pod.parts.iter().take_while(|other| other.name != part.name);
    before.any(|other| other.role == Role::Init && !is_done(inputs, other))
}

/// The waiting state of a container that has never been started.
fn waiting_to_start(inputs: &StatusInputs<'_>, part: &ContainerSummary) -> WireState {
    let failed = failed_start(inputs, &part.name).or_else(|| failed_start(inputs, WHOLE_POD));
    failed.unwrap_or_else(|| waiting_state(starting(inputs), None))
}

/// The reason of a container that is being prepared. In a pod with init containers it is the same for all containers.
fn starting(inputs: &StatusInputs<'_>) -> &'static str {
    let mut roles = inputs.pod.parts.iter().map(|part| part.role);
    if roles.any(|role| matches!(role, Role::Init | Role::Sidecar)) {
        "PodInitializing"
    } else {
        "ContainerCreating"
    }
}

/// The waiting state after a failed start of the container `name`, or of the pod for [`WHOLE_POD`].
fn failed_start(inputs: &StatusInputs<'_>, name: &str) -> Option<WireState> {
    let failure = inputs.failures.get(&inputs.pod.pod.uid, name)?;
    let message = failure.message.to_string();
    let reason = match failure.reason(inputs.now) {
        "ContainerCreating" => starting(inputs),
        other => other,
    };
    Some(waiting_state(reason, Some(message)))
}

/// The waiting state of an exited container; `None` if it restarts immediately.
fn waiting(inputs: &StatusInputs<'_>, part: &ContainerSummary) -> Option<WireState> {
    if let Some(waiting) = failed_start(inputs, &part.name) {
        return Some(waiting);
    }
    let (pause, due) = restart_due(inputs.pod, inputs.observed, &part.name, inputs.now)?;
    (due > inputs.now).then(|| {
        let pod = &inputs.pod.pod;
        let message = format!(
            "back-off {}s restarting failed container={} pod={}_{}({})",
            pause.as_secs(),
            part.name,
            pod.name,
            pod.namespace,
            pod.uid
        );
        waiting_state("CrashLoopBackOff", Some(message))
    })
}

fn waiting_state(reason: &str, message: Option<String>) -> WireState {
    let reason = Some(reason.to_owned());
    WireState { waiting: Some(ContainerStateWaiting { reason, message }), ..WireState::default() }
}

fn state(inputs: &StatusInputs<'_>, container: &ObservedContainer) -> WireState {
    let running = match container.state {
        ContainerState::Running { started_at } => {
            Some(ContainerStateRunning { started_at: Some(time(started_at)) })
        }
        ContainerState::Created | ContainerState::Exited { .. } => None,
    };
    WireState { running, terminated: terminated(inputs, container), waiting: None }
}

fn terminated(
    inputs: &StatusInputs<'_>,
    container: &ObservedContainer,
) -> Option<ContainerStateTerminated> {
    let ContainerState::Exited { code, oom_killed, started_at, finished_at, error } =
        &container.state
    else {
        return None;
    };
    let reason = match (oom_killed, code) {
        (true, _) => "OOMKilled",
        (false, _) if is_interrupted(inputs, container) => skiff_api::fault::INTERRUPTED,
        (false, 0) => "Completed",
        (false, _) if !error.is_empty() => "ContainerCannotRun",
        (false, _) => "Error",
    };
    let message = if error.is_empty() {
        termination_message(inputs, container)
    } else {
        Some(Arc::clone(error))
    };
    Some(ContainerStateTerminated {
        container_id: Some(wire_id(inputs, container)),
        exit_code: i32::try_from(*code).unwrap_or(i32::MAX),
        finished_at: Some(time(*finished_at)),
        started_at: Some(time(*started_at)),
        message: message.map(|message| message.to_string()).filter(|text| !text.is_empty()),
        reason: Some(reason.to_owned()),
        signal: None,
    })
}

/// Whether the host has ended a run that is repeated. The stored status remembers that for a later agent.
fn is_interrupted(inputs: &StatusInputs<'_>, ended: &ObservedContainer) -> bool {
    let StatusInputs { pod, observed, now, .. } = *inputs;
    let name = &ended.container.name;
    let known =
        pod.known_status(name).and_then(|known| known.last_state.as_ref()?.terminated.as_ref());
    if let Some(known) = known.filter(|known| known.container_id == Some(wire_id(inputs, ended))) {
        return known.reason.as_deref() == Some(skiff_api::fault::INTERRUPTED);
    }
    observed.was_interrupted(ended)
        && pod.deletion.is_none()
        && !is_terminated(pod, observed, now)
        && pod.part(name).is_some_and(|part| actions::awaits_restart(pod, observed, part, ended))
}

/// A container's termination message. With `FallbackToLogsOnError`, the end of the log is used if the container failed
/// without writing a message.
fn termination_message(inputs: &StatusInputs<'_>, ended: &ObservedContainer) -> Option<Arc<str>> {
    let output = inputs.termination_messages.get(&ended.id)?;
    let wire = inputs.pod.container(&ended.container.name)?;
    let policy = wire.termination_message_policy.as_deref();
    let is_log = output.message.is_empty() && policy == Some("FallbackToLogsOnError");
    Some(Arc::clone(if is_log { &output.log } else { &output.message }))
}

fn wire_id(inputs: &StatusInputs<'_>, container: &ObservedContainer) -> String {
    format!("{}://{}", inputs.scheme, container.id)
}
