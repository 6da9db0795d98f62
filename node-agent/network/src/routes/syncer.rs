//! Keeps the kernel's routes in sync with the desired ones. Runs when nodes change, and on netlink notifications,
//! because the kernel removes the routes of a link that goes down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use skiff_util::Chain;
use tokio::sync::watch;

use super::desired::{DesiredRoutes, LocalNode, desired, tunnel_owner};
use super::diff::{Change, diff};
use super::{Claim, Kernel, KernelError, Overlay, PeerRoutes, Route};
use crate::catalog::{Catalog, Cidr, Node};
use crate::routes::wireguard::{Devices, PrivateKey};

/// Interval of the periodic resync. Limits the delay after a lost wake-up.
const RESYNC: Duration = Duration::from_secs(30);

/// Delay before retrying after a kernel error.
const RETRY: Duration = Duration::from_secs(1);

/// Minimum time between passes. Batches the link notifications that arrive while many pods start.
const PASS_GAP: Duration = Duration::from_millis(100);

/// The status of the routes, for reporting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteStatus {
    /// Whether the routes have been fully applied at least once.
    pub done: bool,
    /// The error of the last pass, if it failed.
    pub error: Option<String>,
    /// Why the WireGuard device does not work, if the node uses one.
    pub wireguard: Option<String>,
    /// Nodes whose pods cannot be reached from this node, each with the reason.
    pub unreachable: BTreeMap<Arc<str>, String>,
    /// The routes to the other nodes. `None` before the first pass.
    pub peers: Option<Arc<PeerRoutes>>,
}

/// Keeps the routes of one machine in sync.
#[derive(Clone, Debug)]
pub struct RouteSyncer {
    /// This node.
    pub me: LocalNode,
    /// The node's private key, if it uses WireGuard.
    pub key: Option<PrivateKey>,
}

#[derive(Debug, Default)]
struct PassResult {
    /// Nodes whose pods cannot be reached, each with the reason.
    unreachable: BTreeMap<Arc<str>, String>,
    peers: PeerRoutes,
    /// The changes that the kernel rejected. All others were applied.
    refused: Vec<KernelError>,
    /// Why the WireGuard device could not be set up.
    wireguard: Option<String>,
}

