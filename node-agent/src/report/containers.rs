//! Computes each container's status: its state, last state and readiness.

use std::sync::Arc;

use skiff_api::k8s_openapi::api::core::v1::{
    ContainerState as WireState, ContainerStateRunning, ContainerStateTerminated,
    ContainerStateWaiting, ContainerStatus,
};

use super::{Facts, time};
use crate::memory::WHOLE_POD;
use crate::plan::{self, init_is_done, is_finished, is_over, restart_due};
use crate::pod::{Part, Role};
use crate::resize;
use crate::runtime::{ContainerState, ObservedContainer};

/// A container's status together with its role.
#[derive(Clone, Debug)]
pub(super) struct Reported {
    pub(super) role: Role,
    pub(super) status: ContainerStatus,
    /// The container has exited and will be restarted.
    pub(super) returns: bool,
}

impl Reported {
    /// The exit code, if the state is `terminated`.
    pub(super) fn exit_code(&self) -> Option<i32> {
        self.status
            .state
            .as_ref()?
            .terminated
            .as_ref()
            .map(|ended| ended.exit_code)
    }

    /// Whether the container exited with code 0.
    pub(super) fn has_succeeded(&self) -> bool {
        self.exit_code() == Some(0)
    }

    /// Whether the state is `running`.
    pub(super) fn is_running(&self) -> bool {
        self.status
            .state
            .as_ref()
            .is_some_and(|state| state.running.is_some())
    }
}

/// The statuses of all containers, in start order.
pub(super) fn report(facts: &Facts<'_>) -> Vec<Reported> {
    let parts = facts.pod.parts.iter();
    parts
        .map(|part| {
            let mut reported = one(facts, part);
            show_resources(facts, part, &mut reported.status);
            reported
        })
        .collect()
}

/// Sets `allocatedResources` (granted by the node) and `resources` (in effect). They differ only during a resize.
fn show_resources(facts: &Facts<'_>, part: &Part, status: &mut ContainerStatus) {
    let wire = facts.pod.container(&part.name);
    let granted = wire.and_then(|wire| wire.resources.clone());
    let granted = granted.unwrap_or_default();
    status.allocated_resources.clone_from(&granted.requests);
    let known = || facts.pod.known_status(&part.name)?.resources.clone();
    let under_way = is_being_resized(facts, part).then(known).flatten();
    status.resources = Some(under_way.unwrap_or(granted));
}

/// Whether a container has not yet received its new resources.
pub(super) fn is_being_resized(facts: &Facts<'_>, part: &Part) -> bool {
    let latest = facts.sight.latest(&part.name);
    latest.is_some_and(|latest| resize::due(facts.pod, part, latest).is_some())
}

fn one(facts: &Facts<'_>, part: &Part) -> Reported {
    let image = facts
        .pod
        .container(&part.name)
        .and_then(|container| container.image.clone());
    // Ignore an attempt that was created but never started; the status shows its failure or the previous attempt
    // instead.
    let [latest, previous] = facts.sight.started(&part.name);
    let Some(latest) = latest else {
        return Reported {
            role: part.role,
            status: unseen(facts, part, image.unwrap_or_default()),
            returns: false,
        };
    };
    let verdict = facts.health.of(part, &latest.id);
    let running = matches!(latest.state, ContainerState::Running { .. });
    let returns = plan::returns(facts.pod, facts.sight, part, latest)
        && facts.pod.deletion.is_none()
        && !is_over(facts.pod, facts.sight, facts.now);
    let waiting = if returns { waiting(facts, part) } else { None };
    let dead = if waiting.is_some() {
        Some(latest)
    } else {
        previous
    };
    let last_state = last_state(facts, part, dead);
    let ready = match part.role {
        Role::Init => matches!(latest.state, ContainerState::Exited { code: 0, .. }),
        Role::Sidecar | Role::Main => running && verdict.ready,
        Role::Ephemeral => false,
    };
    let status = ContainerStatus {
        name: part.name.to_string(),
        state: Some(match waiting {
            Some(waiting) => WireState {
                waiting: Some(waiting),
                ..WireState::default()
            },
            None => state(facts, latest),
        }),
        last_state,
        ready,
        started: Some(running && verdict.started),
        restart_count: i32::try_from(latest.container.attempt).unwrap_or(i32::MAX),
        image: latest.image.to_string(),
        image_id: latest.image_id.to_string(),
        container_id: Some(wire_id(facts, latest)),
        ..ContainerStatus::default()
    };
    Reported {
        role: part.role,
        status,
        returns,
    }
}

/// The previous attempt's final state: observed, or else taken from the pod's stored status.
fn last_state(
    facts: &Facts<'_>,
    part: &Part,
    dead: Option<&ObservedContainer>,
) -> Option<WireState> {
    let known = || facts.pod.known_status(&part.name)?.last_state.clone();
    let seen = dead.and_then(|dead| terminated(facts, dead));
    let seen = seen.map(|ended| WireState {
        terminated: Some(ended),
        ..WireState::default()
    });
    seen.or_else(known)
}

