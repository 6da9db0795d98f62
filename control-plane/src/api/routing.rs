//! Lists and watches Nodes in the routing view. Every agent watches every Node, so the traffic grows with the square of
//! the cluster's size. One task therefore encodes the changes for all watchers, in batches that hold only the last
//! relevant change of each Node. Objects carry no revision: a bookmark ends each batch.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use skiff_api::{Kind, Object, Revision, routing};
use skiff_engine::{Change, State};
use skiff_store::watch::{Interest, Watch, WatchHub};
use tokio::sync::broadcast::{self, Receiver, Sender};

use super::options::{Start, WatchOptions};
use super::{Call, Verb, watching};
use crate::http::response::{self, Refused, bad_request, unavailable};
use crate::util::lock;

/// The pause between batches for each watcher: three seconds with 5,000 agents, and unnoticeable with ten.
const PAUSE_PER_WATCHER: Duration = Duration::from_micros(600);
/// The watch of a client that is this many batches behind ends. The client then resumes from its last bookmark.
const BATCHES_MAX: usize = 64;
const NODES: Interest = Interest::Kind(Kind::Node);

/// Whether a list or watch asks for this view. Selectors are not supported, so they get whole Nodes.
pub(super) fn is_requested(call: &Call) -> bool {
    call.target.kind() == Kind::Node
        && call.target.name.is_none()
        && call.query.get("view") == Some(routing::VIEW)
        && ["labelSelector", "fieldSelector"].iter().all(|name| call.query.get(name).is_none())
}

/// Handles a list or a watch.
///
/// # Errors
/// As for other lists and watches, and 400 for a watch without a revision and a timeout.
pub(super) async fn handle(call: &Call) -> Result<Response, Refused> {
    if call.verb == Verb::Watch {
        return watch(call).await;
    }
    let state = call.api.read().await?;
    let list = call.api.routing.list(&state, Instant::now());
    Ok(response::with_body(StatusCode::OK, response::JSON, list.into()))
}

async fn watch(call: &Call) -> Result<Response, Refused> {
    let (api, options) = (&call.api, WatchOptions::parse(&call.query)?);
    let (Start::Behind(from), Some(timeout)) = (options.start, options.timeout) else {
        return Err(bad_request(
            "a watch of the routing view needs resourceVersion and timeoutSeconds",
        ));
    };
    let mut cut_off = api.store.cut_off();
    if *cut_off.borrow() {
        return Err(super::Api::cut_off());
    }
    if let Some(refusal) = watching::refuse_unknown(call, from).await? {
        return Ok(refusal);
    }
    // Subscribe first, so that no change falls between the history and the feed.
    let batches = api.routing.subscribe(&api.hub)?;
    let missed = match api.hub.follow(NODES, from) {
        Ok(mut watch) => Batch::of(from, std::iter::from_fn(|| watch.try_next())),
        Err(expired) => return Ok(watching::refused(&expired.to_string())),
    };
    let sent = missed.revision;
    let later = stream::unfold(batches, move |mut batches| async move {
        Some((batches.recv().await.ok()?.after(sent), batches))
    });
    let end = async move {
        drop(tokio::time::timeout(timeout, watching::wait_until_set(&mut cut_off)).await)
    };
    let chunks = stream::iter([missed.lines]).chain(later.take_until(end));
    let body = Body::from_stream(chunks.map(Ok::<_, Infallible>));
    Ok(response::with_body(StatusCode::OK, response::JSON, body))
}

fn view(node: &Object) -> Arc<String> {
    let Ok(view) = node.cached(|| Ok::<_, Infallible>(routing::view(&node.to_value()).to_string()));
    view
}

/// What all agents share: the latest list, and the batches.
#[derive(Clone, Default)]
pub(super) struct Feed {
    /// The list, and until when it is reused.
    list: Arc<Mutex<Option<(Bytes, Instant)>>>,
    /// The channel of the task that encodes batches, while that task runs.
    batches: Arc<Mutex<Option<Sender<Arc<Batch>>>>>,
}

