//! The DaemonSet controller: keeps one pod on each node that the template allows. Each pod is pinned to its node by
//! node affinity, and the scheduler binds it once the node has capacity.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde_json::json;
use skiff_api::json::text;
use skiff_api::{Key, Kind, Object};
use skiff_objects::{Pod, PodSpec, Toleration};

use super::workload::revisions::{self, LABEL, TemplateRevision};
use super::workload::{self, Workload, has_ended, is_deleted, is_ready, reload};
use crate::controllers::{Controller, all};
use crate::object::share::{Round, scaled};
use crate::schedule::daemon::{DaemonEligibility, daemon_eligibility};
use crate::{Change, State};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
/// The `node.kubernetes.io/` taints that every DaemonSet pod tolerates, as in Kubernetes.
const TOLERATED: [(&str, &str); 6] = [
    ("not-ready", "NoExecute"),
    ("unreachable", "NoExecute"),
    ("disk-pressure", "NoSchedule"),
    ("memory-pressure", "NoSchedule"),
    ("pid-pressure", "NoSchedule"),
    ("unschedulable", "NoSchedule"),
];

pub(crate) const CONTROLLER: Controller = Controller {
    name: "daemon_set",
    wakes,
    resync: |state| all(state, Kind::DaemonSet),
    reconcile: workload::reconcile,
};

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let mut keys = workload::wakes(state, change, Kind::DaemonSet);
    match change.key().kind {
        Kind::Node => keys.extend(all(state, Kind::DaemonSet)),
        Kind::ConfigMap | Kind::Secret => {
            keys.extend(reload::wakes(state, change, Kind::DaemonSet))
        }
        _ => {}
    }
    keys
}

/// A node that should run a pod of the DaemonSet, with the DaemonSet's pods on it.
struct NodePods<'a> {
    node: &'a str,
    /// The oldest active pod of the latest revision.
    new: Option<&'a Object>,
    /// The oldest active pod of any other revision.
    old: Option<&'a Object>,
    /// Pods that have terminated, are being deleted, or are duplicates.
    spare: Vec<&'a Object>,
}

impl<'a> NodePods<'a> {
    fn new(node: &'a str, mut pods: Vec<&'a Object>, latest: &TemplateRevision) -> Self {
        pods.sort_by_key(|pod| pod.meta().created);
        let mut take = |is_new| {
            let place = pods
                .iter()
                .position(|pod| !is_deleted(pod) && !has_ended(pod) && latest.has(pod) == is_new);
            place.map(|place| pods.remove(place))
        };
        Self { node, new: take(true), old: take(false), spare: pods }
    }

    fn serving(&self) -> Option<&'a Object> {
        self.old.or(self.new)
    }
}

pub(crate) fn decide(set: &mut Workload<'_>, pods: &[&Object]) {
    let (latest, _) = revisions::sync(set, pods);
    let mut spec = latest.template.spec().clone();
    tolerate(&mut spec);
    let eligibility = daemon_eligibility(&spec);
    let mut strays: BTreeMap<String, Vec<&Object>> = BTreeMap::new();
    for pod in pods {
        strays.entry(node_of(pod)).or_default().push(pod);
    }
    let (mut targets, mut kept) = (Vec::new(), 0);
    for node in set.state.list(Kind::Node, None) {
        let name = &*node.key().name;
        match eligibility(node) {
            DaemonEligibility::Wanted => {
                targets.push(NodePods::new(name, strays.remove(name).unwrap_or_default(), &latest))
            }
            DaemonEligibility::Kept => kept += usize::from(strays.remove(name).is_some()),
            DaemonEligibility::Unwanted => {}
        }
    }
    if set.may_change_pods() {
        strays.values().flatten().for_each(|pod| set.delete(pod));
        for node in roll(set, &targets) {
            let mut pod = set.next_pod("").with_label(LABEL, &latest.label);
            let spec = pod.edit::<Pod>().spec_mut();
            tolerate(spec);
            let only = json!({"key": "metadata.name", "operator": "In", "values": [node]});
            spec.affinity_mut().node_affinity_mut()[REQUIRED] =
                json!({"nodeSelectorTerms": [{"matchFields": [only]}]});
            if set.create(pod).is_none() {
                break;
            }
        }
    }
    report(set, &targets, kept + strays.len());
    set.result.requeue_if_written(set.now());
}

