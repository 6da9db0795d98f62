//! `GET /skiff/v1/network/pods`: the address and labels of every pod, without its spec. The response is an
//! endless stream of JSON lines:
//!
//! ```text
//! {"type":"PUT","namespace":"shop","name":"cart-1","labels":{"app":"cart"},"ip":"10.42.1.7","node":"n1","revision":41}
//! {"type":"SYNCED","revision":57}
//! {"type":"DELETE","namespace":"shop","name":"cart-1","revision":63}
//! ```
//!
//! It starts with one `PUT` per existing pod, sorted by namespace and name, followed by `SYNCED`. After that it
//! has one line for each change of these fields. `ip` and `node` are omitted while the pod has none, and `ports`
//! (`[{"name":"web","port":8080,"protocol":"TCP"}]`) is omitted if it has no named ports. Terminated pods, whose
//! address may have been reused, and host-network pods, whose address is the node's, are treated as nonexistent.
//!
//! The stream ends if the client is too slow or the server's change history has a gap. The client then
//! reconnects and treats the pods that it receives before `SYNCED` as the complete set.

use std::convert::Infallible;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream;
use http::StatusCode;
use serde_json::{Map, Value, json};
use skiff_api::{Kind, Object, Revision};
use skiff_engine::State;
use skiff_store::Store;
use skiff_store::watch::{Interest, Watch, WatchHub};

use crate::http::response::{JSON, Refused, unavailable, with_body};

/// Approximate maximum number of bytes per chunk.
const CHUNK: usize = 64 << 10;

pub(super) async fn handle(store: &Store, hub: &WatchHub) -> Result<Response, Refused> {
    let mut state = store.state();
    if state.revision() == Revision(0) {
        // A server that has just joined has an empty state, which must not be served as an empty cluster.
        state = store.read().await.map_err(unavailable)?;
    }
    let watch = hub.watch(Interest::Kind(Kind::Pod), state.revision());
    let watch = watch.map_err(unavailable)?;
    let pods = Pods { after: Some(None), state, watch };
    let chunks = stream::unfold(pods, |mut pods| async move {
        let chunk = pods.next().await?;
        Some((Ok::<_, Infallible>(chunk), pods))
    });
    Ok(with_body(StatusCode::OK, JSON, Body::from_stream(chunks)))
}

struct Pods {
    /// `Some` while the initial pods of `state` are being sent; holds the key of the last one sent.
    after: Option<Option<skiff_api::Key>>,
    state: State,
    watch: Watch,
}

impl Pods {
    async fn next(&mut self) -> Option<Bytes> {
        let mut out = Vec::new();
        if let Some(after) = self.after.take() {
            self.begin(after, &mut out);
            return Some(out.into());
        }
        while out.is_empty() {
            let change = self.watch.next().await?;
            append_change(&change, &mut out);
        }
        // Add changes that are already queued to the same chunk.
        while out.len() < CHUNK {
            let Some(change) = self.watch.try_next() else {
                break;
            };
            append_change(&change, &mut out);
        }
        Some(out.into())
    }

    /// Appends the next chunk of initial `PUT` lines, and `SYNCED` after the last.
    fn begin(&mut self, after: Option<skiff_api::Key>, out: &mut Vec<u8>) {
        let first = skiff_api::Key::new(Kind::Pod, "", "");
        let begin = after.unwrap_or(first);
        let mut last = begin.clone();
        for pod in self.state.list_after(&begin, None) {
            if out.len() >= CHUNK {
                self.after = Some(Some(last));
                return;
            }
            last = pod.key().clone();
            if let Some(fields) = fields(pod) {
                line("PUT", pod, pod.revision(), fields, out);
            }
        }
        let Revision(revision) = self.state.revision();
        let synced = json!({"type": "SYNCED", "revision": revision});
        out.extend_from_slice(synced.to_string().as_bytes());
        out.push(b'\n');
        // Release the snapshot, which keeps old objects in memory.
        self.state = State::default();
    }
}

/// Appends a line for `change` if it affects the fields in this stream.
fn append_change(change: &skiff_engine::Change, out: &mut Vec<u8>) {
    let side = |side: &Option<Object>| side.as_ref().and_then(fields);
    let (was, now) = (side(&change.was), side(&change.now));
    let pod = change.object();
    match (was, now) {
        (was, Some(now)) if was.as_ref() != Some(&now) => {
            line("PUT", pod, change.revision, now, out);
        }
        (Some(_), None) => line("DELETE", pod, change.revision, Map::new(), out),
        (Some(_) | None, Some(_)) | (None, None) => {}
    }
}

