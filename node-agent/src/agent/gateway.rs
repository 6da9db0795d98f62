//! Runs the node's gateway, if one is configured. It has its own threads and uses the agent's identity.

use std::sync::Arc;

use skiff_api::Revision;
use skiff_client::Client;
use skiff_gateway::{Applied, Gateway, Objects, PodUids};
use skiff_network::Catalog;
use skiff_util::Chain;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::AgentError;
use super::tasks::Agent;
use crate::config::AgentConfig;
use crate::network::last_state::{LastState, SERVERS_WAIT};

/// Handle to the running gateway.
pub(super) struct GatewayHandle {
    /// The revision of the endpoints that the gateway currently uses.
    pub(super) applied: watch::Receiver<Revision>,
    finishing: watch::Receiver<PodUids>,
    task: JoinHandle<()>,
    stop: CancellationToken,
}

/// Binds the gateway's ports, if a gateway is configured.
pub(super) async fn open(config: &AgentConfig) -> Result<Option<Gateway>, AgentError> {
    let Some(wanted) = &config.gateway else {
        return Ok(None);
    };
    let opened = Gateway::open(wanted.clone()).await;
    Ok(Some(opened.map_err(AgentError::Gateway)?))
}

/// Awaits `wait`, a startup step that must finish before the gateway can serve. Meanwhile the gateway responds to every
/// request with 503.
pub(super) async fn rejecting<T>(gateway: Option<&Gateway>, wait: impl Future<Output = T>) -> T {
    let Some(gateway) = gateway else {
        return wait.await;
    };
    tokio::select! {
        done = wait => done,
        never = gateway.reject() => match never {},
    }
}

/// Starts the gateway. It serves requests once it has routes, either from the servers or from the saved state.
pub(super) fn start(
    gateway: Option<Gateway>,
    client: &Client,
    live: &watch::Receiver<Arc<Catalog>>,
    last: &LastState,
) -> Option<GatewayHandle> {
    let Some(gateway) = gateway else {
        last.delete_gateway_file();
        return None;
    };
    let (revision, applied) = watch::channel(Revision(0));
    let applying = Applied { revision, finishing: watch::Sender::default() };
    let finishing = applying.finishing.subscribe();
    let (objects, catalog) = (watch::Sender::default(), watch::Sender::default());
    last.save_gateway(objects.subscribe());
    let stop = CancellationToken::new();
    let (client, live, last) = (client.clone(), live.clone(), last.clone());
    let served = catalog.subscribe();
    let run = gateway.run(client, objects.clone(), served, applying, stop.clone());
    let task = tokio::spawn(async move {
        let feed = async {
            tokio::join!(forward(live, &catalog), restore(&last, &objects, &catalog));
            std::future::pending().await
        };
        let ended = tokio::select! {
            ended = run => ended,
            never = feed => never,
        };
        if let Err(error) = ended {
            tracing::error!(error = %Chain(&error), "the gateway exited with an error");
        }
    });
    Some(GatewayHandle { applied, finishing, task, stop })
}

/// The pods that are finishing the requests of the node's gateway, if it has one.
pub(super) fn finishing(gateway: Option<&GatewayHandle>) -> watch::Receiver<PodUids> {
    gateway
        .map_or_else(|| watch::Sender::default().subscribe(), |gateway| gateway.finishing.clone())
}

/// Forwards each synced catalog (nodes, services and endpoints) from the servers to the gateway. The gateway has its
/// own channel because it may also get a catalog saved on disk, which the rest of the agent must not mistake for the
/// current one.
async fn forward(mut live: watch::Receiver<Arc<Catalog>>, published: &watch::Sender<Arc<Catalog>>) {
    loop {
        let catalog = Arc::clone(&live.borrow_and_update());
        if catalog.synced {
            published.send_replace(catalog);
        }
        if live.changed().await.is_err() {
            return;
        }
    }
}