fn tolerate(spec: &mut PodSpec) {
    let mut all = spec.tolerations().to_vec();
    let network = spec.host_network().then_some(("network-unavailable", "NoSchedule"));
    for (key, effect) in TOLERATED.into_iter().chain(network) {
        let key = format!("node.kubernetes.io/{key}");
        all.retain(|other| other.key() != key || other.effect() != effect);
        all.push(Toleration(json!({"key": key, "operator": "Exists", "effect": effect})));
    }
    spec.set_tolerations(all);
}

/// The node that a DaemonSet pod is bound to, or else the node that its affinity targets.
fn node_of(pod: &Object) -> String {
    if let Some(node) = pod.pod().and_then(|view| view.node.as_deref()) {
        return node.to_owned();
    }
    let pointer = format!(
        "/spec/affinity/nodeAffinity/{REQUIRED}/nodeSelectorTerms/0/matchFields/0/values/0"
    );
    text(&pod.to_value(), &pointer).to_owned()
}

/// Advances the rollout: deletes surplus and outdated pods, and returns the nodes that need a new pod.
fn roll<'a>(set: &mut Workload<'_>, targets: &[NodePods<'a>]) -> Vec<&'a str> {
    let strategy = set.spec.update_strategy();
    let nodes = i64::try_from(targets.len()).unwrap_or(i64::MAX);
    let bound =
        |name| strategy.rolling_update().get(name).map_or(0, |most| scaled(most, nodes, Round::Up));
    let surges = bound("maxSurge") > 0;
    let mut left = bound(if surges { "maxSurge" } else { "maxUnavailable" });
    for node_pods in targets {
        let is_down = !node_pods.serving().is_some_and(|pod| set.is_available(pod));
        left -=
            i64::from(if surges { node_pods.old.and(node_pods.new).is_some() } else { is_down });
    }
    let mut need_pod = Vec::new();
    for node_pods in targets {
        for pod in &node_pods.spare {
            if !has_ended(pod) || set.may_replace(pod) {
                set.delete(pod);
            }
        }
        match (node_pods.old, node_pods.new) {
            (None, None) if node_pods.spare.is_empty() => need_pod.push(node_pods.node),
            (Some(old), Some(new)) if set.is_available(new) || !is_ready(old) => set.delete(old),
            (Some(old), None) if strategy.type_() != "OnDelete" => {
                let is_up = set.is_available(old);
                if is_up && (left <= 0 || !node_pods.spare.is_empty()) {
                    continue;
                }
                left -= i64::from(is_up);
                if surges && is_up { need_pod.push(node_pods.node) } else { set.delete(old) }
            }
            (None | Some(_), _) => {}
        }
    }
    need_pod
}

fn report(set: &mut Workload<'_>, targets: &[NodePods<'_>], misplaced: usize) {
    let serving = || targets.iter().filter_map(NodePods::serving);
    let available = serving().filter(|pod| set.is_available(pod)).count();
    let updated =
        targets.iter().filter(|node_pods| node_pods.new.is_some() && node_pods.old.is_none());
    set.report("desiredNumberScheduled", Some(targets.len()));
    set.report("currentNumberScheduled", Some(serving().count()));
    let ready = serving().filter(|pod| is_ready(pod)).count();
    set.report("numberReady", Some(ready));
    set.report("numberMisscheduled", Some(misplaced));
    set.count("updatedNumberScheduled", updated.count());
    set.count("numberAvailable", available);
    set.count("numberUnavailable", targets.len() - available);
}
