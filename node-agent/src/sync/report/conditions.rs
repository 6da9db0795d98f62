//! Computes the pod conditions that the agent owns. Other conditions are read for readiness gates but never changed.

use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::k8s_openapi::api::core::v1::{PodCondition, PodSpec};

use super::{StatusInputs, time};
use crate::pod::resize::RESIZE;
use crate::servers::statuses::RESIZE_TYPES;

/// A summary of a pod's containers, from which its conditions are derived.
#[derive(Clone, Copy, Debug)]
pub(super) struct PodProgress<'a> {
    /// The pod's phase.
    pub(super) phase: &'a str,
    /// The names of the init containers that have not completed, separated by spaces.
    pub(super) incomplete: &'a str,
    /// The names of the main containers and sidecars that are not ready, separated by spaces.
    pub(super) unready: &'a str,
    /// A container has not yet received its new resources.
    pub(super) resizing: bool,
}

/// The desired value of a condition. An empty reason or message is omitted.
struct DesiredPodCondition {
    kind: &'static str,
    holds: bool,
    reason: &'static str,
    message: String,
}

/// Computes a pod's updated conditions.
pub(super) fn conditions(
    inputs: &StatusInputs<'_>,
    progress: PodProgress<'_>,
) -> Vec<PodCondition> {
    let status = inputs.pod.wire.status.as_ref();
    let mut conditions = status.and_then(|status| status.conditions.clone()).unwrap_or_default();
    let temporary: Vec<DesiredPodCondition> =
        resize_conditions(inputs, progress.resizing).collect();
    conditions.retain(|condition| {
        let is_wanted = temporary.iter().any(|wanted| wanted.kind == condition.type_);
        is_wanted || !RESIZE_TYPES.contains(&condition.type_.as_str())
    });
    let lasting = permanent(&inputs.pod.spec(), progress, &conditions);
    let answer = first_answer(inputs);
    for wanted in lasting.into_iter().chain(temporary).chain(answer) {
        set(&mut conditions, wanted, inputs);
    }
    conditions
}

fn permanent(
    spec: &PodSpec,
    progress: PodProgress<'_>,
    known: &[PodCondition],
) -> [DesiredPodCondition; 4] {
    let over = match progress.phase {
        "Succeeded" => Some("PodCompleted"),
        "Failed" => Some("PodFailed"),
        _ => None,
    };
    let of = |kind, problem: Option<(&'static str, String)>| {
        let holds = problem.is_none();
        let (reason, message) = problem.unwrap_or_default();
        DesiredPodCondition { kind, holds, reason, message }
    };
    let listed = |reason, status: &str, names: &str| {
        (!names.is_empty()).then(|| (reason, format!("containers with {status} status: [{names}]")))
    };
    let unready = over
        .map(|reason| (reason, String::new()))
        .or_else(|| listed("ContainersNotReady", "unready", progress.unready));
    let closed = closed_gates(spec, known);
    let gated = (!closed.is_empty()).then(|| ("ReadinessGatesNotReady", closed.join(", ")));
    let incomplete = listed("ContainersNotInitialized", "incomplete", progress.incomplete);
    [
        of("Initialized", incomplete.filter(|_| progress.phase != "Succeeded")),
        of("Ready", unready.clone().or(gated)),
        of("ContainersReady", unready),
        of("PodScheduled", None),
    ]
}

/// The result of the check in the running container. Without one, the condition stays as it is.
fn first_answer(inputs: &StatusInputs<'_>) -> Option<DesiredPodCondition> {
    let mut results =
        inputs.observed.all().filter_map(|container| inputs.health.verdicts.get(&container.id));
    let answer = results.find_map(|results| results.answer.as_ref())?;
    Some(DesiredPodCondition {
        kind: FIRST_ANSWER,
        holds: answer.has_passed,
        reason: answer.grade.reason(),
        message: answer.message.clone(),
    })
}

fn resize_conditions(
    inputs: &StatusInputs<'_>,
    resizing: bool,
) -> impl Iterator<Item = DesiredPodCondition> {
    let pending = inputs.pod.pending.as_ref();
    let pending = pending.map(|pending| DesiredPodCondition {
        kind: "PodResizePending",
        holds: true,
        reason: pending.reason,
        message: pending.message.clone(),
    });
    let failure = inputs.failures.get(&inputs.pod.pod.uid, RESIZE);
    let in_progress = resizing.then(|| DesiredPodCondition {
        kind: "PodResizeInProgress",
        holds: true,
        reason: failure.map_or("", |_| "Error"),
        message: failure.map_or_else(String::new, |failure| failure.message.to_string()),
    });
    pending.into_iter().chain(in_progress)
}

/// A message, in Kubernetes' wording, for each readiness gate whose condition is not true.
fn closed_gates(spec: &PodSpec, known: &[PodCondition]) -> Vec<String> {
    let gates = spec.readiness_gates.iter().flatten();
    let closed = gates.filter_map(|gate| {
        let name = &gate.condition_type;
        match known.iter().find(|condition| condition.type_ == *name) {
            None => Some(format!(
                "corresponding condition of pod readiness gate {name:?} does not exist."
            )),
            Some(condition) if condition.status == "True" => None,
            Some(condition) => Some(format!(
                "the status of pod readiness gate {name:?} is not \"True\", but {}",
                condition.status
            )),
        }
    });
    closed.collect()
}

/// Sets a condition. `lastTransitionTime` changes only when the status does.
fn set(conditions: &mut Vec<PodCondition>, wanted: DesiredPodCondition, inputs: &StatusInputs<'_>) {
    let status = if wanted.holds { "True" } else { "False" };
    let mut new = PodCondition {
        type_: wanted.kind.into(),
        status: status.into(),
        // Overwrite the reason too: the servers may have set one while this node was unreachable.
        reason: Some(wanted.reason.to_owned()).filter(|reason| !reason.is_empty()),
        message: Some(wanted.message).filter(|message| !message.is_empty()),
        observed_generation: inputs.pod.wire.metadata.generation,
        last_transition_time: Some(time(inputs.now)),
        last_probe_time: None,
    };
    let Some(known) = conditions.iter_mut().find(|condition| condition.type_ == wanted.kind) else {
        return conditions.push(new);
    };
    new.last_probe_time = known.last_probe_time.take();
    if known.status == status {
        new.last_transition_time = known.last_transition_time.take();
    }
    *known = new;
}
