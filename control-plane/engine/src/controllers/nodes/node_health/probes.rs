//! Verifies that a node's pods still respond while its agent is stopped (the restart grace period). A few other nodes,
//! the witnesses, ping the pods.
//!
//! A failed ping counts only if the same witness reached that address before, so network policies, firewalls and NAT
//! never end a grace period. The addresses that each witness reached (the baseline) are stored in the Node, for the
//! next leader. Witnesses are not trusted: a majority must agree, and their verdict starts replacement pods but never
//! stops a pod.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use skiff_api::grace::{PROBES, Probes, STOPPING};
use skiff_api::json::annotation;
use skiff_api::{Kind, Millis, Object};

use super::eviction::is_running;
use super::{Heartbeats, UNREACHABLE_AFTER, restart_grace};
use crate::policy::network::Range;
use crate::state::stamp::digest;
use crate::{Draft, State, Write};

/// How many other nodes (witnesses) ping a stopped node's pods in each round.
const WITNESSES: usize = 4;
/// The maximum number of witnesses (pinging nodes) whose reachable addresses are stored in the probed Node, including
/// witnesses that are no longer available.
const BASELINES_MAX: usize = 8;
/// A witness (pinging node) first tries up to `PODS_TRIED` pods. In later rounds it pings up to `PODS_KEPT` of those
/// that responded.
const PODS_TRIED: usize = 64;
const PODS_KEPT: usize = 4;
/// The number of consecutive failed ping rounds that ends a node's restart grace period. Each round waits half a second
/// for replies.
const FAILURE_THRESHOLD: u32 = 4;

/// Addresses to ping, or addresses that responded, by the name of the pinging node (witness).
pub type Pings = BTreeMap<String, BTreeSet<Ipv4Addr>>;

/// One round of pings that other nodes (witnesses) send to one node's pods.
#[derive(Debug)]
pub struct ProbeRound {
    /// The addresses that each witness must ping.
    pub requests: Pings,
    node: Object,
    probes: Probes,
    target: ProbedNode,
    /// Each witness's own address on its pod network, by node name.
    bridges: BTreeMap<String, Ipv4Addr>,
}

/// The pod range and host address of the probed node.
#[derive(Clone, Copy, Debug)]
struct ProbedNode {
    pods: Range,
    host: Option<Ipv4Addr>,
}

impl ProbedNode {
    fn of(node: &Object) -> Option<Self> {
        let view = node.node()?;
        Some(Self {
            pods: view.pod_cidr.as_ref()?.parse().ok()?,
            host: view.address.and_then(ipv4),
        })
    }

    /// The node's own address on its pod network. It responds as long as the host is up.
    fn bridge(self) -> Ipv4Addr {
        self.pods.nth(1)
    }

    fn is_pod(self, address: Ipv4Addr) -> bool {
        self.pods.contains(address) && address != self.bridge()
    }
}

fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address.to_canonical() {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// Counts the consecutive failed ping rounds of each node in its restart grace period. A new leader starts from zero.
#[derive(Debug, Default)]
pub struct GraceMonitor(BTreeMap<Arc<str>, u32>);

impl GraceMonitor {
    /// Returns the probe rounds to run now, and the writes that clear the probe annotations of nodes whose agent is
    /// back.
    pub fn reconcile(
        &mut self,
        state: &State,
        heartbeats: &Heartbeats,
        now: Millis,
    ) -> (Vec<ProbeRound>, Vec<Write>) {
        let (mut rounds, mut writes) = (Vec::new(), Vec::new());
        let mut live = None;
        for node in state.list(Kind::Node, None) {
            let is_stopped = node.node().is_some_and(|view| view.back_within.is_some());
            if !node.has_stop_notice() {
                continue;
            }
            let mut draft = Draft::of(node);
            let is_stopping = !annotation(&draft.value, STOPPING).is_empty();
            let in_grace =
                restart_grace::until(&draft, heartbeats.heartbeat_age(&node.key().name), now)
                    .is_some();
            let probes = Probes::of(&draft.value);
            let failed = probes.as_ref().is_some_and(|probes| probes.failed);
            if !is_stopped && (!is_stopping || failed) {
                draft.annotate(PROBES, None);
                draft.annotate(STOPPING, None);
                writes.extend(draft.write());
            } else if (in_grace && !failed) || (!is_stopped && probes.is_none()) {
                let mut probes = probes.unwrap_or_default();
                probes.stop = annotation(&draft.value, STOPPING).to_owned();
                let live = live.get_or_insert_with(|| live_nodes(state, heartbeats));
                rounds.extend(ProbeRound::new(state, node, probes, live));
            }
        }
        self.0.retain(|name, _| rounds.iter().any(|round| round.node.key().name == *name));
        (rounds, writes)
    }

    /// Evaluates a ping round and returns the write that updates the node's probe annotation. `replies` holds the
    /// addresses that responded to each witness (pinging node), and omits witnesses that could not be contacted.
    pub fn conclude(&mut self, round: ProbeRound, replies: &Pings) -> Option<Write> {
        let failures = self.0.entry(round.node.key().name.clone()).or_default();
        *failures = if round.has_failed(replies) { failures.saturating_add(1) } else { 0 };
        let mut probes = round.probes.clone();
        probes.failed = *failures >= FAILURE_THRESHOLD;
        for (witness, asked) in &round.requests {
            if let Some(answered) = replies.get(witness) {
                let answered = answered.intersection(asked).copied();
                let (pods, others): (Vec<_>, Vec<_>) =
                    answered.partition(|address| round.target.is_pod(*address));
                let kept = pods.into_iter().take(PODS_KEPT).chain(others);
                let baseline = probes.baseline.entry(witness.clone());
                baseline.or_insert_with(|| kept.collect());
            }
        }
        let mut draft = Draft::of(&round.node);
        draft.annotate(PROBES, Some(&serde_json::to_string(&probes).ok()?));
        draft.write()
    }
}

/// The live nodes that can ping another node's pods, each with its own address on its pod network.
fn live_nodes<'a>(state: &'a State, heartbeats: &Heartbeats) -> Vec<(&'a str, Ipv4Addr)> {
    let live = |node: &'a Object| {
        let name = &*node.key().name;
        let is_live = *heartbeats.without_heartbeat.get(name)? < UNREACHABLE_AFTER;
        let bridge = ProbedNode::of(node)?.bridge();
        (is_live && node.node()?.back_within.is_none()).then_some((name, bridge))
    };
    state.list(Kind::Node, None).filter_map(live).collect()
}

