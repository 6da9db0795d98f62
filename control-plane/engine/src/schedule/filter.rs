//! The scheduler's filter step: which nodes a pod fits on, and why it does not fit the others.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::cluster::Cluster;
use super::demand::{Demand, Pod};
use super::node::{Node, Presence, Slot};
use super::pool::Pool;
use super::topology::{Domains, Tally, When};
use super::verdict::{Unfit, Verdict};
use super::volumes::Volumes;
use crate::State;
use crate::policy::network::port_table::PortTable;
use crate::policy::network::published;

/// The cluster state for one scheduling pass, with a cache of topology domains and available volumes that is filled on
/// first use.
pub(super) struct Snapshot<'a> {
    pub(super) state: &'a State,
    domains: BTreeMap<Box<str>, Rc<Domains>>,
    pool: Option<Pool>,
    ports: Option<Rc<PortTable<'a>>>,
}

impl<'a> Snapshot<'a> {
    pub(super) const fn new(state: &'a State) -> Self {
        Self { state, domains: BTreeMap::new(), pool: None, ports: None }
    }

    pub(super) fn domains(&mut self, cluster: &Cluster, key: &str) -> Rc<Domains> {
        let read = || Rc::new(Domains::read(cluster, key));
        self.domains.entry(key.into()).or_insert_with(read).clone()
    }

    fn ports(&mut self) -> Rc<PortTable<'a>> {
        let read = || Rc::new(PortTable::read(self.state));
        self.ports.get_or_insert_with(read).clone()
    }

    pub(super) fn pool(&mut self) -> &Pool {
        self.pool.get_or_insert_with(|| Pool::read(self.state))
    }
}

/// All scheduling filters for a group of pods with identical requirements. While a `Filter` exists, pods must be added
/// to and removed from nodes through its methods, so that its per-domain pod counts stay correct.
pub(super) struct Filter<'a> {
    state: &'a State,
    pub(super) demand: &'a Demand,
    pub(super) volumes: Volumes,
    /// Only for pods with host ports.
    ports: Option<Rc<PortTable<'a>>>,
    pub(super) tallies: Vec<Tally<'a>>,
    /// The node on which a Compose service's ports were last open.
    pub(super) last_node: Option<Slot>,
    /// Whether the pods wait for that node, because a pod that is stopping there still has their ports.
    awaits_last_node: bool,
}

impl<'a> Filter<'a> {
    /// Builds the filters for pods with these requirements.
    ///
    /// # Errors
    /// A message, if a volume claim keeps these pods from running on any node.
    pub(super) fn new<'s: 'a>(
        cluster: &Cluster,
        snapshot: &mut Snapshot<'s>,
        demand: &'a Demand,
        when: When,
    ) -> Result<Self, String> {
        let last_node =
            published::last_node(snapshot.state, &demand.id.namespace, &demand.published);
        let mut filter = Self {
            state: snapshot.state,
            demand,
            volumes: Volumes::read(cluster, snapshot, demand)?,
            ports: (!demand.ports.is_empty()).then(|| snapshot.ports()),
            tallies: Tally::all(cluster, snapshot, demand, when),
            last_node: last_node.and_then(|name| cluster.find(&name)),
            awaits_last_node: false,
        };
        filter.awaits_last_node =
            filter.last_node.is_some_and(|slot| filter.is_being_vacated(cluster, slot));
        Ok(filter)
    }

    /// Whether a node would take the pods, and a pod with one of their published ports is stopping there.
    fn is_being_vacated(&self, cluster: &Cluster, slot: Slot) -> bool {
        let node = cluster.node(slot);
        let shares_a_port = |pod: &Pod| {
            pod.demand.id.namespace == self.demand.id.namespace
                && pod.demand.published.iter().any(|port| self.demand.published.contains(port))
        };
        node.exists
            && self.excludes(slot, node).is_none()
            && node
                .pods
                .iter()
                .any(|(pod, presence)| *presence == Presence::Terminating && shares_a_port(pod))
    }

    /// Why a node is excluded regardless of the pods on it: cordon, taints, affinity, volumes, or a port of
    /// Skiff or a Service.
    pub(super) fn excludes(&self, slot: Slot, node: &Node) -> Option<Unfit> {
        static_mismatch(node, self.demand)
            .or_else(|| self.volumes.excludes(slot, node))
            .or_else(|| self.reserved_port(node))
            .or_else(|| {
                (self.awaits_last_node && self.last_node != Some(slot)).then_some(Unfit::Ports)
            })
    }

    fn reserved_port(&self, node: &Node) -> Option<Unfit> {
        let Demand { id, labels, ports, .. } = self.demand;
        let holder = self.ports.as_ref()?.fixed_holder(&node.name, &id.namespace, labels, ports);
        holder.map(|_| Unfit::Ports)
    }

