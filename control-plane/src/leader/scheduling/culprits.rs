//! Finds the pending pods on which the scheduler panics, by scheduling fewer and fewer of them. Never proposes the
//! resulting writes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use skiff_api::{Key, Kind};
use skiff_engine::State;
use skiff_engine::schedule::Cluster;

use super::Schedule;
use crate::leader::BATCH;
use crate::leader::panics::{Panic, catch};
use crate::util::stamper;

/// Each trial reads all pods. After this many splits, a set that still panics is left out as a whole.
const SPLITS_MAX: usize = 32;

/// The pods to leave out; none if the scheduler also panics without any pending pod.
pub(super) fn find(state: &State, schedule: Schedule) -> BTreeMap<Key, Panic> {
    // The pods of one workload are alike, so they are tried together.
    let mut workloads = BTreeMap::<_, Vec<Key>>::new();
    for pod in state.list(Kind::Pod, None) {
        if pod.pod().is_some_and(|view| view.node.is_none()) {
            let owner = pod.meta().controller().map_or(&pod.meta().uid, |owner| &owner.uid);
            workloads.entry(owner).or_default().push(pod.key().clone());
        }
    }
    let workloads: Vec<_> = workloads.into_values().collect();
    let pending: BTreeSet<_> = workloads.concat().into_iter().collect();
    let trial = |some: &[Vec<Key>]| {
        let tried: BTreeSet<_> = some.concat().into_iter().collect();
        catch(|| {
            let mut cluster = Cluster::without(state, &pending - &tried);
            // A pass takes at least `BATCH` pods.
            for _ in 0..=tried.len() / BATCH {
                schedule(&mut cluster, state, &mut stamper());
            }
        })
    };
    let mut culprits = BTreeMap::new();
    let mut suspects: VecDeque<_> =
        trial(&[]).is_ok().then_some(workloads.as_slice()).into_iter().collect();
    let mut splits = 0;
    while let Some(some) = suspects.pop_front() {
        let Err(panic) = trial(some) else { continue };
        if some.len() > 1 && splits < SPLITS_MAX {
            splits += 1;
            suspects.extend(some.chunks(some.len().div_ceil(2)));
        } else {
            culprits.extend(some.concat().into_iter().map(|key| (key, panic.clone())));
        }
    }
    culprits
}
