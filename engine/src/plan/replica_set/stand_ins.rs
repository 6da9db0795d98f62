//! Tracks the replacements of lost pods. A pod on an unreachable node may still be running. If it comes back, the
//! original is kept and its replacement is deleted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skiff_api::{Millis, Object};

use crate::plan::node_health::unsettled_until;
use crate::{Draft, State, Write};

/// The annotation of a replacement pod: the name of the lost pod in the same set that it replaces.
pub(super) const STANDS_IN_FOR: &str = "skiff.io/stands-in-for";

/// The name of the pod that `pod` replaces.
pub(super) fn original(pod: &Object) -> Option<Arc<str>> {
    // Few pods have the annotation, and a substring search is cheaper than parsing.
    str::from_utf8(pod.body()).ok()?.find(STANDS_IN_FOR)?;
    let value = pod.to_value();
    let name = value["metadata"]["annotations"][STANDS_IN_FOR].as_str();
    name.map(Into::into)
}

/// Maps each pod of a set to the pod that it replaces. Creation times cannot be used for this, because leaders' clocks
/// differ.
pub(super) struct Chain(BTreeMap<Arc<str>, Option<Arc<str>>>);

impl Chain {
    /// Builds the map from the pods' annotations.
    pub(super) fn of<'a>(pods: impl Iterator<Item = &'a Object>) -> Self {
        Self(
            pods.map(|pod| (pod.key().name.clone(), original(pod)))
                .collect(),
        )
    }

    /// How many existing pods `pod` replaces, directly or through other replacements.
    pub(super) fn length(&self, pod: &Object) -> usize {
        let next = |name: &Arc<str>| {
            let original = self.0.get(name)?.clone()?;
            self.0.contains_key(&original).then_some(original)
        };
        // Limit the length, because edited annotations could form a cycle.
        std::iter::successors(next(&pod.key().name), next)
            .take(self.0.len())
            .count()
    }
}

/// The lost pods that have no active replacement. Those that are themselves replacements come first.
pub(super) fn vacancies(lost: &[Object], active: &[Object]) -> Vec<Arc<str>> {
    if lost.is_empty() {
        return Vec::new();
    }
    let taken: BTreeSet<Arc<str>> = active.iter().filter_map(original).collect();
    let mut vacant: Vec<&Object> = lost
        .iter()
        .filter(|pod| !taken.contains(&pod.key().name))
        .collect();
    let chain = Chain::of(lost.iter().chain(active));
    // A lost pod and its lost replacement count as one replica, so it is the replacement that needs replacing.
    let covered: BTreeSet<Arc<str>> = lost.iter().filter_map(original).collect();
    vacant.sort_by_cached_key(|pod| {
        (
            covered.contains(&pod.key().name),
            Reverse(chain.length(pod)),
            pod.key().clone(),
        )
    });
    vacant.iter().map(|pod| pod.key().name.clone()).collect()
}

/// Turns replacements whose originals are back into ordinary replicas. Used when the set was scaled up and needs both.
pub(super) fn promote(active: &[Object]) -> impl Iterator<Item = Write> {
    let is_active = |name: Arc<str>| active.iter().any(|pod| pod.key().name == name);
    let doubles = active
        .iter()
        .filter(move |pod| original(pod).is_some_and(is_active));
    doubles.filter_map(|pod| {
        let mut draft = Draft::of(pod);
        draft.annotate(STANDS_IN_FOR, None);
        draft.write()
    })
}

/// A recovered pod and its replacement, as indexes into the active pods.
pub(super) struct Pair {
    pub(super) original: usize,
    pub(super) stand_in: usize,
    /// When to decide which of the two is deleted.
    pub(super) until: Millis,
}

/// The pairs whose original recovered too recently for the replacement to be deleted.
pub(super) fn undecided(state: &State, active: &[Object], now: Millis) -> Vec<Pair> {
    let places: BTreeMap<&str, usize> = active
        .iter()
        .enumerate()
        .map(|(place, pod)| (&*pod.key().name, place))
        .collect();
    let pair = |(stand_in, pod): (usize, &Object)| {
        let original = *places.get(&*original(pod)?)?;
        let node = active.get(original)?.pod()?.node.clone()?;
        let until = unsettled_until(state, &node, now)?;
        Some(Pair {
            original,
            stand_in,
            until,
        })
    };
    active.iter().enumerate().filter_map(pair).collect()
}

/// The indexes of the surplus pods among `active` pods, which are sorted in deletion order. An undecided pair counts as
/// one replica.
pub(super) fn surplus(pairs: &[Pair], active: usize, desired: usize) -> BTreeSet<usize> {
    let replicas = active.saturating_sub(pairs.len());
    let mut excess = replicas.saturating_sub(desired);
    let mut chosen = BTreeSet::new();
    for place in 0..active {
        if excess == 0 {
            break;
        }
        if chosen.insert(place) {
            excess -= 1;
            add_partners(pairs, &mut chosen);
        }
    }
    chosen
}

/// Adds to `chosen` every pod that is paired with a chosen pod, transitively.
fn add_partners(pairs: &[Pair], chosen: &mut BTreeSet<usize>) {
    loop {
        let before = chosen.len();
        for pair in pairs {
            if chosen.contains(&pair.original) || chosen.contains(&pair.stand_in) {
                chosen.extend([pair.original, pair.stand_in]);
            }
        }
        if chosen.len() == before {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
