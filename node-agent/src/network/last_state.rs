//! Saves the latest state of the gateway and the DNS server in the data directory. An agent that starts while the
//! cluster has no leader serves this state until an API server responds. The saved state is never used for anything
//! else.

mod file;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skiff_client::Client;
use skiff_gateway::{Objects, Pair};
use skiff_network::Catalog;
use skiff_network::catalog::Snapshot;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::file::StateFile;
use crate::network::{Settings, settings};

/// The directory of the files, in the agent's data directory.
const DIRECTORY: &str = "last-state";

/// How long a starting agent waits for the servers before it reads the saved state. The saved state may be weeks old,
/// so a normal start does not use it.
pub(crate) const SERVERS_WAIT: Duration = Duration::from_secs(1);

/// Minimum and maximum interval between two writes of a state file.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// Target average write rate of a state file that changes constantly. It sets the interval between writes, within the
/// limits of `PAUSE`.
const BYTES_PER_SECOND: usize = 100_000;

/// The state files of an agent. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LastState {
    network: StateFile,
    gateway: StateFile,
    writers: TaskTracker,
    stop: CancellationToken,
}

#[derive(Serialize, Deserialize)]
struct SavedNetwork {
    settings: Settings,
    catalog: Snapshot,
}

/// A Secret's namespace and name, with the data extracted from it.
type Secret<T> = ((Arc<str>, Arc<str>), T);

#[derive(Serialize, Deserialize)]
struct SavedGateway {
    ingresses: Vec<Value>,
    classes: Vec<Value>,
    secrets: Vec<Secret<Pair>>,
    passwords: Vec<Secret<Result<Vec<u8>, Arc<str>>>>,
}

impl SavedGateway {
    fn of(objects: &Objects) -> Self {
        Self {
            ingresses: objects.ingresses.iter().map(|ingress| json!(ingress)).collect(),
            classes: objects.classes.iter().map(|class| json!(class)).collect(),
            secrets: objects.secrets.clone().into_iter().collect(),
            passwords: objects.passwords.clone().into_iter().collect(),
        }
    }

    fn objects(self) -> Objects {
        Objects {
            ingresses: self.ingresses.iter().flat_map(skiff_api::typed).collect(),
            classes: self.classes.iter().flat_map(skiff_api::typed).collect(),
            secrets: self.secrets.into_iter().collect(),
            passwords: self.passwords.into_iter().collect(),
            synced: true,
        }
    }
}

impl LastState {
    /// Creates the handle for an agent of `cluster`.
    pub(crate) fn new(data_dir: &Path, cluster: &str) -> Self {
        let file = |name| StateFile {
            path: data_dir.join(DIRECTORY).join(name),
            cluster: cluster.to_owned(),
        };
        Self {
            network: file("network.json"),
            gateway: file("gateway.json"),
            writers: TaskTracker::new(),
            stop: CancellationToken::new(),
        }
    }

    /// The saved network settings, services, endpoints and nodes.
    pub(crate) async fn network(&self) -> Option<(Settings, Catalog)> {
        let saved: SavedNetwork = self.network.load().await?;
        Some((saved.settings, saved.catalog.into()))
    }

    /// The saved network settings. Logs nothing, because nothing is served from them.
    pub(crate) async fn settings(&self) -> Option<Settings> {
        let file = self.network.clone();
        let read = tokio::task::spawn_blocking(move || file.read::<SavedNetwork>());
        Some(read.await.ok()?.ok()?.settings)
    }

    /// The saved Ingresses, classes and Secrets.
    pub(crate) async fn gateway(&self) -> Option<Objects> {
        self.gateway.load().await.map(SavedGateway::objects)
    }

    /// Saves the catalog whenever it changes.
    pub(crate) fn save_network(&self, client: Client, catalog: watch::Receiver<Arc<Catalog>>) {
        let (file, stop) = (self.network.clone(), self.stop.clone());
        self.writers.spawn(async move {
            let read = Box::pin(settings::read(&client));
            let Some(settings) = stop.run_until_cancelled(read).await else {
                return;
            };
            let saved = |catalog: &Catalog| {
                catalog
                    .synced
                    .then(|| SavedNetwork { settings: settings.clone(), catalog: catalog.into() })
            };
            save_changes(&file, catalog, saved, &stop).await;
        });
    }

    /// Saves the gateway's objects whenever they change.
    pub(crate) fn save_gateway(&self, objects: watch::Receiver<Arc<Objects>>) {
        let (file, stop) = (self.gateway.clone(), self.stop.clone());
        self.writers.spawn(async move {
            let saved = |objects: &Objects| objects.synced.then(|| SavedGateway::of(objects));
            save_changes(&file, objects, saved, &stop).await;
        });
    }

    /// Deletes the gateway's file, which contains TLS keys.
    pub(crate) fn delete_gateway_file(&self) {
        self.gateway.remove();
    }

    /// Writes any pending changes and stops saving.
    pub(crate) async fn finish(&self) {
        self.stop.cancel();
        self.writers.close();
        self.writers.wait().await;
    }
}

/// Saves the latest value whenever it changes, with a pause between writes, and a final time at `stop`.
async fn save_changes<T: PartialEq, S: Serialize + Send + 'static>(
    file: &StateFile,
    mut values: watch::Receiver<Arc<T>>,
    saved: impl Fn(&T) -> Option<S>,
    stop: &CancellationToken,
) {
    let (mut written, mut is_failing, mut is_last) = (None, false, false);
    loop {
        let value = Arc::clone(&values.borrow_and_update());
        // Skip equal values: every node status update republishes an unchanged catalog.
        if written.as_ref() != Some(&value)
            && let Some(saved) = saved(&value)
        {
            let stored = file.store(saved).await;
            match &stored {
                Ok(_) => written = Some(value),
                Err(_) if is_failing => {}
                Err(error) => {
                    let path = file.path.display();
                    tracing::warn!(%path, %error, "cannot save the last state (the fallback data of the gateway and DNS); will retry");
                }
            }
            is_failing = stored.is_err();
            let pause = stored.map_or(PAUSE.1, pause);
            stop.run_until_cancelled(sleep(pause)).await;
        } else {
            // There is nothing left to retry. Without a wait, this loop would block its thread.
            is_failing = false;
        }
        if is_last {
            return;
        }
        if !is_failing && matches!(stop.run_until_cancelled(values.changed()).await, Some(Err(_))) {
            return;
        }
        is_last = stop.is_cancelled();
    }
}

/// The pause that follows a write of `bytes` bytes.
fn pause(bytes: usize) -> Duration {
    let seconds = u64::try_from(bytes / BYTES_PER_SECOND).unwrap_or(u64::MAX);
    Duration::from_secs(seconds).clamp(PAUSE.0, PAUSE.1)
}
