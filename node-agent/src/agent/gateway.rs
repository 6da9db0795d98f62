//! The node's gateway, if it runs one: on threads of its own, with the agent's identity.

use std::sync::Arc;

use skiff_api::Revision;
use skiff_client::Client;
use skiff_gateway::{Gateway, Objects};
use skiff_network::Catalog;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::AgentError;
use super::tasks::Agent;
use crate::chain::Chain;
use crate::config::AgentConfig;
use crate::last_state::{LastState, SERVERS_WAIT};

/// A gateway that runs.
pub(super) struct Running {
    /// The revision whose endpoints it uses.
    pub(super) applied: watch::Receiver<Revision>,
    task: JoinHandle<()>,
    stop: CancellationToken,
}

/// Opens the doors of the gateway that is wanted.
pub(super) async fn open(config: &AgentConfig) -> Result<Option<Gateway>, AgentError> {
    let Some(wanted) = &config.gateway else {
        return Ok(None);
    };
    let opened = Gateway::open(wanted.clone()).await;
    Ok(Some(opened.map_err(AgentError::Gateway)?))
}

/// Waits for something that the gateway cannot start without. Its clients get 503 meanwhile.
pub(super) async fn rejecting<T>(gateway: Option<&Gateway>, wait: impl Future<Output = T>) -> T {
    let Some(gateway) = gateway else {
        return wait.await;
    };
    tokio::select! {
        done = wait => done,
        never = gateway.reject() => match never {},
    }
}

/// Lets requests in once the routes are known, from the servers or from the last state.
pub(super) fn start(
    gateway: Option<Gateway>,
    client: &Client,
    live: &watch::Receiver<Arc<Catalog>>,
    last: &LastState,
) -> Option<Running> {
    let Some(gateway) = gateway else {
        last.forget_gateway();
        return None;
    };
    let (applying, applied) = watch::channel(Revision(0));
    let (objects, catalog) = (watch::Sender::default(), watch::Sender::default());
    last.keep_gateway(objects.subscribe());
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
            tracing::error!(error = %Chain(&error), "the gateway ended");
        }
    });
    Some(Running {
        applied,
        task,
        stop,
    })
}

/// Passes each catalog of the servers on. The gateway has a channel of its own: the rest of the agent must not
/// take a saved catalog for the current one.
async fn forward(mut live: watch::Receiver<Arc<Catalog>>, shown: &watch::Sender<Arc<Catalog>>) {
    loop {
        let catalog = Arc::clone(&live.borrow_and_update());
        if catalog.synced {
            shown.send_replace(catalog);
        }
        if live.changed().await.is_err() {
            return;
        }
    }
}

/// Fills in from the last state what the servers have not sent in time.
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

/// Publishes the saved value unless the servers' value is there first.
async fn fill<T>(
    shown: &watch::Sender<Arc<T>>,
    is_synced: fn(&T) -> bool,
    saved: impl Future<Output = Option<T>>,
) {
    if is_synced(&shown.borrow()) {
        return;
    }
    if let Some(saved) = saved.await {
        shown.send_if_modified(|shown| {
            let is_missing = !is_synced(shown);
            if is_missing {
                *shown = Arc::new(saved);
            }
            is_missing
        });
    }
}

impl Agent {
    /// What both the packet rules and the gateway have in effect.
    pub(super) fn both(
        &mut self,
        rules: watch::Receiver<Revision>,
        gateway: watch::Receiver<Revision>,
    ) -> watch::Receiver<Revision> {
        let (tell, both) = watch::channel(Revision(0));
        self.tasks.spawn(tell_least(rules, gateway, tell));
        both
    }
}

/// Tells what both have in effect for as long as it is polled. A gateway that has ended sends
/// nobody anywhere: the rules alone count from then on, or all pods of the cluster that stop would
/// wait for this node.
async fn tell_least(
    mut rules: watch::Receiver<Revision>,
    gateway: watch::Receiver<Revision>,
    tell: watch::Sender<Revision>,
) {
    let mut gateway = Some(gateway);
    loop {
        let of_rules = *rules.borrow_and_update();
        let of_gateway = gateway.as_mut().map(|gateway| *gateway.borrow_and_update());
        let least = of_gateway.map_or(of_rules, |revision| of_rules.min(revision));
        tell.send_if_modified(|told| std::mem::replace(told, least) != least);
        let gateway_changed = async {
            match &mut gateway {
                Some(gateway) => gateway.changed().await.is_ok(),
                None => std::future::pending().await,
            }
        };
        let is_there = tokio::select! {
            changed = rules.changed() => {
                if changed.is_err() {
                    // The agent is ending.
                    std::future::pending::<()>().await;
                }
                true
            }
            is_there = gateway_changed => is_there,
        };
        if !is_there {
            gateway = None;
        }
    }
}

impl Running {
    /// Ends it; requests under way get their time.
    pub(super) async fn stop(self) {
        self.stop.cancel();
        if let Err(error) = self.task.await {
            tracing::error!(%error, "the gateway failed");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SOON: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn what_is_in_effect_is_the_lesser_of_both_until_the_gateway_is_gone() {
        let (rules, of_rules) = watch::channel(Revision(0));
        let (gateway, of_gateway) = watch::channel(Revision(0));
        let (tell, mut told) = watch::channel(Revision(0));
        let task = tokio::spawn(tell_least(of_rules, of_gateway, tell));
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
