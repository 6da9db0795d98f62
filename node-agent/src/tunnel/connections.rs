//! Keeps one reverse connection to every server, opening and closing them as the server list changes. Each has its own
//! task, so an unresponsive server does not block the others.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use skiff_client::Server;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use super::Tunnel;
use crate::servers::discovery::KnownServers;

impl Tunnel {
    /// Maintains the connections until dropped. Returns if a connection's task exits unexpectedly.
    pub async fn maintain_all(self: Arc<Self>, mut known: watch::Receiver<Arc<KnownServers>>) {
        let mut connected = self.connected.subscribe();
        let mut tasks = JoinSet::new();
        let mut kept: BTreeMap<Server, AbortHandle> = BTreeMap::new();
        loop {
            let wanted = {
                let connected = connected.borrow_and_update();
                known.borrow_and_update().wanted(&connected)
            };
            kept.retain(|server, task| {
                let stays = wanted.contains(server);
                if !stays {
                    tracing::info!(%server, "closing the connection to a server that is no longer needed");
                    task.abort();
                }
                stays
            });
            for server in wanted {
                kept.entry(server.clone())
                    .or_insert_with(|| tasks.spawn(Arc::clone(&self).maintain(server)));
            }
            tokio::select! {
                changed = known.changed() => if changed.is_err() { return },
                changed = connected.changed() => if changed.is_err() { return },
                Some(ended) = tasks.join_next() => match ended {
                    Err(error) if error.is_cancelled() => {}
                    Err(error) => {
                        tracing::error!(%error, "a server connection task failed");
                        return;
                    }
                    Ok(()) => return,
                },
            }
        }
    }
}
