//! Records Kubernetes Events about pods. Events go into a bounded queue, and one task sends them. A repeated event
//! increments the count of the existing object instead of creating a new one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::fault::{self, Fault};
use skiff_api::{Key, Kind, Millis};
use skiff_objects::AnyObject as _;
use skiff_util::Chain;
use tokio::sync::mpsc;

use crate::identity::wall_clock;
use crate::pod::{DesiredPod, Role};
use crate::runtime::PodRef;
use crate::servers::{Presence, Servers};

/// Capacity of the send queue. Events are informational, so new ones are dropped when it is full, as during a server
/// outage.
const QUEUE: usize = 512;

/// Maximum number of sent events to remember for deduplication. Above it, the oldest are forgotten.
const SENT_MAX: usize = 1024;

/// A repeat within this time of the last occurrence increments the count; a later one creates a new Event.
const DEDUP_WINDOW: Duration = Duration::from_secs(3600);

/// Maximum length of an Event message in bytes, as in Kubernetes.
const MESSAGE_MAX: usize = 1024;

/// The `type` of an Event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventType {
    /// Normal operation.
    Normal,
    /// A problem that may need attention.
    Warning,
}

/// The content of an Event. Also the key for deduplication.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodEvent {
    pod: PodRef,
    /// The affected part of the pod, such as `spec.containers{web}`; empty for the whole pod.
    field_path: String,
    event_type: EventType,
    reason: &'static str,
    message: String,
    fault: Option<Fault>,
}

/// The sending end of the event queue. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Events {
    queue: mpsc::Sender<PodEvent>,
    /// The code of the Events that this handle records.
    fault: Option<Fault>,
}

/// The receiving end of the event queue.
#[derive(Debug)]
pub struct Outbox {
    queue: mpsc::Receiver<PodEvent>,
    /// The distinct Events that have left the queue, each with its number of occurrences.
    waiting: VecDeque<(PodEvent, u32)>,
}

impl Outbox {
    /// The oldest Event, and how often it has occurred. Repeats are merged, so that failing probes cannot fill the queue
    /// and displace the rare Events that the diagnosis needs.
    async fn next(&mut self) -> Option<(PodEvent, u32)> {
        while self.waiting.len() < QUEUE
            && let Ok(event) = self.queue.try_recv()
        {
            match self.waiting.iter_mut().find(|(known, _)| *known == event) {
                Some((_, count)) => *count = count.saturating_add(1),
                None => self.waiting.push_back((event, 1)),
            }
        }
        match self.waiting.pop_front() {
            Some(oldest) => Some(oldest),
            None => Some((self.queue.recv().await?, 1)),
        }
    }
}

/// Creates the event queue.
#[must_use]
pub fn channel() -> (Events, Outbox) {
    let (sender, receiver) = mpsc::channel(QUEUE);
    let events = Events { queue: sender, fault: None };
    let outbox = Outbox { queue: receiver, waiting: VecDeque::new() };
    (events, outbox)
}

impl Events {
    /// A handle whose Events have this code.
    pub(crate) fn coded(&self, fault: Option<Fault>) -> Self {
        let queue = self.queue.clone();
        Self { queue, fault }
    }

    /// Records an Event about a pod.
    pub fn pod(&self, pod: &PodRef, event_type: EventType, reason: &'static str, message: String) {
        self.enqueue(pod, String::new(), event_type, reason, message);
    }

    /// Records a warning Event about a pod.
    pub(crate) fn warn(&self, pod: &PodRef, reason: &'static str, message: String) {
        self.pod(pod, EventType::Warning, reason, message);
    }

    /// Records an Event about one of a pod's containers.
    pub fn container(
        &self,
        (pod, name): (&DesiredPod, &str),
        event_type: EventType,
        reason: &'static str,
        message: String,
    ) {
        // Pulls of image volumes are reported here too. `name` is then a volume's name, and the Event gets no field
        // path.
        let list = pod.part(name).map(|part| match part.role {
            Role::Init | Role::Sidecar => "initContainers",
            Role::Main => "containers",
            Role::Ephemeral => "ephemeralContainers",
        });
        let field_path = list.map(|list| format!("spec.{list}{{{name}}}")).unwrap_or_default();
        self.enqueue(&pod.pod, field_path, event_type, reason, message);
    }

    fn enqueue(
        &self,
        pod: &PodRef,
        field_path: String,
        event_type: EventType,
        reason: &'static str,
        message: String,
    ) {
        tracing::debug!(%pod, reason, "{message}");
        let message = truncate(message);
        let pod_event = PodEvent {
            pod: pod.clone(),
            field_path,
            event_type,
            reason,
            message,
            fault: self.fault.clone(),
        };
        if self.queue.try_send(pod_event).is_err() {
            tracing::debug!(%pod, reason, "dropped an Event because the send queue is full");
        }
    }
}

fn truncate(mut message: String) -> String {
    if message.len() > MESSAGE_MAX {
        let end = (0..=MESSAGE_MAX - 3).rev().find(|end| message.is_char_boundary(*end));
        message.truncate(end.unwrap_or(0));
        message.push_str("...");
    }
    message
}

/// An Event that was already created on the servers.
#[derive(Clone, Debug)]
struct SentEvent {
    name: String,
    count: u32,
    last: Millis,
}

