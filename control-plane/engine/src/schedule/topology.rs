//! Counts matching pods per topology domain. The counts serve both the affinity and spread terms of the pods being
//! scheduled, and the terms of other pods that select them.
//!
//! The counts are summed from the cluster's per-template, per-node counts; individual pods are never visited.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::cluster::{Cluster, count};
use super::demand::Demand;
use super::filter::Snapshot;
use super::node::{Presence, Slot};
use super::terms::{Spread, Term};
use super::verdict::Unfit;
use crate::State;

/// The score penalty per pod in a domain, for a preferred spread with a `maxSkew` of 1.
const CROWDING: i64 = 1 << 10;
/// The score penalty for a node that lacks the topology label of a preferred spread constraint. Higher than any penalty
/// for a crowded domain.
const UNLABELLED: i64 = 1 << 40;

/// Whether the pod is evaluated for binding now or for running after a preemption.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum When {
    /// Nominated pods count against the pod's anti-affinity, but do not satisfy its affinity.
    Now,
    /// After a preemption: nominated pods count as bound.
    Later,
}

/// The topology domains of one node label: its distinct values, numbered.
#[derive(Clone)]
pub(super) struct Domains {
    /// The number of each node's topology domain, by node index; `None` if the node lacks the label.
    of: Vec<Option<usize>>,
    len: usize,
    /// Whether any domain has more than one node.
    are_shared: bool,
}

impl Domains {
    pub(super) fn read(cluster: &Cluster, key: &str) -> Self {
        let (mut of, mut numbers) = (vec![None; cluster.rows()], BTreeMap::new());
        for (slot, node) in cluster.nodes() {
            let next = numbers.len();
            of[slot.0] = node.labels.get(key).map(|value| *numbers.entry(value).or_insert(next));
        }
        Self { len: numbers.len(), are_shared: of.iter().flatten().count() > numbers.len(), of }
    }
}

