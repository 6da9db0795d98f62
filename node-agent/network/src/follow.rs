//! Maintains a [`Catalog`] by watching Services, EndpointSlices and Nodes. While the servers are unreachable, readers
//! keep using the last catalog.

use std::sync::Arc;

use skiff_api::Kind;
use skiff_client::{Client, Event, ListOptions, Watcher};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::catalog::Catalog;

/// The kinds in a catalog.
const KINDS: [Kind; 3] = [Kind::Service, Kind::EndpointSlice, Kind::Node];

/// Capacity of the queue of watch events. When it is full, the watches wait.
const QUEUE: usize = 256;

/// Publishes the catalog in `published` until the future is dropped. Nothing is published until all kinds have been listed.
/// Events that arrive together are published as one update.
pub async fn follow(client: Client, published: watch::Sender<Arc<Catalog>>) {
    let (sender, mut receiver) = mpsc::channel(QUEUE);
    let mut watches = JoinSet::new();
    for kind in KINDS {
        watches.spawn(watch_kind(client.clone(), kind, sender.clone()));
    }
    let mut catalog = Catalog::default();
    let mut missing: Vec<Kind> = KINDS.to_vec();
    while let Some((kind, event)) = receiver.recv().await {
        apply_event(&mut catalog, &mut missing, kind, event);
        while let Ok((kind, event)) = receiver.try_recv() {
            apply_event(&mut catalog, &mut missing, kind, event);
        }
        if missing.is_empty() {
            catalog.synced = true;
            published.send_replace(Arc::new(catalog.clone()));
        }
    }
}

fn apply_event(catalog: &mut Catalog, missing: &mut Vec<Kind>, kind: Kind, event: Event) {
    if matches!(event, Event::Restarted(_)) {
        missing.retain(|one| *one != kind);
    }
    catalog.apply(kind, event);
}

async fn watch_kind(client: Client, kind: Kind, sender: mpsc::Sender<(Kind, Event)>) {
    let mut watcher = Watcher::new(client, kind, None, ListOptions::default());
    let mut failing = false;
    loop {
        match watcher.next().await {
            Ok(event) => {
                failing = false;
                if sender.send((kind, event)).await.is_err() {
                    return;
                }
            }
            Err(error) if failing || error.is_unauthorized() => {
                tracing::debug!(%kind, %error, "watch is still failing")
            }
            Err(error) => {
                failing = true;
                tracing::warn!(%kind, %error, "watch failed; will retry");
            }
        }
    }
}
