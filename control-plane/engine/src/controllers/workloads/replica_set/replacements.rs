//! Tracks the replacements of lost pods. A pod on an unreachable node may still be running. If it comes back, the
//! original is kept and its replacement is deleted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skiff_api::{Millis, Object};
use skiff_objects::Parse as _;

use crate::controllers::nodes::node_health::unsettled_until;
use crate::{Draft, State, Write};

/// The annotation on a replacement pod. Its value is the name of the lost pod (one on an unreachable node) that it
/// replaces.
pub(super) const REPLACES_ANNOTATION: &str = "skiff.io/stands-in-for";

/// The name of the pod that `pod` replaces.
pub(super) fn original(pod: &Object) -> Option<Arc<str>> {
    pod.annotation(REPLACES_ANNOTATION).map(Into::into)
}

/// Maps each pod of a ReplicaSet to the pod that it replaces. Creation times cannot tell which pod came first, because
/// different leaders' clocks may have set them.
pub(super) struct ReplacementChain(BTreeMap<Arc<str>, Option<Arc<str>>>);

impl ReplacementChain {
    /// Builds the map from the pods' annotations.
    pub(super) fn of<'a>(pods: impl Iterator<Item = &'a Object>) -> Self {
        Self(pods.map(|pod| (pod.key().name.clone(), original(pod))).collect())
    }

    /// How many existing pods `pod` replaces, directly or through other replacements.
    pub(super) fn length(&self, pod: &Object) -> usize {
        let next = |name: &Arc<str>| {
            let original = self.0.get(name)?.clone()?;
            self.0.contains_key(&original).then_some(original)
        };
        // Limit the length, because edited annotations could form a cycle.
        std::iter::successors(next(&pod.key().name), next).take(self.0.len()).count()
    }
}

/// The lost pods that have no active replacement. Those that are themselves replacements come first.
pub(super) fn unreplaced(lost: &[Object], active: &[Object]) -> Vec<Arc<str>> {
    if lost.is_empty() {
        return Vec::new();
    }
    let taken: BTreeSet<Arc<str>> = active.iter().filter_map(original).collect();
    let mut vacant: Vec<&Object> =
        lost.iter().filter(|pod| !taken.contains(&pod.key().name)).collect();
    let chain = ReplacementChain::of(lost.iter().chain(active));
    // If a lost pod's replacement is lost too, the two count as one replica. The next new pod should then replace the
    // replacement, so sort that first.
    let covered: BTreeSet<Arc<str>> = lost.iter().filter_map(original).collect();
    vacant.sort_by_cached_key(|pod| {
        (covered.contains(&pod.key().name), Reverse(chain.length(pod)), pod.key().clone())
    });
    vacant.iter().map(|pod| pod.key().name.clone()).collect()
}

/// Turns replacement pods into ordinary replicas if the pods they replaced have recovered. Used when the ReplicaSet was
/// scaled up and needs both pods.
pub(super) fn promote(active: &[Object]) -> impl Iterator<Item = Write> {
    let is_active = |name: Arc<str>| active.iter().any(|pod| pod.key().name == name);
    let doubles = active.iter().filter(move |pod| original(pod).is_some_and(is_active));
    doubles.filter_map(|pod| {
        let mut draft = Draft::of(pod);
        draft.annotate(REPLACES_ANNOTATION, None);
        draft.write()
    })
}

/// A recovered pod and its replacement, as indexes into the active pods.
pub(super) struct ReplacementPair {
    pub(super) original: usize,
    pub(super) replacement: usize,
    /// When to decide which of the two is deleted.
    pub(super) until: Millis,
}

/// The (original, replacement) pod pairs whose original recovered too recently for the replacement to be deleted.
pub(super) fn undecided(state: &State, active: &[Object], now: Millis) -> Vec<ReplacementPair> {
    let indexes: BTreeMap<&str, usize> =
        active.iter().enumerate().map(|(index, pod)| (&*pod.key().name, index)).collect();
    let pair = |(replacement, pod): (usize, &Object)| {
        let original = *indexes.get(&*original(pod)?)?;
        let node = active.get(original)?.pod()?.node.clone()?;
        // A replacement on the same node would be lost with the original, and each outage would add another.
        if pod.pod()?.node.as_ref() == Some(&node) {
            return None;
        }
        let until = unsettled_until(state, &node, now)?;
        Some(ReplacementPair { original, replacement, until })
    };
    active.iter().enumerate().filter_map(pair).collect()
}

/// The indexes of the surplus pods. `active` is the number of active pods, which are indexed in deletion order. Each
/// pair of a recovered pod and its replacement counts as one replica.
pub(super) fn surplus(pairs: &[ReplacementPair], active: usize, desired: usize) -> BTreeSet<usize> {
    let replicas = active.saturating_sub(pairs.len());
    let mut excess = replicas.saturating_sub(desired);
    let mut chosen = BTreeSet::new();
    for index in 0..active {
        if excess == 0 {
            break;
        }
        if chosen.insert(index) {
            excess -= 1;
            add_partners(pairs, &mut chosen);
        }
    }
    chosen
}

/// Adds to `chosen` every pod that is paired with a chosen pod, transitively.
fn add_partners(pairs: &[ReplacementPair], chosen: &mut BTreeSet<usize>) {
    loop {
        let before = chosen.len();
        for pair in pairs {
            if chosen.contains(&pair.original) || chosen.contains(&pair.replacement) {
                chosen.extend([pair.original, pair.replacement]);
            }
        }
        if chosen.len() == before {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
