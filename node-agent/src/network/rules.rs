//! Runs the syncer of this node's nftables rules. Restarts it when the pod network changes or `br_netfilter` is loaded
//! or unloaded.

use std::path::Path;
use std::sync::Arc;

use skiff_network::catalog::Cidr;
use skiff_network::routes::{Kernel, Link, link_of};
use skiff_network::rules::{Edge, NodeView, RuleSyncer};
use skiff_util::ticks::next_tick;
use tokio::sync::watch;

use super::forward::RECHECK;
use super::settings::{Settings, closing};
use super::state::{self, NetworkComponent};
use super::{Network, sysctl};
use crate::runtime::NodeNetwork;

/// Maintains the rules until dropped.
pub(super) async fn maintain(network: &Network, settings: &Settings) {
    let mut settings = settings.clone();
    while let Some(pod_network) = network.pod_network().await {
        let mut until = network.state.subscribe();
        let bridged = is_bridged();
        tokio::select! {
            () = sync_rules(network, &settings, &pod_network) => return,
            () = closing(&network.client), if !settings.is_closed => settings.is_closed = true,
            _ = until.wait_for(|state| state.network.as_ref() != Some(&pod_network)) => {}
            () = bridged_changed(bridged) => {
                tracing::info!(bridged = !bridged, "the kernel module br_netfilter was loaded or unloaded");
            }
        }
    }
}

/// Maintains the rules for one pod network.
async fn sync_rules(network: &Network, settings: &Settings, pod_network: &NodeNetwork) {
    let (sender, mut seen) = watch::channel(Ok(()));
    let syncer = RuleSyncer {
        node: view(network, settings, pod_network, &links().await),
        catalog: network.catalog.clone(),
        policies: network.enforcement.policies.subscribe(),
        applied: network.applied.clone(),
        enforced: network.enforcement.enforced.clone(),
        state: sender,
    };
    let report = async {
        while seen.changed().await.is_ok() {
            let why = seen.borrow_and_update().clone().err();
            state::set_error(&network.state, NetworkComponent::Rules, why);
        }
    };
    tokio::join!(syncer.run(), report);
}

fn view(
    network: &Network,
    settings: &Settings,
    pod_network: &NodeNetwork,
    links: &[Link],
) -> NodeView {
    // The Docker network's name is unique to this node across all clusters, so it also names the table.
    let table = pod_network.name.strip_prefix("skiff-").unwrap_or(&pod_network.name);
    NodeView {
        name: Arc::clone(&network.node),
        table: table.into(),
        bridge: pod_network.bridge.as_str().into(),
        pod_cidr: pod_network.subnet,
        cluster_cidr: settings.pod_cidr,
        service_cidr: settings.service_cidr,
        addresses: links
            .iter()
            .flat_map(|link| &link.addresses)
            .map(|(address, _)| *address)
            .collect(),
        external: network.external,
        same_bridge_masquerade: !is_bridged(),
        edge: settings.is_closed.then(|| Edge {
            address: network.address,
            vni: network.overlay.vni,
            replication_port: network.replication_port,
            public_link: public_link(network, links),
            allowed: network.allowed.clone(),
        }),
    }
}

/// Whether `br_netfilter` is loaded, so that traffic between pods on one bridge can pass through netfilter.
fn is_bridged() -> bool {
    Path::new(sysctl::BRIDGED).exists()
}

/// Waits until `br_netfilter` is loaded or unloaded. `bridged` is whether it is loaded now.
async fn bridged_changed(bridged: bool) {
    while is_bridged() == bridged {
        next_tick(RECHECK).await;
    }
}

/// See [`Edge::public_link`].
fn public_link(network: &Network, links: &[Link]) -> Option<(u32, Cidr)> {
    let external = network.external?;
    let internal = network.address.filter(|address| address.is_ipv4())?;
    let public = link_of(links, external)?;
    let private =
        link_of(links, internal).filter(|link| link.index != public.index && !link.is_loopback)?;
    let (_, subnet) = private.addresses.iter().find(|(own, _)| *own == internal)?;
    (!subnet.contains(external)).then_some((public.index, *subnet))
}

/// This machine's links, with their addresses.
async fn links() -> Vec<Link> {
    let links = async { Kernel::open()?.links().await };
    links.await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot list this machine's IP addresses");
        Vec::new()
    })
}
