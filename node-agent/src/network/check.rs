//! Runs the network checks of `skiff_network::check` and publishes their result in the network state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use skiff_network::catalog::probe_address;
use skiff_network::check::{
    Context, Monitor, Paths, PeerFault, Probe, Replies, Verdict, diagnose_dns, diagnose_peer,
};
use skiff_network::routes::{Mode, PeerRoutes, RouteStatus};
use skiff_network::rules::OwnPods;
use skiff_util::Chain;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{DirectPeers, Network, Settings};
use crate::runtime::NodeNetwork;

/// Interval between the starts of two rounds of network checks. A fault is reported 15 to 19 seconds after it begins.
const PERIOD: Duration = Duration::from_secs(4);

/// Retry delay after the probe could not be created.
const RETRY: Duration = Duration::from_secs(10);

/// The network probe releases its IP address once a pod's address is at most this many addresses below it. Docker does
/// not know about the probe, and could otherwise assign the same address to a pod.
const MARGIN: u32 = 8;

/// Runs the network checks until dropped.
pub(super) async fn run_checks(
    network: &Network,
    settings: &Settings,
    routes: watch::Receiver<RouteStatus>,
) {
    if !tests_direct_routes(network, settings) {
        publish_direct(network, DirectPeers::Untested);
    }
    let mut state = network.state.subscribe();
    let mut own = network.enforcement.own.clone();
    while let Some(pod_network) = network.pod_network().await {
        let probe = probe_address(pod_network.subnet);
        let is_full = |pods: &OwnPods| {
            let near = probe.map(|probe| probe.to_bits().saturating_sub(MARGIN));
            let mut addresses = pods.values().map(|pod| pod.address);
            addresses
                .any(|pod| pod_network.subnet.contains(pod.into()) && Some(pod.to_bits()) >= near)
        };
        let was_full = is_full(&own.borrow());
        publish_cut_off(network, BTreeSet::new());
        let checks = async {
            if was_full {
                let why = format!(
                    "the pod range {} is nearly full, so the network checks have no free IP address to send from",
                    pod_network.subnet
                );
                publish(network, None, Verdict::Unavailable(why));
                std::future::pending::<()>().await;
            }
            run(network, settings, &pod_network, routes.clone()).await;
        };
        tokio::select! {
            () = checks => {}
            _ = state.wait_for(|state| state.network.as_ref() != Some(&pod_network)) => {}
            Ok(_) = own.wait_for(|pods| is_full(pods) != was_full) => {}
        }
        publish(network, None, Verdict::Pending);
    }
}

/// Whether the node may fall back to VXLAN. In an open cluster, no rule keeps other machines from VXLAN's port, so it is
/// opened only where the links or the flags require it.
fn tests_direct_routes(network: &Network, settings: &Settings) -> bool {
    settings.is_closed && network.mode != Mode::Direct
}

/// Creates a probe on the pod network and runs check rounds with it. Recreates the probe if it gets detached.
async fn run(
    network: &Network,
    settings: &Settings,
    pod_network: &NodeNetwork,
    routes: watch::Receiver<RouteStatus>,
) {
    let context = Context {
        pods: settings.pod_cidr,
        bridge: pod_network.bridge.clone(),
        mtu: pod_network.mtu,
        dns: pod_network.subnet.gateway(),
    };
    let mut checker = Checker {
        network,
        settings,
        routes,
        monitor: Monitor::new(Arc::clone(&network.node)),
        paths: Paths::default(),
    };
    loop {
        let probe = match Probe::create(pod_network.subnet, context.clone()).await {
            Ok(probe) => probe,
            Err(error) => {
                let why = Chain(&error).to_string();
                publish(network, None, Verdict::Unavailable(why));
                publish_cut_off(network, BTreeSet::new());
                sleep(RETRY).await;
                continue;
            }
        };
        // Peers route a trial only to an announced probe.
        publish(network, Some(probe.address), checker.monitor.verdict(&context));
        loop {
            let next = Instant::now() + PERIOD;
            let is_connected = !network.connected.borrow().is_empty();
            if !checker.round(&probe, is_connected).await {
                sleep_until(next).await;
                break;
            }
            publish_cut_off(network, checker.monitor.cut_off());
            if is_connected {
                publish(network, Some(probe.address), checker.monitor.verdict(&context));
                checker.publish_paths();
                checker.try_new_peers(&probe, next).await;
            }
            sleep_until(next).await;
        }
    }
}

/// The state of the checks across rounds and probes.
struct Checker<'a> {
    network: &'a Network,
    settings: &'a Settings,
    routes: watch::Receiver<RouteStatus>,
    monitor: Monitor,
    paths: Paths,
}

