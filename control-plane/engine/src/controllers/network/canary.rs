//! The canary controller: starts automatic canaries and applies the verdicts of
//! `crate::controllers::network::canary_verdict`.
//!
//! The gateways' request counts are passed in as an argument and never written to the Raft log. The controller owns two
//! Ingress annotations: `canary-status`, and `canary-weight` while the analysis runs. A concurrent manual change wins,
//! because the controller's write is guarded by the Ingress's revision.

mod messages;

#[cfg(test)]
mod tests;

use std::time::Duration;

use skiff_api::canary::{Auto, Counts, Phase, STATUS, Status, Step, WEIGHT};
use skiff_api::{Kind, Object};

use super::endpoint_slice::SERVICE_NAME;
use crate::controllers::network::canary_verdict::{
    Pending, StepObservation, Verdict, evaluate_step,
};
use crate::object::event::{self, Note, Severity};
use crate::state::State;
use crate::state::command::Write;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;

/// The leader's in-memory statistics for a canary's current step (the period that it spends at one traffic weight).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CanaryStepStats {
    /// The step that these statistics belong to.
    pub step: Step,
    /// How long the leader has observed the canary at this step.
    pub age: Duration,
    /// The stable version's response counts during this step.
    pub stable: Counts,
    /// The canary's response counts during this step.
    pub canary: Counts,
    /// Whether a `CanaryWaiting` Event has already been recorded for this step.
    pub wait_reported: bool,
}

/// The writes that the controller has decided on for a canary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CanaryUpdate {
    /// The update to the Ingress, if any. The accompanying Event is accurate only after this write succeeds.
    pub write: Option<Write>,
    /// The write that records the Event.
    pub said: Write,
}

/// The Ingress's automatic canary; `None` if it has none, or if it is already promoted or rolled back.
#[must_use]
pub fn auto(ingress: &Object) -> Option<Auto> {
    if ingress.meta().deletion.is_some() {
        return None;
    }
    let value = ingress.to_value();
    let annotations = value.pointer("/metadata/annotations")?;
    let auto = Auto::read(|name| annotations.get(name)?.as_str())?;
    auto.verdict().is_none().then_some(auto)
}

/// Reconciles the canary of an Ingress; `None` if there is nothing to change or report.
#[must_use]
pub fn canary(
    state: &State,
    ingress: &Object,
    memory: &CanaryStepStats,
    stamper: &mut Stamper,
) -> Option<CanaryUpdate> {
    // Statistics from a different step do not apply to the current one.
    let auto = auto(ingress).filter(|auto| auto.step == memory.step)?;
    let decision = if auto.status.is_none() {
        begin(state, ingress, &auto)
    } else {
        decide_step(&auto, memory)
    };
    let decision =
        decision.filter(|decision| decision.change.is_some() || !memory.wait_reported)?;
    let said = Note {
        about: ingress,
        severity: decision.severity,
        reason: decision.reason,
        message: &decision.message,
        source: "canary-controller",
    };
    Some(CanaryUpdate {
        write: decision
            .change
            .and_then(|change| change.write(ingress, &auto.step.service, stamper)),
        said: event::record(state, &said, stamper),
    })
}

/// A decision about a canary: an optional change to the Ingress, and the Event that reports it.
struct CanaryDecision {
    change: Option<AnnotationChange>,
    severity: Severity,
    reason: &'static str,
    message: String,
}

/// The new values of the canary's annotations.
struct AnnotationChange {
    weight_percent: u8,
    phase: Phase,
    /// The reason for a rollback; empty in the other phases.
    why: String,
}