/// Sends queued events until all [`Events`] handles are dropped.
pub async fn send(mut outbox: Outbox, servers: Arc<dyn Servers>, node: &str) {
    let mut known: BTreeMap<PodEvent, SentEvent> = BTreeMap::new();
    while let Some((pod_event, count)) = outbox.next().await {
        let now = wall_clock();
        let before =
            known.get(&pod_event).filter(|known| now.since(known.last) < DEDUP_WINDOW).cloned();
        let sent = match before {
            Some(before) => repeat(&*servers, &pod_event, before, count, now).await,
            None => None,
        };
        let sent = match sent {
            Some(sent) => Some(sent),
            None => first(&*servers, &pod_event, node, count, now).await,
        };
        if let Some(sent) = sent {
            known.insert(pod_event, sent);
        }
        if known.len() > SENT_MAX {
            let mut times: Vec<Millis> = known.values().map(|known| known.last).collect();
            times.sort_unstable();
            let middle = times.get(times.len() / 2).copied().unwrap_or(now);
            known.retain(|_, known| known.last >= middle);
        }
    }
}

/// Increments an Event's count. Returns `None` if the Event no longer exists.
async fn repeat(
    servers: &dyn Servers,
    pod_event: &PodEvent,
    before: SentEvent,
    more: u32,
    now: Millis,
) -> Option<SentEvent> {
    let count = before.count.saturating_add(more);
    let key = Key::new(Kind::Event, &pod_event.pod.namespace, &before.name);
    let patch = json!({"count": count, "lastTimestamp": now.rfc3339()});
    match servers.patch_event(&key, with_code(patch, pod_event.fault.as_ref())).await {
        Ok(Presence::Known) => Some(SentEvent { count, last: now, ..before }),
        Ok(Presence::Gone) => None,
        Err(error) => {
            tracing::debug!(error = %Chain(&error), "cannot update the count of an Event");
            Some(before)
        }
    }
}

async fn first(
    servers: &dyn Servers,
    pod_event: &PodEvent,
    node: &str,
    count: u32,
    now: Millis,
) -> Option<SentEvent> {
    let name = format!("{}.{:016x}", pod_event.pod.name, rand::random::<u64>());
    let event = object(pod_event, &name, node, count, now);
    let event = with_code(event, pod_event.fault.as_ref());
    match servers.create_event(&pod_event.pod.namespace, event).await {
        Ok(()) => Some(SentEvent { name, count, last: now }),
        Err(error) => {
            tracing::debug!(error = %Chain(&error), "cannot create an Event");
            None
        }
    }
}

/// Adds the code of a fault to an Event, or to a patch for one.
fn with_code(mut body: Value, fault: Option<&Fault>) -> Value {
    if let Some(fault) = fault {
        body.metadata_mut().annotations_mut().insert(fault::ANNOTATION, fault.encode());
    }
    body
}

fn object(pod_event: &PodEvent, name: &str, node: &str, count: u32, now: Millis) -> Value {
    let at = now.rfc3339();
    let mut event = json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": name, "namespace": &*pod_event.pod.namespace},
        "involvedObject": {
            "apiVersion": "v1",
            "kind": "Pod",
            "namespace": &*pod_event.pod.namespace,
            "name": &*pod_event.pod.name,
            "uid": &*pod_event.pod.uid,
        },
        "type": match pod_event.event_type { EventType::Normal => "Normal", EventType::Warning => "Warning" },
        "reason": pod_event.reason,
        "message": pod_event.message,
        "source": {"component": "kubelet", "host": node},
        "reportingComponent": "kubelet",
        "reportingInstance": node,
        "firstTimestamp": at,
        "lastTimestamp": at,
        "count": count,
    });
    let object = event.pointer_mut("/involvedObject").and_then(Value::as_object_mut);
    if let Some(object) = object
        && !pod_event.field_path.is_empty()
    {
        object.insert("fieldPath".into(), json!(pod_event.field_path));
    }
    event
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_carries_the_code_of_its_fault() {
        let written = with_code(json!({"count": 2}), Some(&Fault::PostStartHook));
        assert_eq!(written["count"], 2);
        assert_eq!(Fault::of(&written), Some(Fault::PostStartHook));
    }

    #[tokio::test]
    async fn a_rare_event_is_sent_although_repeats_come_faster_than_they_are_sent() {
        let (events, mut outbox) = channel();
        let pod = PodRef { namespace: "d".into(), name: "p".into(), uid: "u".into() };
        let flood = || (0..400).for_each(|_| events.warn(&pod, "Unhealthy", String::new()));
        flood();
        assert_eq!(outbox.next().await.unwrap().1, 400);
        flood();
        events.warn(&pod, "Failed", String::new());
        outbox.next().await.unwrap();
        let (rare, count) = outbox.next().await.unwrap();
        assert_eq!((rare.reason, count), ("Failed", 1));
    }

    #[test]
    fn long_messages_are_cut_at_a_character() {
        let cases = [
            ("short", "short".to_owned(), 5),
            ("exactly full", "x".repeat(MESSAGE_MAX), MESSAGE_MAX),
            ("too long", "x".repeat(MESSAGE_MAX + 1), MESSAGE_MAX),
            ("wide characters", "é".repeat(MESSAGE_MAX), MESSAGE_MAX),
        ];
        for (name, message, most) in cases {
            assert!(truncate(message).len() <= most, "{name}");
        }
    }
}