/// Falls back to the saved state for any data that the servers have not sent within `SERVERS_WAIT`.
async fn restore(
    last: &LastState,
    objects: &watch::Sender<Arc<Objects>>,
    catalog: &watch::Sender<Arc<Catalog>>,
) {
    tokio::time::sleep(SERVERS_WAIT).await;
    fill(objects, |objects| objects.synced, last.gateway()).await;
    let saved = async { last.network().await.map(|(_, catalog)| catalog) };
    fill(catalog, |catalog| catalog.synced, saved).await;
}

/// Publishes the saved value, unless the value from the servers has already arrived.
async fn fill<T>(
    published: &watch::Sender<Arc<T>>,
    is_synced: fn(&T) -> bool,
    saved: impl Future<Output = Option<T>>,
) {
    if is_synced(&published.borrow()) {
        return;
    }
    if let Some(saved) = saved.await {
        published.send_if_modified(|published| {
            let is_missing = !is_synced(published);
            if is_missing {
                *published = Arc::new(saved);
            }
            is_missing
        });
    }
}

impl Agent {
    /// Returns a channel with the newest endpoints revision that both the nftables rules and the gateway have applied.
    pub(super) fn min_applied_revision(
        &mut self,
        rules: watch::Receiver<Revision>,
        gateway: watch::Receiver<Revision>,
    ) -> watch::Receiver<Revision> {
        let (sender, both) = watch::channel(Revision(0));
        self.tasks.spawn(publish_min_revision(rules, gateway, sender));
        both
    }
}

/// Continuously publishes the endpoints revision that both the nftables rules and the gateway have applied. If the
/// gateway exits, its revision is ignored from then on, or every terminating pod in the cluster would wait for this
/// node to catch up.
async fn publish_min_revision(
    mut rules: watch::Receiver<Revision>,
    mut gateway: watch::Receiver<Revision>,
    sender: watch::Sender<Revision>,
) {
    let mut has_gateway = true;
    loop {
        let mut least = *rules.borrow_and_update();
        if has_gateway {
            least = least.min(*gateway.borrow_and_update());
        }
        sender.send_if_modified(|published| std::mem::replace(published, least) != least);
        tokio::select! {
            changed = rules.changed() => if changed.is_err() {
                // The agent is shutting down.
                std::future::pending::<()>().await;
            },
            changed = gateway.changed(), if has_gateway => has_gateway = changed.is_ok(),
        }
    }
}

impl GatewayHandle {
    /// Stops the gateway, giving in-flight requests time to finish.
    pub(super) async fn stop(self) {
        self.stop.cancel();
        if let Err(error) = self.task.await {
            tracing::error!(%error, "the gateway task failed");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SOON: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn the_applied_revision_is_the_minimum_of_rules_and_gateway_until_the_gateway_stops() {
        let (rules, of_rules) = watch::channel(Revision(0));
        let (gateway, of_gateway) = watch::channel(Revision(0));
        let (sender, mut told) = watch::channel(Revision(0));
        let task = tokio::spawn(publish_min_revision(of_rules, of_gateway, sender));
        let mut gateway = Some(gateway);
        let cases = [
            ("both have the same", 3, Some(3), 3),
            ("the gateway is behind", 9, Some(5), 5),
            ("the rules are behind", 9, Some(12), 9),
            ("the gateway is behind again", 20, Some(12), 12),
            ("the gateway has ended", 20, None, 20),
            ("the rules go on without it", 21, None, 21),
        ];
        for (name, of_rules, of_gateway, expected) in cases {
            rules.send_replace(Revision(of_rules));
            match (of_gateway, &gateway) {
                (Some(revision), Some(gateway)) => {
                    gateway.send_replace(Revision(revision));
                }
                (_, _) => gateway = None,
            }
            let waited = told.wait_for(|told| *told == Revision(expected));
            let waited = tokio::time::timeout(SOON, waited).await;
            assert!(waited.is_ok_and(|told| told.is_ok()), "{name}");
        }
        task.abort();
    }
}