impl Checker<'_> {
    fn peers(&self) -> Option<Arc<PeerRoutes>> {
        self.routes.borrow().peers.clone()
    }

    /// Runs one round of network checks. Returns whether the probe is still attached to the pod bridge.
    async fn round(&mut self, probe: &Probe, is_connected: bool) -> bool {
        let catalog = Arc::clone(&self.network.catalog.borrow());
        let targets = self.monitor.targets(&catalog);
        let before = self.peers().unwrap_or_default();
        let trials = self.paths.trials(&before, &targets);
        let mut replies = match probe.round(&targets, &trials, &self.settings.domain).await {
            Ok(replies) => replies,
            Err(error) => {
                tracing::debug!(%error, "cannot run a round of network checks");
                return probe.is_attached().await;
            }
        };
        if !replies.dns.probe && !probe.is_attached().await {
            return false;
        }
        let peers = self.peers().unwrap_or_default();
        self.monitor.record(&faults(&peers, &replies), diagnose_dns(replies.dns));
        // Without a server, the node list does not show which peers are down, and no peer could follow a new route.
        if !is_connected {
            self.monitor.doubt();
            return true;
        }
        // If a route has changed during the round, it is unknown which one the packets took.
        let route = |peers: &PeerRoutes, node: &str| peers.get(node).map(|peer| peer.route);
        replies.peers.retain(|node, _| route(&before, node) == route(&peers, node));
        self.paths.record_checks(&peers, &replies.peers);
        self.paths.record_trials(&peers, &replies.trials);
        true
    }

    /// Runs the first trial of a peer that appears before the next round, so that it uses VXLAN only for a moment.
    async fn try_new_peers(&mut self, probe: &Probe, next_round: Instant) {
        let paths = &self.paths;
        let has_new = |status: &RouteStatus| {
            status.peers.as_ref().is_some_and(|peers| !paths.first_trials(peers).is_empty())
        };
        let appeared = timeout_at(next_round, self.routes.wait_for(has_new));
        if !appeared.await.is_ok_and(|status| status.is_ok()) {
            return;
        }
        let peers = self.peers().unwrap_or_default();
        let trials = self.paths.first_trials(&peers);
        if let Ok(replies) = probe.round(&[], &trials, &self.settings.domain).await {
            let peers = self.peers().unwrap_or_default();
            self.paths.record_trials(&peers, &replies.trials);
            self.publish_paths();
        }
    }

    fn publish_paths(&mut self) {
        let Some(peers) = self.peers() else { return };
        let network = self.network;
        if tests_direct_routes(network, self.settings) {
            publish_direct(network, DirectPeers::Tested(self.paths.direct(&peers)));
        }
        let catalog = Arc::clone(&network.catalog.borrow());
        let has_probe = |node: &str| catalog.node(node).is_some_and(|node| node.probe.is_some());
        let reached = self.paths.reached(&peers, has_probe);
        network.state.send_if_modified(|state| {
            let reached = if state.verdict == Verdict::Passed { reached } else { None };
            std::mem::replace(&mut state.reached, reached) != state.reached
        });
    }
}

/// Diagnoses the other nodes that failed a round of network checks. Nodes without a route are skipped, because the
/// `NetworkUnavailable` condition reports them.
fn faults(peers: &PeerRoutes, replies: &Replies) -> BTreeMap<Arc<str>, PeerFault> {
    let faults = replies.peers.iter().filter_map(|(node, answered)| {
        let trial = replies.trials.get(node).copied();
        let fault = diagnose_peer(*answered, peers.get(node)?.route, trial)?;
        Some((Arc::clone(node), fault))
    });
    faults.collect()
}

/// Makes Services, DNS and the gateway avoid the pods of these nodes.
fn publish_cut_off(network: &Network, nodes: BTreeSet<Arc<str>>) {
    network.catalog_sender.send_if_modified(|catalog| {
        let is_changed = catalog.cut_off != nodes;
        if is_changed {
            Arc::make_mut(catalog).cut_off = nodes;
        }
        is_changed
    });
}

fn publish_direct(network: &Network, direct: DirectPeers) {
    let state = &network.state;
    state.send_if_modified(|state| std::mem::replace(&mut state.direct, direct) != state.direct);
}

fn publish(network: &Network, probe: Option<Ipv4Addr>, verdict: Verdict) {
    network.state.send_if_modified(|state| {
        let modified = (state.probe, &state.verdict) != (probe, &verdict);
        if verdict != Verdict::Passed {
            state.reached = None;
        }
        match (&state.verdict, &verdict) {
            (old, new) if old == new => {}
            (_, Verdict::Failed { reason, message }) => tracing::warn!(reason, "{message}"),
            (_, Verdict::Unavailable(why)) => {
                tracing::info!(why, "this node cannot run its pod network checks")
            }
            (Verdict::Failed { .. }, Verdict::Passed) => {
                tracing::info!("the pod network checks pass again")
            }
            (_, Verdict::Passed | Verdict::Pending) => {}
        }
        (state.probe, state.verdict) = (probe, verdict);
        modified
    });
}