impl Feed {
    /// The list may be as far behind `state` as a watch is. The watch that follows it starts with what it lacks.
    fn list(&self, state: &State, now: Instant) -> Bytes {
        let mut known = lock(&self.list);
        if let Some((list, _)) = known.as_ref().filter(|(_, until)| now < *until) {
            return list.clone();
        }
        let views: Vec<_> = state.list(Kind::Node, None).map(view).collect();
        let items = views.iter().map(|view| view.as_str()).collect::<Vec<_>>().join(",");
        let revision = state.revision();
        let list =
            format!(r#"{{"metadata":{{"resourceVersion":"{revision}"}},"items":[{items}]}}"#);
        let until = now + PAUSE_PER_WATCHER.mul_f64(views.len() as f64);
        known.insert((list.into(), until)).0.clone()
    }

    fn subscribe(&self, hub: &WatchHub) -> Result<Receiver<Arc<Batch>>, Refused> {
        let mut running = lock(&self.batches);
        if let Some(sender) = &*running {
            return Ok(sender.subscribe());
        }
        let watch = hub.follow(NODES, hub.latest()).map_err(unavailable)?;
        let (sender, receiver) = broadcast::channel(BATCHES_MAX);
        *running = Some(sender.clone());
        tokio::spawn(self.clone().run(watch, sender));
        Ok(receiver)
    }

    /// Runs until the watch loses a change or nobody listens. That ends all subscriptions.
    async fn run(self, mut watch: Watch, sender: Sender<Arc<Batch>>) {
        while let Some(first) = watch.next().await {
            let changes = std::iter::once(first).chain(std::iter::from_fn(|| watch.try_next()));
            let Ok(watchers) = sender.send(Arc::new(Batch::of(Revision(0), changes))) else {
                break;
            };
            tokio::time::sleep(PAUSE_PER_WATCHER.mul_f64(watchers as f64)).await;
        }
        *lock(&self.batches) = None;
    }
}

/// Watch events in the order of their revisions, and a bookmark.
struct Batch {
    lines: Bytes,
    /// The revision and the offset of each line.
    starts: Vec<(Revision, usize)>,
    /// The revision of the bookmark.
    revision: Revision,
}

impl Batch {
    fn of(mut revision: Revision, changes: impl Iterator<Item = Change>) -> Self {
        let mut last = BTreeMap::new();
        for change in changes {
            revision = change.revision;
            if change.was.as_ref().map(view) != change.now.as_ref().map(view) {
                last.insert(Arc::clone(&change.key().name), change);
            }
        }
        let mut changes: Vec<_> = last.into_values().collect();
        changes.sort_by_key(|change| change.revision);
        let (mut lines, mut starts) = (String::new(), Vec::new());
        let mut add = |revision: Revision, event: &str, object: &str| {
            starts.push((revision, lines.len()));
            lines.extend([r#"{"type":""#, event, r#"","object":"#, object, "}\n"]);
        };
        for change in changes {
            let event = if change.now.is_some() { "MODIFIED" } else { "DELETED" };
            add(change.revision, event, &view(change.object()));
        }
        add(revision, "BOOKMARK", &format!(r#"{{"metadata":{{"resourceVersion":"{revision}"}}}}"#));
        Self { lines: lines.into(), starts, revision }
    }

    /// The lines that are newer than `sent`.
    fn after(&self, sent: Revision) -> Bytes {
        let first = self.starts.iter().find(|(revision, _)| *revision > sent);
        first.map(|(_, offset)| self.lines.slice(offset..)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_list_is_reused_for_a_time_that_grows_with_the_cluster() {
        let state = |nodes: u64| {
            let node = |number| json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": format!("n{number}")}});
            let all = (0..nodes).map(|number| Object::from_value(node(number)).unwrap());
            State::restore(Revision(nodes), all)
        };
        for (nodes, millis, listed) in [(0, 0, 1), (3, 2, 4), (1000, 500, 1000), (1000, 700, 1001)]
        {
            let feed = Feed::default();
            let now = Instant::now();
            feed.list(&state(nodes), now);
            let list = feed.list(&state(nodes + 1), now + Duration::from_millis(millis));
            let list: Value = serde_json::from_slice(&list).unwrap();
            assert_eq!(list["items"].as_array().unwrap().len(), listed);
            assert_eq!(list["metadata"]["resourceVersion"], listed.to_string());
        }
    }
}
