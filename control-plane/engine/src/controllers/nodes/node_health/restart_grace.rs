//! The restart grace period. An agent that is stopped announces how soon it will be back. Until then its pods keep
//! running and stay in their Services, unless probes show that they no longer respond.

use std::time::Duration;

use skiff_api::grace::{Probes, SHUTDOWN};
use skiff_api::json::annotation;
use skiff_api::{BACK_WITHIN, Millis, UNREACHABLE, duration};
use skiff_objects::AnyObject as _;

use super::{NodeNotice, taints};
use crate::object::event::Severity;
use crate::state::draft::Draft;

/// The reason for `Ready=Unknown` during the grace period.
const STOPPED: &str = "AgentStopped";

/// When the node's restart grace period ends; `None` if none was announced or it has expired. The period is measured
/// both from the unreachable taint's timestamp and from the last heartbeat. The earlier end counts, because a leader
/// with a wrong clock may have written the timestamp.
pub(super) fn until(node: &Draft, heartbeat_age: Duration, now: Millis) -> Option<Millis> {
    let within = duration::parse(annotation(&node.value, BACK_WITHIN)).ok()?;
    let since = taints::added(node, UNREACHABLE).unwrap_or(now);
    let by_heartbeat = now.after(within.saturating_sub(heartbeat_age));
    Some(since.after(within).min(by_heartbeat)).filter(|until| now < *until)
}

/// Whether the node's agent has announced that its host is shutting down.
pub(super) fn is_shutting_down(node: &Draft) -> bool {
    annotation(&node.value, BACK_WITHIN) == SHUTDOWN
}

/// Whether the node's pods stopped responding to probes during the grace period.
pub(super) fn has_failed(node: &Draft) -> bool {
    Probes::of(&node.value).is_some_and(|probes| probes.failed)
}

/// The report for a node whose agent has just stopped; `None` if that is already reported.
pub(super) fn notice(node: &Draft, until: Millis) -> Option<NodeNotice> {
    let ready = node.value.condition("Ready");
    let known = ready.is_some_and(|ready| ready.reason() == STOPPED);
    (!known).then(|| NodeNotice {
        reason: STOPPED,
        severity: Severity::Normal,
        message: format!(
            "The agent was stopped. Its pods will be replaced if it is not back by {}.",
            until.rfc3339()
        ),
    })
}