/// The fields sent for a pod; `None` for terminated and host-network pods, which have no address of their own.
fn fields(pod: &Object) -> Option<Map<String, Value>> {
    let view = pod.pod()?;
    if view.phase.is_terminal() || view.host_network {
        return None;
    }
    let mut fields = Map::new();
    fields.insert("labels".into(), pod.meta().labels.iter().collect());
    if !view.named_ports.is_empty() {
        let port = |(name, port, protocol): &(Box<str>, u16, Box<str>)| json!({"name": name, "port": port, "protocol": protocol});
        let ports: Vec<Value> = view.named_ports.iter().map(port).collect();
        fields.insert("ports".into(), ports.into());
    }
    if let Some(ip) = view.ip {
        fields.insert("ip".into(), ip.to_string().into());
    }
    if let Some(node) = &view.node {
        fields.insert("node".into(), node.as_ref().into());
    }
    Some(fields)
}

fn line(
    of: &str,
    pod: &Object,
    revision: Revision,
    mut fields: Map<String, Value>,
    out: &mut Vec<u8>,
) {
    let key = pod.key();
    fields.insert("type".into(), of.into());
    fields.insert("namespace".into(), key.namespace.as_ref().into());
    fields.insert("name".into(), key.name.as_ref().into());
    fields.insert("revision".into(), revision.0.into());
    out.extend_from_slice(Value::Object(fields).to_string().as_bytes());
    out.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;
    use skiff_api::Millis;
    use skiff_engine::{Command, Draft, Write};

    fn pod(name: &str, ip: &str) -> Object {
        let value = json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": "d", "labels": {"app": name}},
            "spec": {"nodeName": "n1", "containers": []},
            "status": {"podIP": ip, "phase": "Running"}});
        Object::from_value(value).unwrap()
    }

    fn lines(bytes: &[u8]) -> Vec<String> {
        let text = std::str::from_utf8(bytes).unwrap();
        let spell = |line: &str| {
            let line: Value = serde_json::from_str(line).unwrap();
            let text = |field: &str| line[field].as_str().unwrap_or("-").to_owned();
            let (of, name, ip) = (text("type"), text("name"), text("ip"));
            format!("{of} {name} {ip} {}", line["revision"])
        };
        text.lines().map(spell).collect()
    }

    #[tokio::test]
    async fn pods_are_listed_and_then_their_changes_are_streamed() {
        let hub = WatchHub::new(Revision(0), 1 << 20);
        let mut state = State::default();
        let mut apply = |write| {
            let command = Command { term: 1, at: Millis(0), writes: vec![write] };
            let applied = state.apply(&command);
            hub.publish(&applied.changes);
            state.clone()
        };
        apply(Write::create(pod("a", "10.42.0.2")));
        let mut host = pod("h", "192.0.2.1").to_value();
        host["spec"]["hostNetwork"] = true.into();
        apply(Write::create(Object::from_value(host).unwrap()));
        let seen = apply(Write::create(pod("b", "")));
        let mut pods = Pods {
            after: Some(None),
            watch: hub.watch(Interest::Kind(Kind::Pod), seen.revision()).unwrap(),
            state: seen.clone(),
        };
        let first = pods.next().await.unwrap();
        assert_eq!(lines(&first), ["PUT a 10.42.0.2 1", "PUT b - 3", "SYNCED - - 3"]);
        let change = |state: &State, name: &str, change: &dyn Fn(&mut Value)| {
            let key = skiff_api::Key::new(Kind::Pod, "d", name);
            let mut draft = Draft::of(state.get(&key).unwrap());
            change(&mut draft.value);
            draft.write().unwrap()
        };
        let state = apply(change(&seen, "b", &|pod| pod["status"]["podIP"] = "10.42.0.3".into()));
        let state = apply(change(&state, "b", &|pod| pod["spec"]["x"] = 1.into()));
        let state = apply(change(&state, "a", &|pod| pod["status"]["phase"] = "Failed".into()));
        apply(Write::remove(state.get(pod("b", "").key()).unwrap()));
        let rest = pods.next().await.unwrap();
        assert_eq!(lines(&rest), ["PUT b 10.42.0.3 4", "DELETE a - 6", "DELETE b - 7"]);
        hub.take(&state, skiff_store::StateUpdate::Restored);
        assert_eq!(pods.next().await, None, "the client starts over");
    }
}
