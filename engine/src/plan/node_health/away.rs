//! The restart grace: an agent that is stopped says within what time it will be back. Until then its pods,
//! which keep running, stay in their services, unless probes show that they have stopped answering.

use std::time::Duration;

use skiff_api::grace::{Probes, SHUTDOWN};
use skiff_api::json::annotation;
use skiff_api::{BACK_WITHIN, Millis, UNREACHABLE, duration};

use super::{Said, taints};
use crate::draft::Draft;
use crate::event::Severity;
use crate::plan::condition;

/// The reason of `Ready=Unknown` meanwhile.
const STOPPED: &str = "AgentStopped";

/// Until when a node's agent is expected back; none if it did not say so, or that time is over. The silence has
/// to be short enough as well: the taint may be from a leader whose clock was wrong.
pub(super) fn until(node: &Draft, silence: Duration, now: Millis) -> Option<Millis> {
    let within = duration::parse(annotation(&node.value, BACK_WITHIN)).ok()?;
    let since = taints::added(node, UNREACHABLE).unwrap_or(now);
    let by_silence = now.after(within.saturating_sub(silence));
    Some(since.after(within).min(by_silence)).filter(|until| now < *until)
}

/// Whether the node's agent has said that its host is shutting down.
pub(super) fn is_shutting_down(node: &Draft) -> bool {
    annotation(&node.value, BACK_WITHIN) == SHUTDOWN
}

/// Whether the node's pods have stopped answering during the grace.
pub(super) fn has_failed(node: &Draft) -> bool {
    Probes::of(&node.value).is_some_and(|probes| probes.failed)
}

/// What to say of a node whose agent has just stopped.
pub(super) fn said(node: &Draft, until: Millis) -> Option<Said> {
    let ready = condition::find(&node.value["status"], "Ready");
    let known = ready.is_some_and(|ready| ready["reason"] == STOPPED);
    (!known).then(|| Said {
        reason: STOPPED,
        severity: Severity::Normal,
        message: format!(
            "The agent was stopped. Its pods will be replaced if it is not back by {}.",
            until.rfc3339()
        ),
    })
}
