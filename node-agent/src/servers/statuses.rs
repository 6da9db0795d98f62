//! Sends pod statuses to the servers: only changed ones, several in parallel, with retries. Only the newest status of
//! each pod is queued.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::k8s_openapi::api::core::v1::PodStatus;
use skiff_util::Chain;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::pod::DesiredPod;
use crate::runtime::PodRef;
use crate::servers::Servers;

/// Maximum concurrent status patches. The servers commit them in batches.
const PARALLEL: usize = 16;

/// How long to wait for a sent status to appear in the pod watch before sending it again.
const RESEND_AFTER: Duration = Duration::from_secs(5);

/// Retry delay after a failed patch.
const RETRY: Duration = Duration::from_secs(1);

/// The queue of pod statuses to send. Cheap to clone.
#[derive(Clone, Default)]
pub struct Statuses(Arc<Shared>);

#[derive(Default)]
struct Shared {
    pods: Mutex<BTreeMap<Arc<str>, Entry>>,
    wake: Notify,
}

struct Entry {
    pod: PodRef,
    /// The status waiting to be sent.
    waiting: Option<PodStatus>,
    /// The last status sent, and when.
    sent: Option<(PodStatus, Instant)>,
    /// A patch is in flight. A newer status must wait, so that patches arrive in order.
    in_flight: bool,
}

impl Statuses {
    /// Queues a pod's status, unless the servers already have it or it was just sent.
    pub fn enqueue(&self, pod: &DesiredPod, status: PodStatus) {
        let known = pod.wire.status.as_ref() == Some(&status);
        let mut pods = self.lock();
        let entry = pods.entry(Arc::clone(&pod.pod.uid)).or_insert_with(|| Entry {
            pod: pod.pod.clone(),
            waiting: None,
            sent: None,
            in_flight: false,
        });
        let recently_sent = entry
            .sent
            .as_ref()
            .is_some_and(|(sent, at)| *sent == status && at.elapsed() < RESEND_AFTER);
        if known {
            // The pod watch has confirmed the status. Forget that it was sent, so that it is resent immediately if the
            // servers overwrite it.
            entry.sent = None;
        }
        if known || recently_sent {
            entry.waiting = None;
        } else {
            entry.waiting = Some(status);
            self.0.wake.notify_one();
        }
    }

    /// Keeps only the pods for which `keep` returns true.
    pub fn retain(&self, keep: impl Fn(&str) -> bool) {
        self.lock().retain(|uid, _| keep(uid));
    }

    /// Sends queued statuses until dropped.
    pub async fn send(&self, servers: Arc<dyn Servers>) {
        let mut in_flight = JoinSet::new();
        loop {
            while in_flight.len() < PARALLEL {
                let Some((pod, status)) = self.take() else {
                    break;
                };
                let (this, servers) = (self.clone(), Arc::clone(&servers));
                in_flight.spawn(async move { this.send_one(&*servers, pod, status).await });
            }
            let full = in_flight.len() >= PARALLEL;
            tokio::select! {
                () = self.0.wake.notified(), if !full => {}
                Some(ended) = in_flight.join_next() => {
                    if let Err(error) = ended {
                        tracing::error!(%error, "the task sending a pod status failed");
                    }
                }
            }
        }
    }

    async fn send_one(&self, servers: &dyn Servers, pod: PodRef, status: PodStatus) {
        let failed = servers.report(&pod, patch(&pod.uid, &status)).await.err();
        if let Some(error) = &failed {
            tracing::debug!(%pod, error = %Chain(error), "cannot send a pod status; will retry");
            tokio::time::sleep(RETRY).await;
        }
        if let Some(entry) = self.lock().get_mut(&pod.uid) {
            entry.in_flight = false;
            if failed.is_some() {
                entry.sent = None;
                entry.waiting.get_or_insert(status);
            }
        }
        self.0.wake.notify_one();
    }

    /// Takes the next status to send and marks it as in flight.
    fn take(&self) -> Option<(PodRef, PodStatus)> {
        let mut pods = self.lock();
        let entry = pods.values_mut().find(|e| e.waiting.is_some() && !e.in_flight)?;
        let status = entry.waiting.take()?;
        entry.sent = Some((status.clone(), Instant::now()));
        entry.in_flight = true;
        Some((entry.pod.clone(), status))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Entry>> {
        self.0.pods.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Builds the strategic merge patch for a pod's status. It includes the uid, so it cannot apply to a new pod with the
/// same name. Absent reasons and messages are set to null. Conditions that the agent does not own are omitted, because
/// they may have changed meanwhile.
#[must_use]
pub fn patch(uid: &str, status: &PodStatus) -> Value {
    let mut status = json!(status);
    null_missing_texts(&mut status);
    if let Some(Value::Array(conditions)) = status.get_mut("conditions") {
        let is =
            |condition: &Value, kinds: &[&str]| kinds.iter().any(|kind| condition["type"] == *kind);
        conditions
            .retain(|condition| is(condition, &PERMANENT_TYPES) || is(condition, &RESIZE_TYPES));
        conditions.iter_mut().for_each(null_missing_texts);
        for kind in RESIZE_TYPES {
            if !conditions.iter().any(|condition| is(condition, &[kind])) {
                conditions.push(json!({"type": kind, "$patch": "delete"}));
            }
        }
    }
    // Replace the lists: a merge would keep a pod's old address next to its new one.
    for addresses in ["podIPs", "hostIPs"] {
        if let Some(Value::Array(addresses)) = status.get_mut(addresses) {
            addresses.insert(0, json!({"$patch": "replace"}));
        }
    }
    // Remove what was reported before the node rejected the pod.
    let typed = skiff_objects::PodStatus::of_mut(&mut status);
    if skiff_objects::Rejection::of_reason(typed.reason()).is_some() {
        typed.set_container_statuses(Value::Null);
        typed.set_init_container_statuses(Value::Null);
    }
    json!({"metadata": {"uid": uid}, "status": status})
}

fn null_missing_texts(of: &mut Value) {
    if let Value::Object(fields) = of {
        for name in ["reason", "message"] {
            fields.entry(name).or_insert(Value::Null);
        }
    }
}

/// The condition types that the agent sets and never removes.
const PERMANENT_TYPES: [&str; 5] =
    ["Initialized", "Ready", "ContainersReady", "PodScheduled", skiff_api::gateway::FIRST_ANSWER];

/// The condition types that exist only while a resize is pending or in progress.
pub(crate) const RESIZE_TYPES: [&str; 2] = ["PodResizePending", "PodResizeInProgress"];
