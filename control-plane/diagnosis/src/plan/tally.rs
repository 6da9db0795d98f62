//! Follows the changes of a forecast.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skiff_api::{Key, Kind, Object, Uid};
use skiff_engine::object::owners;
use skiff_engine::{Change, State};
use skiff_objects::Parse as _;

/// What a forecast has touched.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) pods: BTreeMap<Uid, Touched>,
    /// For each workload, the change in its ready pods: now, and at its lowest.
    pub(super) ready: BTreeMap<Key, (i64, i64)>,
    /// For each workload, the time at which its ready pods rose from their lowest number.
    pub(super) recovered: BTreeMap<Key, Duration>,
    pub(super) others: BTreeSet<Key>,
}

pub(super) struct Touched {
    pub(super) workload: Key,
    /// The pod before the forecast.
    pub(super) first: Option<Object>,
    pub(super) last: Option<Object>,
    pub(super) is_preempted: bool,
}

pub(super) fn is_ready(pod: &Object) -> bool {
    pod.meta().deletion.is_none() && pod.pod().is_some_and(|view| view.ready)
}

/// The node of a pod that is neither deleted nor finished; empty if it has none.
pub(super) fn active_on(pod: Option<&Object>) -> Option<&str> {
    let view = pod.filter(|pod| pod.meta().deletion.is_none())?.pod()?;
    (!view.phase.is_terminal()).then(|| view.node.as_deref().unwrap_or_default())
}

impl Tally {
    /// The workloads whose pods have changed.
    pub(super) fn workloads(&self) -> impl Iterator<Item = &Key> {
        self.pods.values().map(|pod| &pod.workload)
    }

    pub(super) fn observe(
        &mut self,
        [state, base]: [&State; 2],
        change: &Change,
        elapsed: Duration,
    ) {
        let object = change.object();
        if object.kind() != Kind::Pod {
            self.others.insert(object.key().clone());
            return;
        }
        let pod = self.pods.entry(object.meta().uid.clone()).or_insert_with(|| Touched {
            workload: change
                .was
                .as_ref()
                .map_or_else(|| owners::top(state, object), |was| owners::top(base, was))
                .key()
                .clone(),
            first: change.was.clone(),
            last: None,
            is_preempted: false,
        });
        pod.last.clone_from(&change.now);
        pod.is_preempted |= object.meta().deletion.is_some()
            && object
                .parse_condition("DisruptionTarget")
                .is_some_and(|target| target.reason() == "PreemptionByScheduler");
        let [was, now] =
            [&change.was, &change.now].map(|side| i64::from(side.as_ref().is_some_and(is_ready)));
        if was != now {
            let (change, lowest) = self.ready.entry(pod.workload.clone()).or_default();
            if *change == *lowest && now > was {
                self.recovered.insert(pod.workload.clone(), elapsed);
            }
            *change += now - was;
            *lowest = (*lowest).min(*change);
        }
    }
}
