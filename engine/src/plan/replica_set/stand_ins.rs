//! Pods that stand in for lost ones. A pod of which nothing is heard may run on: once it is back it
//! stays, as what ran before, and its stand-in goes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skiff_api::{Millis, Object};

use crate::plan::node_health::unsettled_until;
use crate::{Draft, State, Write};

/// The annotation of a stand-in: the name of the lost pod of the same set.
pub(super) const STANDS_IN_FOR: &str = "skiff.io/stands-in-for";

/// The name of the pod that this one stands in for.
pub(super) fn original(pod: &Object) -> Option<Arc<str>> {
    // Few pods have the annotation, and a search costs less than parsing.
    str::from_utf8(pod.body()).ok()?.find(STANDS_IN_FOR)?;
    let value = pod.to_value();
    let name = value["metadata"]["annotations"][STANDS_IN_FOR].as_str();
    name.map(Into::into)
}

/// Who stands in for whom among the pods of a set. Times say nothing of it: leaders' clocks differ.
pub(super) struct Chain(BTreeMap<Arc<str>, Option<Arc<str>>>);

impl Chain {
    /// The chain of these pods.
    pub(super) fn of<'a>(pods: impl Iterator<Item = &'a Object>) -> Self {
        Self(
            pods.map(|pod| (pod.key().name.clone(), original(pod)))
                .collect(),
        )
    }

    /// How many pods of the set there are for which this one stands in, one for the other.
    pub(super) fn length(&self, pod: &Object) -> usize {
        let next = |name: &Arc<str>| {
            let original = self.0.get(name)?.clone()?;
            self.0.contains_key(&original).then_some(original)
        };
        // Somebody may have written a circle.
        std::iter::successors(next(&pod.key().name), next)
            .take(self.0.len())
            .count()
    }
}

/// The lost pods for which none of the active ones stands in, stand-ins of others first.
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
    // A lost pod and its lost stand-in are one replica: the stand-in is the vacancy.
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

/// Makes plain replicas of the stand-ins whose originals are back, for a set that has grown and needs both.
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

/// A pod that is back and its stand-in, by their places among the active ones.
pub(super) struct Pair {
    pub(super) original: usize,
    pub(super) stand_in: usize,
    /// Which of the two goes is decided then.
    pub(super) until: Millis,
}

/// The pairs of which the first has been back for too short a time to stop the other.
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

/// Which of so many active pods are too many, if the first ones are to go first. A pod and its
/// stand-in are one replica until it is decided which of them stays.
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

/// Adds those that make one replica with the chosen ones.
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