impl RouteSyncer {
    /// Runs until the catalog's sender is dropped. Leaves the routes in place, because the pods keep running.
    pub async fn run(
        self,
        mut catalog: watch::Receiver<Arc<Catalog>>,
        status: watch::Sender<RouteStatus>,
    ) {
        // Wait for the initial sync: an empty catalog would remove all routes.
        if catalog.wait_for(|catalog| catalog.synced).await.is_err() {
            return;
        }
        loop {
            let ended = self.connected(&mut catalog, &status).await;
            let Err(error) = ended else { return };
            publish_status(&status, Err(error));
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Syncs the routes until netlink cannot be opened or the catalog's sender is dropped.
    async fn connected(
        &self,
        catalog: &mut watch::Receiver<Arc<Catalog>>,
        status: &watch::Sender<RouteStatus>,
    ) -> Result<(), KernelError> {
        // Subscribe before reading the routes, so that no change is missed.
        let mut changes = Kernel::changes()?;
        let kernel = Kernel::open()?;
        loop {
            let current = Arc::clone(&catalog.borrow_and_update());
            let result = self.pass(&kernel, &current).await;
            let is_done = result
                .as_ref()
                .is_ok_and(|result| result.refused.is_empty() && result.wireguard.is_none());
            let wait = if is_done { RESYNC } else { RETRY };
            publish_status(status, result);
            tokio::time::sleep(PASS_GAP).await;
            tokio::select! {
                gone = nodes_changed(catalog, &current) => if gone.is_err() { return Ok(()) },
                Some(()) = changes.next() => {}
                () = tokio::time::sleep(wait) => {}
            }
            // Discard the queued notifications: the next pass covers them all.
            while let Some(Some(())) = futures_util::FutureExt::now_or_never(changes.next()) {}
        }
    }

    /// Applies the desired routes. On any error it tries once more, because another agent on this machine may have made
    /// the same change concurrently.
    async fn pass(&self, kernel: &Kernel, catalog: &Catalog) -> Result<PassResult, KernelError> {
        match self.attempt(kernel, catalog).await {
            Ok(result) if result.refused.is_empty() => Ok(result),
            Ok(_) | Err(_) => self.attempt(kernel, catalog).await,
        }
    }

    async fn attempt(&self, kernel: &Kernel, catalog: &Catalog) -> Result<PassResult, KernelError> {
        let LocalNode { overlay, pods, .. } = self.me;
        let links = kernel.links().await?;
        let mut desired = desired(catalog, &self.me, &links);
        let devices = Devices::list(kernel, overlay).await?;
        if let Some(owner) = tunnel_owner(catalog, &self.me, |name| devices.contains(name)) {
            return Ok(beside(owner, &desired));
        }
        let claim = Claim { overlay, pods };
        let observed = kernel.observe(&claim).await?;
        let mut refused = Vec::new();
        let uses_vxlan = desired.peers.values().any(|peer| peer.route == Route::Vxlan);
        for change in diff(&desired, &observed) {
            tracing::debug!(%change, "changing the routes to other nodes");
            // A rejected change does not stop the others.
            let Err(error) = kernel.change(&change, overlay).await else {
                continue;
            };
            // Direct routes work on a kernel without VXLAN.
            if change.needs_vxlan() && !uses_vxlan {
                tracing::debug!(%error, "cannot prepare the fallback to VXLAN");
                continue;
            }
            cancel_trial(&mut desired.peers, &change);
            refused.push(error);
        }
        let wireguard = match desired.wireguard.as_ref().zip(self.key.as_ref()) {
            Some((tunnel, key)) => Box::pin(devices.ensure(tunnel, key)).await,
            None => devices.remove(None).await,
        };
        Ok(PassResult {
            unreachable: desired.unreachable,
            peers: desired.peers,
            refused,
            wireguard: wireguard.err().map(|error| Chain(&error).to_string()),
        })
    }
}

/// Cancels the trial of a peer whose direct route the kernel has refused. Its ping would take VXLAN, and pass.
fn cancel_trial(peers: &mut PeerRoutes, refused: &Change) {
    if let Change::AddRoute(range, _) | Change::ReplaceRoute(range, _) = refused
        && !refused.needs_vxlan()
        && let Some(peer) = peers.values_mut().find(|peer| peer.range.covers(range))
    {
        peer.trial = None;
    }
}

/// The result for a node that changes nothing, because the machine's WireGuard device belongs to the node `owner`.
fn beside(owner: &str, desired: &DesiredRoutes) -> PassResult {
    let tunnel = desired.wireguard.as_ref();
    let is_alone = desired.routes.is_empty()
        && desired.unreachable.is_empty()
        && tunnel.is_none_or(|tunnel| tunnel.peers.is_empty());
    let why = format!(
        "node {owner} on this machine uses WireGuard, which supports only one node per machine; remove one of the \
         two with `skiff node remove`"
    );
    PassResult { wireguard: (!is_alone).then_some(why), ..PassResult::default() }
}

/// Removes a cluster's routes and devices. Call it only when no agent of the cluster is left on this machine.
///
/// # Errors
/// The [`KernelError`] of the first step that fails.
pub async fn remove(pods: Cidr, overlay: Overlay) -> Result<(), KernelError> {
    let kernel = Kernel::open()?;
    let claim = Claim { overlay, pods };
    let observed = kernel.observe(&claim).await?;
    for change in diff(&DesiredRoutes::default(), &observed) {
        kernel.change(&change, overlay).await?;
    }
    Ok(Devices::list(&kernel, overlay).await?.remove(None).await?)
}

/// Waits until the nodes differ from those in `current`. Ignores service changes, which are far more frequent.
async fn nodes_changed(
    catalog: &mut watch::Receiver<Arc<Catalog>>,
    current: &Catalog,
) -> Result<(), watch::error::RecvError> {
    let nodes = |catalog: &Catalog| -> Vec<Arc<Node>> { catalog.nodes().cloned().collect() };
    let before = nodes(current);
    catalog.wait_for(|catalog| nodes(catalog) != before).await.map(drop)
}

fn publish_status(status: &watch::Sender<RouteStatus>, result: Result<PassResult, KernelError>) {
    let latest = match result {
        Ok(result) => {
            let refused: Vec<String> = result.refused.iter().map(ToString::to_string).collect();
            let is_done = refused.is_empty();
            RouteStatus {
                done: is_done || status.borrow().done,
                error: (!is_done).then(|| refused.join("; ")),
                wireguard: result.wireguard,
                unreachable: result.unreachable,
                peers: Some(Arc::new(result.peers)),
            }
        }
        Err(error) => RouteStatus { error: Some(error.to_string()), ..status.borrow().clone() },
    };
    status.send_if_modified(|known| {
        let changed = *known != latest;
        if changed && known.error != latest.error {
            match &latest.error {
                Some(error) => {
                    tracing::warn!(error, "cannot apply the routes to other nodes; will retry")
                }
                None => tracing::info!("routes to other nodes are in sync again"),
            }
        }
        if known.wireguard != latest.wireguard {
            match &latest.wireguard {
                Some(error) => tracing::warn!(error, "cannot set up WireGuard; will retry"),
                None => tracing::info!("the WireGuard device is in sync again"),
            }
        }
        for (node, why) in &latest.unreachable {
            if known.unreachable.get(node) != Some(why) {
                tracing::warn!(%node, why, "cannot add a route to the pods of another node");
            }
        }
        if let Some((before, now)) = known.peers.as_ref().zip(latest.peers.as_ref()) {
            log_switches(before, now);
        }
        *known = latest;
        changed
    });
}

fn log_switches(before: &PeerRoutes, now: &PeerRoutes) {
    for (node, peer) in now {
        if let Some(old) = before.get(node).filter(|old| old.route != peer.route) {
            tracing::info!(%node, from = ?old.route, to = ?peer.route, "changed the route to the pods of another node");
        }
    }
}
