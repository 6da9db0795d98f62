//! The queue of pod statuses to send to the servers. As in the real agent, only the newest status of each pod is kept.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use skiff_api::k8s_openapi::api::core::v1::PodStatus;
use skiff_node_agent::pod::DesiredPod;
use skiff_node_agent::runtime::PodRef;
use skiff_node_agent::servers::statuses::patch;

use crate::time::Time;

/// Maximum number of patches in flight.
const PARALLEL: usize = 16;
/// A status that was sent but has not appeared in the watch is resent after this time.
const RESEND_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Statuses(BTreeMap<Arc<str>, Entry>);

#[derive(Debug)]
struct Entry {
    pod: PodRef,
    waiting: Option<PodStatus>,
    sent: Option<(PodStatus, Time)>,
    under_way: bool,
    not_before: Time,
}

impl Statuses {
    /// Queues a pod's status, unless the servers already have it or it was sent recently.
    pub(super) fn enqueue(&mut self, now: Time, pod: &DesiredPod, status: PodStatus) {
        let known = pod.wire.status.as_ref() == Some(&status);
        let entry = self.0.entry(Arc::clone(&pod.pod.uid)).or_insert_with(|| Entry {
            pod: pod.pod.clone(),
            waiting: None,
            sent: None,
            under_way: false,
            not_before: now,
        });
        let is_sent = entry
            .sent
            .as_ref()
            .is_some_and(|(sent, at)| *sent == status && now.since(*at) < RESEND_AFTER);
        if known {
            entry.sent = None;
        }
        entry.waiting = if known || is_sent { None } else { Some(status) };
    }

    /// Drops the entries of pods for which `keep` returns `false`.
    pub(super) fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.0.retain(|uid, _| keep(uid));
    }

    /// Returns the next status patch to send, and marks it as in flight.
    pub(super) fn take(&mut self, now: Time) -> Option<(PodRef, Value)> {
        if self.0.values().filter(|entry| entry.under_way).count() >= PARALLEL {
            return None;
        }
        let due = |entry: &&mut Entry| {
            entry.waiting.is_some() && !entry.under_way && entry.not_before <= now
        };
        let entry = self.0.values_mut().find(due)?;
        let status = entry.waiting.take()?;
        let body = patch(&entry.pod.uid, &status);
        entry.sent = Some((status, now));
        entry.under_way = true;
        Some((entry.pod.clone(), body))
    }

    /// Records the result of a patch. A failed one is retried at `again_at`.
    pub(super) fn sent(&mut self, uid: &str, arrived: bool, again_at: Time) {
        let Some(entry) = self.0.get_mut(uid) else {
            return;
        };
        entry.under_way = false;
        if !arrived {
            let lost = entry.sent.take().map(|(status, _)| status);
            entry.waiting = entry.waiting.take().or(lost);
            entry.not_before = again_at;
        }
    }
}
