//! Counts of pods per domain, for the terms of one class of pods and for the terms of others that select it.
//!
//! They are summed from the counts that the cluster keeps per template and node; no pod is looked at.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::cluster::{Cluster, count};
use super::demand::Demand;
use super::filter::Snapshot;
use super::node::{Presence, Slot};
use super::terms::{Spread, Term};
use super::verdict::Unfit;
use crate::State;

/// What a pod in a domain costs under a preferred spread with a `maxSkew` of 1.
const CROWDING: i64 = 1 << 10;
/// What a node without the label of a preferred spread costs: more than any domain.
const UNLABELLED: i64 = 1 << 40;

/// When the pod is to run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum When {
    /// Nominated pods keep it away, but do not satisfy its affinity.
    Now,
    /// After a preemption, when nominated pods are bound.
    Later,
}

/// The values of a node label, numbered.
#[derive(Clone)]
pub(super) struct Domains {
    /// By slot.
    of: Vec<Option<usize>>,
    len: usize,
    /// Some domain has several nodes.
    are_shared: bool,
}

impl Domains {
    pub(super) fn read(cluster: &Cluster, key: &str) -> Self {
        let (mut of, mut numbers) = (vec![None; cluster.rows()], BTreeMap::new());
        for (slot, node) in cluster.nodes() {
            let next = numbers.len();
            of[slot.0] = node
                .labels
                .get(key)
                .map(|value| *numbers.entry(value).or_insert(next));
        }
        Self {
            len: numbers.len(),
            are_shared: of.iter().flatten().count() > numbers.len(),
            of,
        }
    }
}

/// What is counted, and what follows from the count.
enum Rule<'a> {
    Affinity(&'a Term),
    AntiAffinity(&'a Term),
    /// The required anti-affinity of other pods, for one topology key.
    Repulsion(Box<str>),
    /// The weights of the pod's own terms and of those of other pods, for one topology key.
    Preference(Box<str>),
    Spread(&'a Spread),
}

impl<'a> Rule<'a> {
    fn all(cluster: &Cluster, state: &State, demand: &'a Demand) -> Vec<Self> {
        let own = &demand.terms;
        let mut preferred: BTreeSet<_> = own
            .preferences()
            .map(|(_, term)| &term.topology_key)
            .collect();
        let mut repelled = BTreeSet::new();
        let selects = |term: &&Term| term.selects(state, demand);
        for other in cluster.templates().filter(|other| !other.counts.is_empty()) {
            let terms = &other.demand.terms;
            let attractions = terms.attractions().map(|(_, term)| term);
            preferred.extend(attractions.filter(selects).map(|term| &term.topology_key));
            repelled.extend(
                terms
                    .anti_affinity
                    .iter()
                    .filter(selects)
                    .map(|term| &term.topology_key),
            );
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

    /// What one pod of `other` adds to the count of its domain.
    fn weight(&self, state: &State, own: &Demand, other: &Demand) -> i64 {
        let applies =
            |term: &Term, to| *term.topology_key == *self.topology_key() && term.selects(state, to);
        match self {
            Self::Affinity(term) | Self::AntiAffinity(term) => term.selects(state, other).into(),
            Self::Spread(spread) => spread.term.selects(state, other).into(),
            Self::Repulsion(_) => other
                .terms
                .anti_affinity
                .iter()
                .any(|term| applies(term, own))
                .into(),
            Self::Preference(_) => {
                let ours = own
                    .terms
                    .preferences()
                    .filter(|(_, term)| applies(term, other));
                let theirs = other
                    .terms
                    .attractions()
                    .filter(|(_, term)| applies(term, own));
                ours.chain(theirs).map(|(weight, _)| weight).sum()
            }
        }
    }
}

/// One rule with its counts.
pub(super) struct Tally<'a> {
    rule: Rule<'a>,
    when: When,
    domains: Rc<Domains>,
    /// By domain.
    counts: Vec<i64>,
    total: i64,
    /// What a pod of the class itself adds.
    own: i64,
    /// How many domains have each count. Empty if the minimum is not needed, or is 0 by `minDomains`.
    histogram: BTreeMap<i64, i64>,
}

impl<'a> Tally<'a> {
    /// Counts for every rule that concerns a class of pods.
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
        Rule::all(cluster, state, demand)
            .into_iter()
            .map(tally)
            .collect()
    }

    /// Leaves out the nodes that a spread does not count, and begins the histogram.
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
                && (!spread.honours_taints || demand.kept_off(&node.taints).is_none());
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

    /// What one pod of `other` adds to the count of its domain.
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

    /// Whether placing a pod of the class changes the count for other nodes, too.
    pub(super) fn is_shared(&self) -> bool {
        self.own != 0 && self.domains.are_shared
    }

    /// The count against which the skew is measured.
    pub(super) fn minimum(&self) -> i64 {
        self.histogram.keys().next().copied().unwrap_or(0)
    }

    /// Why the rule keeps the next pod off a node.
    pub(super) fn unfit(&self, slot: Slot) -> Option<Unfit> {
        let pods = self.domain(slot).map(|domain| self.counts[domain]);
        let has_pods = pods.is_some_and(|pods| pods > 0);
        match self.rule {
            Rule::Affinity(_) => {
                // Pods that want each other could never start without a first one.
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

    /// How much the rule prefers a node, and how crowded it finds the node's domain.
    pub(super) fn score(&self, slot: Slot) -> (i64, i64) {
        let pods = self.domain(slot).map(|domain| self.counts[domain]);
        match self.rule {
            Rule::Preference(_) => (pods.unwrap_or(0), 0),
            Rule::Spread(spread) if !spread.is_required => (
                0,
                pods.map_or(UNLABELLED, |pods| pods * CROWDING / spread.max_skew),
            ),
            Rule::Spread(_) | Rule::Affinity(_) | Rule::AntiAffinity(_) | Rule::Repulsion(_) => {
                (0, 0)
            }
        }
    }
}
