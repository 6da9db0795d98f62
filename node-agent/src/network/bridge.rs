//! Creates the node's pod network once the servers assign a pod CIDR, and recreates it when the CIDR changes.

use std::sync::Arc;
use std::time::Duration;

use skiff_network::Catalog;
use skiff_network::catalog::Cidr;
use skiff_network::routes::{self, Kernel};
use skiff_util::Chain;

use super::Network;
use super::state::{self, NetworkComponent};
use crate::runtime::NetworkSpec;

/// Retry delay after Docker failed to create the network.
const RETRY: Duration = Duration::from_secs(1);

pub(super) async fn maintain(network: &Network) {
    let mut catalog = network.catalog.clone();
    let mut range: Option<Cidr> = None;
    loop {
        // If the node's CIDR is unset, keep the old one until a new one is assigned.
        let assigned = |catalog: &Arc<Catalog>| catalog.node(&network.node)?.pod_cidr;
        let is_new =
            |catalog: &Arc<Catalog>| assigned(catalog).is_some_and(|new| Some(new) != range);
        range = match catalog.wait_for(is_new).await {
            Ok(catalog) => assigned(&catalog),
            Err(_) => return,
        };
        network.state.send_modify(|state| {
            state.range = range;
            state.network = None;
        });
        // Wake the reconciler, so that pods with addresses from the old range get new sandboxes.
        network.wake.notify_one();
        let Some(range) = range else { continue };
        let changed = async {
            let is_new = |catalog: &Arc<Catalog>| assigned(catalog).is_some_and(|new| new != range);
            if catalog.clone().wait_for(is_new).await.is_err() {
                // The catalog's sender is gone, so the agent is shutting down.
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = keep(network, range) => {}
            () = changed => {}
        }
    }
}

/// Creates the pod network, and again whenever a pod has missed it.
async fn keep(network: &Network, range: Cidr) {
    loop {
        create(network, range).await;
        network.recheck.notified().await;
    }
}

/// Creates the pod network for `range`, retrying until it succeeds.
async fn create(network: &Network, range: Cidr) {
    let mtu = mtu(network).await;
    let spec = NetworkSpec { subnet: range, mtu };
    loop {
        match network.runtime.prepare(&spec).await {
            Ok(created) => {
                tracing::info!(%range, mtu = created.mtu, bridge = created.bridge, "pod network is ready");
                network.state.send_modify(|state| state.network = Some(created));
                state::set_error(&network.state, NetworkComponent::Bridge, None);
                network.wake.notify_one();
                return;
            }
            Err(error) => {
                let why = format!("cannot create the pod network {range}: {}", Chain(&error));
                tracing::debug!(why, "pod network setup failed; will retry");
                state::set_error(&network.state, NetworkComponent::Bridge, Some(why));
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// The MTU for pods, derived from the interface that reaches other nodes.
async fn mtu(network: &Network) -> u32 {
    let links = async { Kernel::open()?.links().await };
    let links = links.await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot determine the MTU; using the Ethernet default");
        Vec::new()
    });
    routes::pods_mtu(&links, network.address, network.mode)
}
