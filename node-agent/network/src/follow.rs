//! Maintains a [`Catalog`] by watching Services, EndpointSlices and Nodes. While the servers are unreachable, readers
//! keep using the last catalog.

use std::sync::Arc;

use skiff_api::Kind;
use skiff_client::{Client, ClientError, Event, ListOptions, Watcher};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::catalog::Catalog;

/// The kinds in a catalog.
const KINDS: [Kind; 3] = [Kind::Service, Kind::EndpointSlice, Kind::Node];

/// Capacity of the queue of watch events. When it is full, the watches wait.
const QUEUE: usize = 256;

/// Publishes the catalog in `published` until the future is dropped. Nothing is published until all kinds have been listed.
/// Events that arrive together are published as one update. [`Catalog::cut_off`] is left to its own writer.
pub async fn follow(client: Client, published: watch::Sender<Arc<Catalog>>) {
    let mut watches = Watches::start(&client, &KINDS, ClientError::is_unauthorized);
    let mut catalog = Catalog::default();
    while watches.next_batch(|kind, event| catalog.apply(kind, event)).await {
        if watches.is_synced() {
            catalog.synced = true;
            published.send_modify(|current| {
                catalog.cut_off.clone_from(&current.cut_off);
                *current = Arc::new(catalog.clone());
            });
        }
    }
}

/// Selects the watch errors that are logged only at debug level.
type IsQuiet = fn(&ClientError) -> bool;

/// Watches of several kinds that share one event queue. Dropping this stops the watches.
#[derive(Debug)]
pub struct Watches {
    events: mpsc::Receiver<(Kind, Event)>,
    unlisted: Vec<Kind>,
    _tasks: JoinSet<()>,
}

impl Watches {
    /// Starts watching `kinds` in all namespaces. Errors for which `is_quiet` returns true cause no warning.
    pub fn start(client: &Client, kinds: &[Kind], is_quiet: IsQuiet) -> Self {
        let (sender, events) = mpsc::channel(QUEUE);
        let watch = |&kind: &Kind| {
            let wrap = move |event| (kind, event);
            watch_kind(client.clone(), kind, wrap, sender.clone(), is_quiet)
        };
        Self { events, unlisted: kinds.to_vec(), _tasks: kinds.iter().map(watch).collect() }
    }

    /// Waits for an event, then passes all queued events to `apply`. Returns `false` if all watches have ended.
    /// Cancel-safe.
    pub async fn next_batch(&mut self, mut apply: impl FnMut(Kind, Event)) -> bool {
        let first = self.events.recv().await;
        let is_open = first.is_some();
        let queued = std::iter::from_fn(|| self.events.try_recv().ok());
        for (kind, event) in first.into_iter().chain(queued) {
            if matches!(event, Event::Restarted(_)) {
                self.unlisted.retain(|other| *other != kind);
            }
            apply(kind, event);
        }
        is_open
    }

    /// Whether the initial list of every kind has been received.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        self.unlisted.is_empty()
    }
}

/// Sends the watch events of one kind until the receiver is dropped.
pub(crate) async fn watch_kind<T>(
    client: Client,
    kind: Kind,
    wrap: impl Fn(Event) -> T,
    sender: mpsc::Sender<T>,
    is_quiet: IsQuiet,
) {
    let view = (kind == Kind::Node).then_some(skiff_api::routing::VIEW);
    let mut watcher = Watcher::new(client, kind, None, ListOptions::default()).view(view);
    let mut failing = false;
    loop {
        match watcher.next().await {
            Ok(event) => {
                failing = false;
                if sender.send(wrap(event)).await.is_err() {
                    return;
                }
            }
            Err(error) if failing || is_quiet(&error) => {
                tracing::debug!(%kind, %error, "still cannot watch the API server for changes")
            }
            Err(error) => {
                failing = true;
                tracing::warn!(%kind, %error, "cannot watch the API server for changes; will retry");
            }
        }
    }
}