    /// Whether the next pod fits on a node.
    pub(super) fn fits(&self, cluster: &Cluster, slot: Slot) -> bool {
        let node = cluster.node(slot);
        has_capacity(node, self.demand)
            && self.excludes(slot, node).is_none()
            && self.conflict(cluster, slot).is_none()
            && cluster.has_ports(node, &self.demand.ports)
    }

    /// Why the pods already placed keep another pod of this group off a node: shared volumes, pod affinity or topology
    /// spread. A missing copy comes last, because the replication controller moves one only where nothing else is wrong.
    fn conflict(&self, cluster: &Cluster, slot: Slot) -> Option<Unfit> {
        let terms = || self.tallies.iter().find_map(|tally| tally.unfit(slot));
        self.volumes
            .conflict(cluster, slot)
            .or_else(terms)
            .or_else(|| self.volumes.missing_copy(slot))
    }

    /// For every node, whether another pod of this group fits there and if not, why.
    pub(super) fn verdicts(&self, cluster: &Cluster) -> Vec<Verdict> {
        let verdict = |(slot, node): (Slot, &Node)| {
            let mut unfit = self
                .excludes(slot, node)
                .map_or_else(|| shortages(cluster, node, self.demand), |no| vec![no]);
            if unfit.is_empty() {
                unfit.extend(self.conflict(cluster, slot));
            }
            Verdict { node: node.name.clone(), unfit }
        };
        cluster.nodes().map(verdict).collect()
    }

    /// Counts an unplaced pod against a node's resources, and updates the per-domain pod counts.
    pub(super) fn place(
        &mut self,
        cluster: &mut Cluster,
        pod: &Pod,
        slot: Slot,
        presence: Presence,
    ) {
        cluster.place(pod, slot, presence);
        self.count(pod, slot, presence, 1);
    }

    /// Removes a pod from its node, and updates the per-domain pod counts.
    pub(super) fn unplace(&mut self, cluster: &mut Cluster, pod: &Pod) {
        if let Some((slot, presence)) = cluster.unplace(pod.key()) {
            self.count(pod, slot, presence, -1);
        }
    }

    fn count(&mut self, pod: &Pod, slot: Slot, presence: Presence, by: i64) {
        for tally in &mut self.tallies {
            let weight = tally.weight(self.state, self.demand, &pod.demand);
            tally.add(slot, presence, by * weight);
        }
    }
}

/// Why a node's cordon, taints or labels exclude the pod.
fn static_mismatch(node: &Node, demand: &Demand) -> Option<Unfit> {
    if node.unschedulable && !demand.ignores_cordon() {
        return Some(Unfit::Unschedulable);
    }
    if let Some(taint) = demand.blocking_taint(&node.taints) {
        let (key, value) = (taint.key.clone(), taint.value.clone());
        return Some(Unfit::Taint { key, value });
    }
    (!demand.affinity.admits(&node.name, &node.labels)).then_some(Unfit::Affinity)
}

/// Whether the node has enough free resources for the pod. Runs for every node and pod, so it must not allocate.
pub(super) fn has_capacity(node: &Node, demand: &Demand) -> bool {
    let free = node.allocatable.minus(node.used);
    let wanted = &demand.amounts;
    let mut others = demand.others.iter();
    free.pods >= wanted.pods
        && fits(wanted.cpu_millicores, free.cpu_millicores)
        && fits(wanted.memory_bytes, free.memory_bytes)
        && fits(wanted.storage_bytes, free.storage_bytes)
        && others.all(|(name, amount)| *amount <= node.left_of(name))
}

/// A zero request always fits, even on an overcommitted node.
const fn fits(wanted: i64, free: i64) -> bool {
    wanted <= 0 || wanted <= free
}

/// The host ports or resources that a node lacks for the pod.
fn shortages(cluster: &Cluster, node: &Node, demand: &Demand) -> Vec<Unfit> {
    if !cluster.has_ports(node, &demand.ports) {
        return vec![Unfit::Ports];
    }
    let free = node.allocatable.minus(node.used);
    let many = (free.pods < demand.amounts.pods).then_some(Unfit::TooManyPods);
    let asked = &demand.amounts;
    let amounts = [
        ("cpu", asked.cpu_millicores, free.cpu_millicores),
        ("memory", asked.memory_bytes, free.memory_bytes),
        ("ephemeral-storage", asked.storage_bytes, free.storage_bytes),
    ];
    let others = demand.others.iter().map(|(name, amount)| (&**name, *amount, node.left_of(name)));
    let short =
        amounts.into_iter().chain(others).filter(|(_, wanted, free)| !fits(*wanted, *free)).map(
            |(resource, wanted, free)| Unfit::Insufficient {
                resource: resource.into(),
                wanted,
                free,
            },
        );
    many.into_iter().chain(short).collect()
}
