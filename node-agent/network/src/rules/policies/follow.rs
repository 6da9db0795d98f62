//! Maintains [`Policies`] by watching NetworkPolicies. Pods and namespaces are watched only while a policy exists.
//! While the servers are unreachable, the last view stays in effect.

use std::sync::Arc;
use std::time::Duration;

use skiff_api::{Kind, protocol};
use skiff_client::{Client, ClientError, Event, Request};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::read::Line;
use super::{OwnPods, Policies};
use crate::follow;

/// Capacity of the queue of updates. When it is full, the watches wait.
const QUEUE: usize = 256;

/// Delay before reopening the pod stream.
const RETRY: Duration = Duration::from_secs(2);

enum Update {
    Policies(Event),
    Namespaces(Event),
    /// The initial list of all pods, from a newly opened stream.
    AllPods(Vec<Line>),
    Pod(Line),
}

/// Sends the current [`Policies`] to the `published` channel until the future is dropped. The agent supplies this
/// node's pods through the `own` channel.
pub async fn follow_policies(
    client: Client,
    mut own: watch::Receiver<OwnPods>,
    published: &watch::Sender<Arc<Policies>>,
) {
    let (sender, mut receiver) = mpsc::channel(QUEUE);
    let mut watches = JoinSet::new();
    let (kind, wrap) = (Kind::NetworkPolicy, Update::Policies);
    watches.spawn(watch_kind(client.clone(), kind, wrap, sender.clone()));
    let mut view = View::default();
    loop {
        tokio::select! {
            Some(update) = receiver.recv() => view.take(update),
            Ok(()) = own.changed() => {}
            else => return,
        }
        while let Ok(update) = receiver.try_recv() {
            view.take(update);
        }
        view.now.set_own(own.borrow_and_update().clone());
        view.update_watches(&client, &sender);
        if view.is_synced() {
            published.send_if_modified(|published| {
                let differs = **published != view.now;
                if differs {
                    *published = Arc::new(view.now.clone());
                }
                differs
            });
        }
    }
}

#[derive(Default)]
struct View {
    now: Policies,
    policies: bool,
    /// The pod and namespace watches. They run only while a policy exists.
    extra_watches: Option<JoinSet<()>>,
    namespaces: bool,
    pods: bool,
}

impl View {
    fn take(&mut self, update: Update) {
        match update {
            Update::Policies(event) => {
                self.policies |= matches!(event, Event::Restarted(_));
                self.now.apply_policies(event);
            }
            // Ignore queued updates from watches that have been stopped.
            Update::Namespaces(_) | Update::AllPods(_) | Update::Pod(_)
                if self.extra_watches.is_none() => {}
            Update::Namespaces(event) => {
                self.namespaces |= matches!(event, Event::Restarted(_));
                self.now.apply_namespaces(event);
            }
            Update::AllPods(lines) => {
                self.pods = true;
                self.now.replace_pods(lines);
            }
            Update::Pod(line) => self.now.apply_pod(line),
        }
    }

    /// Starts the pod and namespace watches when the first policy appears, and stops them when the last one is deleted.
    fn update_watches(&mut self, client: &Client, sender: &mpsc::Sender<Update>) {
        if self.now.is_empty() {
            (self.extra_watches, self.namespaces, self.pods) = (None, false, false);
            self.now.clear_pods_and_namespaces();
        } else if self.extra_watches.is_none() {
            let mut watches = JoinSet::new();
            let (kind, wrap) = (Kind::Namespace, Update::Namespaces);
            watches.spawn(watch_kind(client.clone(), kind, wrap, sender.clone()));
            watches.spawn(watch_pods(client.clone(), sender.clone()));
            self.extra_watches = Some(watches);
        }
    }

    /// Whether all inputs of the policy rules have been loaded.
    fn is_synced(&self) -> bool {
        self.policies && (self.now.is_empty() || (self.namespaces && self.pods))
    }
}

async fn watch_kind(
    client: Client,
    kind: Kind,
    wrap: fn(Event) -> Update,
    sender: mpsc::Sender<Update>,
) {
    follow::watch_kind(client, kind, wrap, sender, ClientError::is_unauthorized).await;
}

async fn watch_pods(client: Client, sender: mpsc::Sender<Update>) {
    let mut failing = false;
    while !sender.is_closed() {
        if let Err(error) = read_pods(&client, &sender, &mut failing).await
            && !std::mem::replace(&mut failing, true)
            && !error.is_unauthorized()
        {
            tracing::warn!(%error, "cannot watch pods for network policies; will retry");
        }
        sleep(RETRY).await;
    }
}

/// Opens the pod stream and forwards its updates until it ends.
async fn read_pods(
    client: &Client,
    sender: &mpsc::Sender<Update>,
    failing: &mut bool,
) -> Result<(), ClientError> {
    let mut lines = client.stream(Request::get(protocol::NETWORK_PODS)).await?.lines();
    let mut first = Some(Vec::new());
    while let Some(line) = lines.next().await? {
        let line: Line = match serde_json::from_slice(&line) {
            Ok(line) => line,
            Err(error) => {
                tracing::error!(%error, "cannot parse a pod update for network policies; ignoring the update");
                continue;
            }
        };
        let update = match (first.take(), line) {
            (Some(all), Line::Synced) => Update::AllPods(all),
            (Some(mut all), line) => {
                all.push(line);
                first = Some(all);
                continue;
            }
            (None, line) => Update::Pod(line),
        };
        *failing = false;
        if sender.send(update).await.is_err() {
            break;
        }
    }
    Ok(())
}