impl AnnotationChange {
    fn write(&self, ingress: &Object, service: &str, stamper: &Stamper) -> Option<Write> {
        let at = stamper.at().rfc3339();
        let detail = match self.phase {
            Phase::Progressing => format!("since {at}"),
            Phase::Promoted => format!("at {at}"),
            Phase::RolledBack => format!("at {at}: {}", self.why),
        };
        let status = Status { phase: self.phase, service: service.to_owned(), detail };
        let mut draft = Draft::of(ingress);
        draft.annotate(WEIGHT, Some(&self.weight_percent.to_string()));
        draft.annotate(STATUS, Some(&status.to_string()));
        draft.write()
    }
}

impl CanaryDecision {
    fn waits(message: String) -> Self {
        Self { change: None, severity: Severity::Normal, reason: "CanaryWaiting", message }
    }
}

/// Starts the canary at the traffic weight that the user has set. If that is zero, starts at one weight increment.
fn begin(state: &State, ingress: &Object, auto: &Auto) -> Option<CanaryDecision> {
    // Wait until the Services have ready pods. Otherwise the first requests would fail, and the canary would be rolled
    // back permanently.
    let missing =
        auto.services().find(|service| !is_ready(state, &ingress.key().namespace, service));
    if let Some(service) = missing {
        let message = format!("Service {service} has no ready endpoint yet");
        return Some(CanaryDecision::waits(message));
    }
    let weight_percent = match auto.step.weight_percent {
        0 => auto.settings.step_percent.min(100),
        set => set,
    };
    Some(CanaryDecision {
        change: Some(AnnotationChange {
            weight_percent,
            phase: Phase::Progressing,
            why: String::new(),
        }),
        severity: Severity::Normal,
        reason: "CanaryStarted",
        message: messages::started(auto, weight_percent),
    })
}

/// Whether the Service has a ready endpoint.
fn is_ready(state: &State, namespace: &str, service: &str) -> bool {
    let mut slices = state.list(Kind::EndpointSlice, Some(namespace));
    slices.any(|slice| slice.meta().labels.get(SERVICE_NAME) == Some(service) && has_ready(slice))
}

fn has_ready(slice: &Object) -> bool {
    let value = slice.to_value();
    let endpoints = value.get("endpoints").and_then(|all| all.as_array());
    // A missing `ready` condition means ready, as in Kubernetes.
    endpoints.into_iter().flatten().any(|endpoint| {
        let ready = endpoint.pointer("/conditions/ready");
        ready.and_then(serde_json::Value::as_bool).unwrap_or(true)
    })
}

fn decide_step(auto: &Auto, memory: &CanaryStepStats) -> Option<CanaryDecision> {
    let service = &auto.step.service;
    let seen = StepObservation {
        weight_percent: auto.step.weight_percent,
        age: memory.age,
        stable: &memory.stable,
        canary: &memory.canary,
    };
    let (reason, severity, message, change) = match evaluate_step(&auto.settings, &seen) {
        Verdict::Wait(Pending::Young | Pending::Paused) => return None,
        Verdict::Wait(pending @ (Pending::FewRequests | Pending::Unclear(_))) => {
            // Report that the canary is waiting only after it has kept its weight for twice the step interval.
            if memory.age < auto.settings.interval * 2 {
                return None;
            }
            return Some(CanaryDecision::waits(messages::waits(auto, pending)));
        }
        Verdict::Advance(weight) => (
            "CanaryAdvanced",
            Severity::Normal,
            messages::advanced(service, weight, memory),
            (weight, Phase::Progressing, String::new()),
        ),
        Verdict::Promote => (
            "CanaryPromoted",
            Severity::Normal,
            messages::promoted(service, memory),
            (100, Phase::Promoted, String::new()),
        ),
        Verdict::RollBack(fault) => (
            "CanaryRolledBack",
            Severity::Warning,
            format!("{service} no longer receives requests: {fault}"),
            (0, Phase::RolledBack, fault.to_string()),
        ),
    };
    let (weight_percent, phase, why) = change;
    Some(CanaryDecision {
        change: Some(AnnotationChange { weight_percent, phase, why }),
        severity,
        reason,
        message,
    })
}
