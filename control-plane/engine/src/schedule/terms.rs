//! A pod's parsed pod affinity, anti-affinity and topology spread terms.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::{Key, Kind, LabelSelector, Object};
use skiff_objects::{PodAffinityTerm, PodSpec, TextList};

use super::demand::Demand;
use crate::State;

/// All pod affinity, anti-affinity and topology spread terms of one pod.
#[derive(Debug, Default)]
pub(super) struct Terms {
    pub(super) affinity: Vec<Term>,
    pub(super) anti_affinity: Vec<Term>,
    /// Preferred terms with their weights, which are negative for anti-affinity.
    pub(super) preferred: Vec<(i64, Term)>,
    pub(super) spread: Vec<Spread>,
    /// All pod label keys that the terms refer to.
    pub(super) label_keys: BTreeSet<Box<str>>,
}

/// A pod selector, and the node label whose values define the topology domains.
#[derive(Debug)]
pub(super) struct Term {
    pub(super) topology_key: Box<str>,
    /// `None` selects no pod.
    selector: Option<LabelSelector>,
    /// `matchLabelKeys` and `mismatchLabelKeys`, as (key, this pod's value, whether other pods must have the same
    /// value).
    own_labels: Vec<(Box<str>, Box<str>, bool)>,
    namespaces: Vec<Box<str>>,
    namespace_selector: Option<LabelSelector>,
}

/// A topology spread constraint.
#[derive(Debug)]
pub(super) struct Spread {
    pub(super) term: Term,
    pub(super) is_required: bool,
    pub(super) max_skew: i64,
    pub(super) min_domains: i64,
    pub(super) honours_affinity: bool,
    pub(super) honours_taints: bool,
}

impl Terms {
    /// Reads a pod's spec.
    pub(super) fn read(pod: &Object, spec: &PodSpec) -> Self {
        let mut terms = Self::default();
        let mut read = |term: &PodAffinityTerm| {
            terms.label_keys.extend(label_keys(term).map(Into::into));
            Term::read(pod, term)
        };
        for (side, sign, required) in [
            (spec.affinity().pod_affinity(), 1, &mut terms.affinity),
            (spec.affinity().pod_anti_affinity(), -1, &mut terms.anti_affinity),
        ] {
            for term in side.required_during_scheduling_ignored_during_execution() {
                required.push(read(term));
            }
            for entry in side.preferred_during_scheduling_ignored_during_execution() {
                let weight = sign * entry.weight().clamp(0, 100);
                terms.preferred.push((weight, read(entry.pod_affinity_term())));
            }
        }
        for entry in spec.topology_spread_constraints() {
            terms.spread.push(Spread {
                // A constraint selects pods by the same fields as a term.
                term: read(PodAffinityTerm::of(entry)),
                is_required: entry.when_unsatisfiable() != "ScheduleAnyway",
                max_skew: entry.max_skew().max(1),
                min_domains: entry.min_domains(),
                honours_affinity: entry.node_affinity_policy() != "Ignore",
                honours_taints: entry.node_taints_policy() == "Honor",
            });
        }
        terms
    }

    /// The weighted terms with which this pod, once placed, attracts or repels later pods. Required affinity has weight
    /// 1, as in Kubernetes.
    pub(super) fn attractions(&self) -> impl Iterator<Item = (i64, &Term)> {
        self.preferences().chain(self.affinity.iter().map(|term| (1, term)))
    }

    pub(super) fn preferences(&self) -> impl Iterator<Item = (i64, &Term)> {
        self.preferred.iter().map(|(weight, term)| (*weight, term))
    }

    /// Whether placing another pod can make this pod schedulable: it has required pod affinity or a required spread
    /// constraint.
    pub(super) fn need_others(&self) -> bool {
        !self.affinity.is_empty() || self.spread.iter().any(|spread| spread.is_required)
    }
}

impl Term {
    fn read(pod: &Object, term: &PodAffinityTerm) -> Self {
        let namespace_selector = selector(term.namespace_selector());
        let mut namespaces: Vec<Box<str>> = term.namespaces().iter().map(Into::into).collect();
        if namespaces.is_empty() && namespace_selector.is_none() {
            namespaces.push(pod.key().namespace.as_ref().into());
        }
        let own = |list: &TextList, equal| {
            list.iter()
                .filter_map(move |key| {
                    Some((key.into(), pod.meta().labels.get(key)?.into(), equal))
                })
                .collect::<Vec<_>>()
        };
        Self {
            topology_key: term.topology_key().into(),
            selector: selector(term.label_selector()),
            own_labels: own(term.match_label_keys(), true)
                .into_iter()
                .chain(own(term.mismatch_label_keys(), false))
                .collect(),
            namespaces,
            namespace_selector,
        }
    }

    /// Whether this term selects the pods of a template.
    pub(super) fn selects(&self, state: &State, pods: &Demand) -> bool {
        let (labels, mut own) = (&pods.labels, self.own_labels.iter());
        self.selector.as_ref().is_some_and(|selector| selector.matches(labels))
            && own.all(|(key, value, equal)| (labels.get(key) == Some(value)) == *equal)
            && self.covers(state, &pods.id.namespace)
    }

    fn covers(&self, state: &State, namespace: &str) -> bool {
        self.namespaces.iter().any(|name| **name == *namespace)
            || self.namespace_selector.as_ref().is_some_and(|selector| {
                let found = state.get(&Key::cluster(Kind::Namespace, namespace));
                found.is_some_and(|found| selector.matches(&found.meta().labels))
            })
    }
}

fn selector(value: &Value) -> Option<LabelSelector> {
    value.as_object()?;
    LabelSelector::from_json(value).ok()
}

fn label_keys(term: &PodAffinityTerm) -> impl Iterator<Item = &str> {
    let expressions = term.label_selector().match_expressions().iter();
    term.label_selector()
        .match_labels()
        .entries()
        .map(|(key, _)| key)
        .chain(expressions.map(|expression| expression.key()))
        .chain(term.match_label_keys().iter())
        .chain(term.mismatch_label_keys().iter())
}