/// The status of a container with no started attempt: it is waiting, or it has exited and was removed.
fn unseen(facts: &Facts<'_>, part: &Part, image: String) -> ContainerStatus {
    let known = facts.pod.known_status(&part.name);
    let is_done = part.role == Role::Init && is_done(facts, part);
    let is_over = is_over(facts.pod, facts.sight, facts.now);
    let is_lost = is_over && !awaits_init(facts, part);
    let ended = known
        .filter(|_| is_done || is_over || is_finished(facts.pod, facts.sight, part))
        .and_then(|known| known.state.clone())
        .filter(|state| state.terminated.is_some())
        .or_else(|| is_done.then(removed))
        .or_else(|| is_lost.then(lost));
    let waiting = || WireState {
        waiting: Some(not_yet(facts, part)),
        ..WireState::default()
    };
    ContainerStatus {
        name: part.name.to_string(),
        image: known.map_or(image, |known| known.image.clone()),
        image_id: known
            .map(|known| known.image_id.clone())
            .unwrap_or_default(),
        container_id: known.and_then(|known| known.container_id.clone()),
        restart_count: known.map_or(0, |known| known.restart_count),
        last_state: known.and_then(|known| known.last_state.clone()),
        ready: is_done,
        started: Some(false),
        state: Some(ended.unwrap_or_else(waiting)),
        ..ContainerStatus::default()
    }
}

fn is_done(facts: &Facts<'_>, init: &Part) -> bool {
    init_is_done(facts.pod, facts.sight, facts.sight.home(), init)
}

/// The state of an init container that was removed before its exit was reported.
fn removed() -> WireState {
    WireState {
        terminated: Some(ContainerStateTerminated {
            reason: Some("Completed".into()),
            message: Some("The container was removed; it must have completed, because a later container has started".into()),
            ..ContainerStateTerminated::default()
        }),
        ..WireState::default()
    }
}

/// Kubernetes' state for a container that does not exist when its pod terminates.
fn lost() -> WireState {
    WireState {
        terminated: Some(ContainerStateTerminated {
            exit_code: 137,
            reason: Some("ContainerStatusUnknown".into()),
            message: Some("The container could not be located when the pod was terminated".into()),
            ..ContainerStateTerminated::default()
        }),
        ..WireState::default()
    }
}

/// Whether an earlier init container has not completed yet.
fn awaits_init(facts: &Facts<'_>, part: &Part) -> bool {
    let parts = facts.pod.parts.iter();
    let mut before = parts.take_while(|other| other.name != part.name);
    before.any(|other| other.role == Role::Init && !is_done(facts, other))
}

/// The waiting state of a container that has never been started.
fn not_yet(facts: &Facts<'_>, part: &Part) -> ContainerStateWaiting {
    let uid = &facts.pod.pod.uid;
    if let Some(failure) = facts
        .failures
        .get(uid, &part.name)
        .or_else(|| facts.failures.get(uid, WHOLE_POD))
    {
        return reason(
            failure.reason(facts.now),
            Some(Arc::clone(&failure.message)),
        );
    }
    reason(
        if awaits_init(facts, part) {
            "PodInitializing"
        } else {
            "ContainerCreating"
        },
        None,
    )
}

/// The waiting state of an exited container; `None` if it restarts immediately.
fn waiting(facts: &Facts<'_>, part: &Part) -> Option<ContainerStateWaiting> {
    if let Some(failure) = facts.failures.get(&facts.pod.pod.uid, &part.name) {
        return Some(reason(
            failure.reason(facts.now),
            Some(Arc::clone(&failure.message)),
        ));
    }
    let (pause, due) = restart_due(facts.sight, &part.name, facts.now)?;
    (due > facts.now).then(|| {
        let pod = &facts.pod.pod;
        let message = format!(
            "back-off {}s restarting failed container={} pod={}_{}({})",
            pause.as_secs(),
            part.name,
            pod.name,
            pod.namespace,
            pod.uid
        );
        reason("CrashLoopBackOff", Some(message.into()))
    })
}

fn reason(reason: &str, message: Option<Arc<str>>) -> ContainerStateWaiting {
    ContainerStateWaiting {
        reason: Some(reason.to_owned()),
        message: message.map(|message| message.to_string()),
    }
}

fn state(facts: &Facts<'_>, container: &ObservedContainer) -> WireState {
    let running = match container.state {
        ContainerState::Running { started_at } => Some(ContainerStateRunning {
            started_at: Some(time(started_at)),
        }),
        ContainerState::Created | ContainerState::Exited { .. } => None,
    };
    WireState {
        running,
        terminated: terminated(facts, container),
        waiting: None,
    }
}

fn terminated(
    facts: &Facts<'_>,
    container: &ObservedContainer,
) -> Option<ContainerStateTerminated> {
    let ContainerState::Exited {
        code,
        oom_killed,
        started_at,
        finished_at,
        error,
    } = &container.state
    else {
        return None;
    };
    let reason = match (oom_killed, code) {
        (true, _) => "OOMKilled",
        (false, 0) => "Completed",
        (false, _) if !error.is_empty() => "ContainerCannotRun",
        (false, _) => "Error",
    };
    let message = if error.is_empty() {
        last_message(facts, container)
    } else {
        Some(Arc::clone(error))
    };
    Some(ContainerStateTerminated {
        container_id: Some(wire_id(facts, container)),
        exit_code: i32::try_from(*code).unwrap_or(i32::MAX),
        finished_at: Some(time(*finished_at)),
        started_at: Some(time(*started_at)),
        message: message
            .map(|message| message.to_string())
            .filter(|words| !words.is_empty()),
        reason: Some(reason.to_owned()),
        signal: None,
    })
}

/// A container's termination message. With `FallbackToLogsOnError`, a failed container without one gets the end of its
/// log.
fn last_message(facts: &Facts<'_>, ended: &ObservedContainer) -> Option<Arc<str>> {
    let word = facts.last_words.get(&ended.id)?;
    let wire = facts.pod.container(&ended.container.name)?;
    let policy = wire.termination_message_policy.as_deref();
    let is_log = word.message.is_empty() && policy == Some("FallbackToLogsOnError");
    Some(Arc::clone(if is_log { &word.log } else { &word.message }))
}

fn wire_id(facts: &Facts<'_>, container: &ObservedContainer) -> String {
    format!("{}://{}", facts.scheme, container.id)
}
