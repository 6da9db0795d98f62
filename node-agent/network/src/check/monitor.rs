//! Chooses the peers of each round, and decides when faults are reported and cleared. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use super::{CheckedNode, Context, DnsFault, PeerFault, Verdict};
use crate::catalog::{Catalog, Node};

/// Peers checked per round, in rotation. Together with `FAILING_MAX`, this caps the cost per node.
const ROTATING_MAX: usize = 8;

/// Maximum number of failing peers that are tracked and checked in every round.
const FAILING_MAX: usize = 8;

/// Consecutive failed rounds before a fault is reported. These rounds give the servers time to notice a dead node, and
/// an agent time to repair its routes and rules.
const ROUNDS_TO_REPORT: u32 = 4;

/// Consecutive successful rounds before a fault is cleared.
const ROUNDS_TO_CLEAR: u32 = 3;

/// Maximum number of peers named in one fault message.
const NAMED_MAX: usize = 3;

/// The recent results of one check.
#[derive(Clone, Copy, Debug)]
struct History<F> {
    reported: Option<F>,
    last: Option<F>,
    /// Consecutive rounds with the result `last`.
    same: u32,
    /// Consecutive rounds with any fault.
    failed: u32,
}

impl<F: Copy + PartialEq> History<F> {
    const NEW: Self = Self { reported: None, last: None, same: 0, failed: 0 };

    fn record(&mut self, fault: Option<F>) {
        let count = |goes_on: bool, rounds: u32| if goes_on { rounds } else { 0 };
        self.same = count(fault == self.last, self.same).saturating_add(1);
        self.failed = count(fault.is_some(), self.failed.saturating_add(1));
        self.last = fault;
        let is_settled = match (fault, self.reported) {
            (None, _) => self.same >= ROUNDS_TO_CLEAR,
            (Some(_), None) => self.failed >= ROUNDS_TO_REPORT,
            (Some(_), Some(_)) => self.same >= ROUNDS_TO_REPORT,
        };
        if is_settled {
            self.reported = fault;
        }
    }

    const fn is_good(&self) -> bool {
        self.reported.is_none() && self.last.is_none()
    }
}

/// The state of a node's network checks across rounds.
#[derive(Clone, Debug)]
pub struct Monitor {
    node: Arc<str>,
    /// The last peer checked in rotation. Initially this node's own name, so that different nodes check different
    /// peers.
    cursor: Arc<str>,
    failing: BTreeMap<Arc<str>, History<PeerFault>>,
    dns: History<DnsFault>,
    /// Whether any round has found no fault. Until then, a restarted agent must not clear the fault on its Node.
    has_passed: bool,
    /// The rounds until the servers have had time to name the peers that are down.
    doubtful_rounds: u32,
}

impl Monitor {
    /// The monitor of a node, before its first round.
    #[must_use]
    pub fn new(node: Arc<str>) -> Self {
        Self {
            cursor: Arc::clone(&node),
            node,
            failing: BTreeMap::new(),
            dns: History::NEW,
            has_passed: false,
            doubtful_rounds: 0,
        }
    }

    /// The peers of the next round: the failing ones, and the next few by name.
    pub fn targets(&mut self, catalog: &Catalog) -> Vec<CheckedNode> {
        let own = catalog.node(&self.node).and_then(|node| node.address);
        let failing = self.failing.keys().filter_map(|name| catalog.node(name));
        let rotating = catalog
            .nodes_after(&self.cursor)
            .filter(|node| node.name != self.node && !self.failing.contains_key(&node.name))
            .filter_map(|node| target(catalog, node, own));
        let mut targets: Vec<CheckedNode> = rotating.take(ROTATING_MAX).collect();
        if let Some(last) = targets.last() {
            self.cursor = Arc::clone(&last.node);
        }
        targets.extend(failing.filter_map(|node| target(catalog, node, own)));
        targets
    }

    /// Records the faults of a round. A failing peer that was not checked because it is down or deleted counts as
    /// healthy: its own `Ready` condition reports the outage.
    pub fn record(&mut self, peers: &BTreeMap<Arc<str>, PeerFault>, dns: Option<DnsFault>) {
        for name in peers.keys() {
            if self.failing.len() < FAILING_MAX {
                self.failing.entry(Arc::clone(name)).or_insert(History::NEW);
            }
        }
        self.failing.retain(|name, history| {
            history.record(peers.get(name).copied());
            !history.is_good()
        });
        self.dns.record(dns);
        self.doubtful_rounds = self.doubtful_rounds.saturating_sub(1);
        self.has_passed |= peers.is_empty() && dns.is_none();
    }

    /// The peers with a reported fault.
    #[must_use]
    pub fn cut_off(&self) -> BTreeSet<Arc<str>> {
        let reported = self.failing.iter().filter(|(_, history)| history.reported.is_some());
        reported.map(|(name, _)| Arc::clone(name)).collect()
    }

    /// Notes that the last round had no current list of nodes, so that a failing peer may simply be down.
    pub fn doubt(&mut self) {
        if !self.failing.is_empty() {
            self.doubtful_rounds = ROUNDS_TO_CLEAR + ROUNDS_TO_REPORT;
        }
    }

    /// The result of the network checks so far. The verdict holds no counts or times, so it changes only when a fault
    /// does.
    #[must_use]
    pub fn verdict(&self, context: &Context) -> Verdict {
        let mut by_fault: BTreeMap<PeerFault, Vec<&str>> = BTreeMap::new();
        for (name, history) in &self.failing {
            if let Some(fault) = history.reported {
                by_fault.entry(fault).or_default().push(name);
            }
        }
        let peers = by_fault
            .iter()
            .map(|(fault, peers)| (fault.reason(), fault.message(&names(peers), context)));
        let dns = self.dns.reported;
        let dns = dns.map(|fault| (fault.reason(), fault.message(context)));
        let (reasons, messages): (Vec<_>, Vec<_>) = peers.chain(dns).unzip();
        match reasons.first() {
            Some(_) if self.doubtful_rounds > 0 => Verdict::Pending,
            Some(reason) => Verdict::Failed { reason, message: messages.join(" ") },
            None if self.has_passed => Verdict::Passed,
            None => Verdict::Pending,
        }
    }
}

/// The target for checking a node, or `None` if its probe is not expected to respond.
fn target(catalog: &Catalog, node: &Node, own: Option<IpAddr>) -> Option<CheckedNode> {
    let (probe, range) = (node.probe?, node.pod_cidr?);
    let IpAddr::V4(gateway) = range.gateway() else {
        return None;
    };
    // The first address that Docker assigns, and the first that the agent assigns, which starts the upper half.
    let first = Ipv4Addr::from_bits(gateway.to_bits() + 1);
    let second = Ipv4Addr::from_bits(gateway.to_bits().midpoint(probe.to_bits()) + 1);
    let mut endpoints = catalog.slices().flat_map(|slice| &slice.endpoints);
    let served = endpoints.find_map(|endpoint| match endpoint.address {
        IpAddr::V4(pod) if pod > first && pod < probe => Some(pod),
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    });
    Some(CheckedNode {
        node: Arc::clone(&node.name),
        probe,
        pods: [first, served.unwrap_or(second)],
        same_host: node.address? == own?,
    })
}

pub(super) fn names(peers: &[&str]) -> String {
    match peers.split_at_checked(NAMED_MAX) {
        Some((named, [_, ..])) => format!("{} and other nodes", named.join(", ")),
        Some(_) | None => peers.join(", "),
    }
}
