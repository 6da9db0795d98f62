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

/// Publishes the catalog in `shown` until the future is dropped. Nothing is published until all kinds have been listed.
/// Events that arrive together are published as one update.
pub async fn follow(client: Client, shown: watch::Sender<Arc<Catalog>>) {
    let (tell, mut told) = mpsc::channel(QUEUE);
    let mut watches = JoinSet::new();
    for kind in KINDS {
        watches.spawn(watch_kind(client.clone(), kind, tell.clone()));
    }
    let mut catalog = Catalog::default();
    let mut missing: Vec<Kind> = KINDS.to_vec();
    while let Some((kind, event)) = told.recv().await {
        take(&mut catalog, &mut missing, kind, event);
        while let Ok((kind, event)) = told.try_recv() {
            take(&mut catalog, &mut missing, kind, event);
        }
        if missing.is_empty() {
            catalog.synced = true;
            shown.send_replace(Arc::new(catalog.clone()));
        }
    }
}

fn take(catalog: &mut Catalog, missing: &mut Vec<Kind>, kind: Kind, event: Event) {
    if matches!(event, Event::Restarted(_)) {
        missing.retain(|one| *one != kind);
    }
    catalog.apply(kind, event);
}

async fn watch_kind(client: Client, kind: Kind, tell: mpsc::Sender<(Kind, Event)>) {
    let mut watcher = Watcher::new(client, kind, None, ListOptions::default());
    let mut failing = false;
    loop {
        match watcher.next().await {
            Ok(event) => {
                failing = false;
                if tell.send((kind, event)).await.is_err() {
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