impl ProbeRound {
    fn new(
        state: &State,
        node: &Object,
        probes: Probes,
        live: &[(&str, Ipv4Addr)],
    ) -> Option<Self> {
        let (name, target) = (&*node.key().name, ProbedNode::of(node)?);
        let is_known = |witness: &str| probes.baseline.contains_key(witness);
        let others = live.iter().filter(|(witness, _)| *witness != name);
        let (known, mut new): (Vec<_>, Vec<_>) = others.partition(|(witness, _)| is_known(witness));
        // Order the candidate witnesses by a hash that includes the probed node's name, so that nodes that stop
        // together get different witnesses.
        new.sort_by_cached_key(|(witness, _)| digest([witness.as_bytes(), name.as_bytes()]));
        new.truncate(BASELINES_MAX.saturating_sub(probes.baseline.len()));
        let witnesses = known.into_iter().chain(new).take(WITNESSES);
        let bridges: BTreeMap<String, Ipv4Addr> = witnesses
            .map(|(witness, bridge): (&str, Ipv4Addr)| (witness.to_owned(), bridge))
            .collect();
        let pods = state
            .pods_on(name)
            .filter(|pod| is_running(pod))
            .filter_map(|pod| ipv4(pod.pod()?.ip?))
            .filter(|pod| target.is_pod(*pod))
            .take(PODS_TRIED);
        let hosts = bridges.values().copied().chain([target.bridge()]);
        let all: BTreeSet<Ipv4Addr> = pods.chain(hosts).chain(target.host).collect();
        let request = |witness: &String| {
            let addresses = probes.baseline.get(witness).unwrap_or(&all);
            (witness.clone(), addresses.clone())
        };
        Some(Self {
            requests: bridges.keys().map(request).collect(),
            node: node.clone(),
            probes,
            target,
            bridges,
        })
    }

    /// Whether the round failed: no pod answered any ping, and most of the witnesses (pinging nodes) that reached the
    /// probed node earlier confirm the failure.
    fn has_failed(&self, replies: &Pings) -> bool {
        let mut answered = replies.values().flatten();
        if answered.any(|address| self.target.is_pod(*address)) {
            return false;
        }
        let (mut voters, mut votes) = (0, 0);
        for (witness, before) in &self.probes.baseline {
            let reached = before.iter().any(|address| self.target.pods.contains(*address));
            if reached && self.bridges.contains_key(witness) {
                let now = replies.get(witness);
                voters += 1;
                votes += usize::from(now.is_some_and(|now| self.has_lost(witness, before, now)));
            }
        }
        2 * votes > voters
    }

    /// Whether the probed node is to blame when none of its pods answers the pings of another node (`witness`). The
    /// alternative is a fault in the network of the witness.
    fn has_lost(
        &self,
        witness: &str,
        before: &BTreeSet<Ipv4Addr>,
        now: &BTreeSet<Ipv4Addr>,
    ) -> bool {
        if now.contains(&self.target.bridge()) {
            // The host is up and reachable but its pods are not, as after Docker was stopped.
            return before.iter().any(|address| self.target.is_pod(*address));
        }
        let mut controls = self
            .bridges
            .iter()
            .filter(|(other, bridge)| *other != witness && before.contains(bridge))
            .peekable();
        if controls.peek().is_some() {
            return controls.any(|(_, bridge)| now.contains(bridge));
        }
        // The witness has no third node to ping as a check of its own network. Instead, require that it can still ping
        // itself but no longer the probed node's host address.
        let own = self.bridges.get(witness);
        let is_gone = |host| before.contains(&host) && !now.contains(&host);
        own.is_some_and(|own| now.contains(own)) && self.target.host.is_some_and(is_gone)
    }
}