/// A rule that depends on the number of matching pods per domain.
enum Rule<'a> {
    Affinity(&'a Term),
    AntiAffinity(&'a Term),
    /// The required anti-affinity of other pods, for one topology key.
    Repulsion(Box<str>),
    /// The preferred pod affinity and anti-affinity for one topology key: the weights of the pod's own terms, and of
    /// other pods' terms that select it.
    Preference(Box<str>),
    Spread(&'a Spread),
}

impl<'a> Rule<'a> {
    fn all(cluster: &Cluster, state: &State, demand: &'a Demand) -> Vec<Self> {
        let own = &demand.terms;
        let mut preferred: BTreeSet<_> =
            own.preferences().map(|(_, term)| &term.topology_key).collect();
        let mut repelled = BTreeSet::new();
        let selects = |term: &&Term| term.selects(state, demand);
        for other in cluster.templates().filter(|other| !other.counts.is_empty()) {
            let terms = &other.demand.terms;
            let attractions = terms.attractions().map(|(_, term)| term);
            preferred.extend(attractions.filter(selects).map(|term| &term.topology_key));
            let repulsions = terms.anti_affinity.iter();
            repelled.extend(repulsions.filter(selects).map(|term| &term.topology_key));
        }
        own.spread
            .iter()
            .map(Self::Spread)
            .chain(own.affinity.iter().map(Self::Affinity))
            .chain(own.anti_affinity.iter().map(Self::AntiAffinity))
            .chain(repelled.into_iter().cloned().map(Self::Repulsion))
            .chain(preferred.into_iter().cloned().map(Self::Preference))
            .collect()
    }

    fn topology_key(&self) -> &str {
        match self {
            Self::Affinity(term) | Self::AntiAffinity(term) => &term.topology_key,
            Self::Repulsion(key) | Self::Preference(key) => key,
            Self::Spread(spread) => &spread.term.topology_key,
        }
    }

    /// How much one pod with the requirements `other` adds to this rule's count in its topology domain. `own` describes
    /// the pods being scheduled.
    fn weight(&self, state: &State, own: &Demand, other: &Demand) -> i64 {
        let applies =
            |term: &Term, to| *term.topology_key == *self.topology_key() && term.selects(state, to);
        match self {
            Self::Affinity(term) | Self::AntiAffinity(term) => term.selects(state, other).into(),
            Self::Spread(spread) => spread.term.selects(state, other).into(),
            Self::Repulsion(_) => {
                other.terms.anti_affinity.iter().any(|term| applies(term, own)).into()
            }
            Self::Preference(_) => {
                let (ours, theirs) = (own.terms.preferences(), other.terms.attractions());
                let ours = ours.filter(|(_, term)| applies(term, other));
                let theirs = theirs.filter(|(_, term)| applies(term, own));
                ours.chain(theirs).map(|(weight, _)| weight).sum()
            }
        }
    }
}

/// One pod affinity or spread rule, with its pod counts per topology domain.
pub(super) struct Tally<'a> {
    rule: Rule<'a>,
    when: When,
    domains: Rc<Domains>,
    /// The rule's pod count in each topology domain.
    counts: Vec<i64>,
    total: i64,
    /// How much each newly placed pod adds to the count of its own topology domain.
    own: i64,
    /// For each pod count, the number of topology domains with that count. A required spread constraint uses this to
    /// find the lowest count. Empty for other rules, and if there are fewer domains than `minDomains`.
    histogram: BTreeMap<i64, i64>,
}

impl<'a> Tally<'a> {
    /// Builds the per-domain pod counts for every rule that affects pods with these requirements.
    pub(super) fn all(
        cluster: &Cluster,
        snapshot: &mut Snapshot<'_>,
        demand: &'a Demand,
        when: When,
    ) -> Vec<Self> {
        let state = snapshot.state;
        let tally = |rule: Rule<'a>| {
            let domains = snapshot.domains(cluster, rule.topology_key());
            let mut tally = Self {
                own: rule.weight(state, demand, demand),
                counts: vec![0; domains.len],
                total: 0,
                histogram: BTreeMap::new(),
                rule,
                when,
                domains,
            };
            if let Rule::Spread(spread) = tally.rule {
                tally.keep_eligible(cluster, snapshot, demand, spread);
            }
            for other in cluster.templates() {
                let weight = tally.weight(state, demand, &other.demand);
                for ((slot, presence), pods) in other.counts.iter().take_while(|_| weight != 0) {
                    tally.add(*slot, *presence, weight * pods);
                }
            }
            tally
        };
        Rule::all(cluster, state, demand).into_iter().map(tally).collect()
    }

    /// Excludes the nodes that a spread constraint ignores, and initializes the tracking of the lowest per-domain pod
    /// count.
    fn keep_eligible(
        &mut self,
        cluster: &Cluster,
        snapshot: &mut Snapshot<'_>,
        demand: &Demand,
        spread: &Spread,
    ) {
        let labels: Vec<_> = demand
            .terms
            .spread
            .iter()
            .filter(|other| other.is_required == spread.is_required)
            .map(|other| snapshot.domains(cluster, &other.term.topology_key))
            .collect();
        let domains = Rc::make_mut(&mut self.domains);
        let mut eligible = vec![false; domains.len];
        for (slot, node) in cluster.nodes() {
            let counts = labels.iter().all(|label| label.of[slot.0].is_some())
                && (!spread.honours_affinity || demand.affinity.admits(&node.name, &node.labels))
                && (!spread.honours_taints || demand.blocking_taint(&node.taints).is_none());
            match domains.of[slot.0].filter(|_| counts) {
                Some(domain) => eligible[domain] = true,
                None => domains.of[slot.0] = None,
            }
        }
        let eligible: i64 = eligible.into_iter().map(i64::from).sum();
        if spread.is_required && eligible >= spread.min_domains {
            self.histogram.insert(0, eligible);
        }
    }

    /// How much one pod with the requirements `other` adds to this rule's count in its topology domain. `own` describes
    /// the pods being scheduled.
    pub(super) fn weight(&self, state: &State, own: &Demand, other: &Demand) -> i64 {
        self.rule.weight(state, own, other)
    }

    pub(super) fn add(&mut self, slot: Slot, presence: Presence, by: i64) {
        let is_ignored = match presence {
            Presence::Bound => false,
            Presence::Terminating => matches!(self.rule, Rule::Spread(_)),
            Presence::Nominated => self.when == When::Now && matches!(self.rule, Rule::Affinity(_)),
        };
        let Some(domain) = self.domain(slot).filter(|_| by != 0 && !is_ignored) else {
            return;
        };
        if !self.histogram.is_empty() {
            count(&mut self.histogram, self.counts[domain] + by, 1);
            count(&mut self.histogram, self.counts[domain], -1);
        }
        self.counts[domain] += by;
        self.total += by;
    }

    pub(super) fn domain(&self, slot: Slot) -> Option<usize> {
        self.domains.of[slot.0]
    }

    /// Whether placing one of the pods being scheduled also changes this rule's count for other nodes, because they
    /// share a topology domain.
    pub(super) fn is_shared(&self) -> bool {
        self.own != 0 && self.domains.are_shared
    }

    /// The lowest pod count of any topology domain, against which the skew is measured.
    pub(super) fn minimum(&self) -> i64 {
        self.histogram.keys().next().copied().unwrap_or(0)
    }

    /// Why this rule excludes a node for the next pod, if it does.
    pub(super) fn unfit(&self, slot: Slot) -> Option<Unfit> {
        let pods = self.domain(slot).map(|domain| self.counts[domain]);
        let has_pods = pods.is_some_and(|pods| pods > 0);
        match self.rule {
            Rule::Affinity(_) => {
                // If the pods have affinity to each other, the first one may go to any topology domain. Otherwise none
                // could ever start.
                let is_first = self.total == 0 && self.own > 0 && pods.is_some();
                (!has_pods && !is_first).then_some(Unfit::PodAffinity)
            }
            Rule::AntiAffinity(_) => has_pods.then_some(Unfit::PodAntiAffinity),
            Rule::Repulsion(_) => has_pods.then_some(Unfit::OthersAntiAffinity),
            Rule::Spread(spread) if spread.is_required => match pods {
                Some(pods) => {
                    (pods + self.own - self.minimum() > spread.max_skew).then_some(Unfit::Spread)
                }
                None => Some(Unfit::SpreadLabel),
            },
            Rule::Spread(_) | Rule::Preference(_) => None,
        }
    }

    /// This rule's preference score and crowding penalty for a node.
    pub(super) fn score(&self, slot: Slot) -> (i64, i64) {
        let pods = self.domain(slot).map(|domain| self.counts[domain]);
        match self.rule {
            Rule::Preference(_) => (pods.unwrap_or(0), 0),
            Rule::Spread(spread) if !spread.is_required => {
                (0, pods.map_or(UNLABELLED, |pods| pods * CROWDING / spread.max_skew))
            }
            Rule::Spread(_) | Rule::Affinity(_) | Rule::AntiAffinity(_) | Rule::Repulsion(_) => {
                (0, 0)
            }
        }
    }
}
