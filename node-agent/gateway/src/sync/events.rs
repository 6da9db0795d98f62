//! Creates Events for warnings about Ingresses. An Event's name is a hash of its content, so several gateways with the
//! same warning create only one Event.

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use skiff_api::{Kind, Reason};
use skiff_client::{Client, WriteOptions};
use tokio::sync::mpsc;

use crate::route::IngressWarning;

/// The longest message that Kubernetes keeps in an event, in characters.
const MESSAGE_MAX: usize = 1024;

/// Creates an Event for each warning until all senders are dropped.
pub(crate) async fn send_events(
    client: Client,
    host: String,
    mut notes: mpsc::Receiver<IngressWarning>,
) {
    while let Some(note) = notes.recv().await {
        let event = event(&note, &host, &jiff::Timestamp::now().to_string());
        let namespace = Some(&*note.ingress.namespace);
        let options = WriteOptions::by("skiff-gateway");
        let sent = client.create::<Value>(Kind::Event, namespace, &event, &options).await;
        match sent {
            Ok(_) => {}
            Err(error) if error.is(Reason::AlreadyExists) => {}
            Err(error) => tracing::debug!(%error, ingress = %note.ingress, "cannot create Event"),
        }
    }
}

fn event(note: &IngressWarning, host: &str, now: &str) -> Value {
    let ingress = &note.ingress;
    let content = format!("{}\n{}\n{}", ingress.uid, note.reason, note.message);
    let mut hash = hex::encode(digest(&SHA256, content.as_bytes()));
    hash.truncate(16);
    let message: String = note.message.chars().take(MESSAGE_MAX).collect();
    // Event timestamps have no fractional seconds: `2026-01-02T03:04:05Z`.
    let seconds = now.split_once('.').map_or(now.to_owned(), |(whole, _)| format!("{whole}Z"));
    json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {
            "name": format!("{}.{hash}", ingress.name),
            "namespace": &*ingress.namespace,
        },
        "involvedObject": {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "Ingress",
            "namespace": &*ingress.namespace,
            "name": &*ingress.name,
            "uid": &*ingress.uid,
        },
        "type": "Warning",
        "reason": note.reason,
        "message": message,
        "source": {"component": "skiff-gateway", "host": host},
        "reportingComponent": "skiff-gateway",
        "reportingInstance": host,
        "firstTimestamp": seconds,
        "lastTimestamp": seconds,
        "count": 1,
    })
}
