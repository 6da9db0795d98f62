//! The DaemonSet controller: keeps one pod on each node that the template allows. Each pod is pinned to its node by
//! node affinity, and the scheduler binds it once the node has capacity.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skiff_api::json::{flag, items, text};
use skiff_api::{Key, Kind, Object};

use super::workload::revisions::{self, LABEL, Revision};
use super::workload::{self, Workload, has_ended, is_deleted, is_ready, reload};
use super::{Controller, all};
use crate::schedule::daemon::{Welcome, welcome};
use crate::share::{Round, scaled};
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

pub(super) const CONTROLLER: Controller = Controller {
    name: "daemon_set",
    wakes,
    resync: |state| all(state, Kind::DaemonSet),
    plan: workload::plan,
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
struct Post<'a> {
    node: &'a str,
    /// The oldest active pod of the latest revision.
    new: Option<&'a Object>,
    /// The oldest active pod of any other revision.
    old: Option<&'a Object>,
    /// Pods that have terminated, are being deleted, or are duplicates.
    spare: Vec<&'a Object>,
}

impl<'a> Post<'a> {
    fn new(node: &'a str, mut pods: Vec<&'a Object>, latest: &Revision) -> Self {
        pods.sort_by_key(|pod| pod.meta().created);
        let mut take = |is_new| {
            let place = pods
                .iter()
                .position(|pod| !is_deleted(pod) && !has_ended(pod) && latest.has(pod) == is_new);
            place.map(|place| pods.remove(place))
        };
        Self {
            node,
            new: take(true),
            old: take(false),
            spare: pods,
        }
    }

    fn serving(&self) -> Option<&'a Object> {
        self.old.or(self.new)
    }
}

pub(super) fn decide(set: &mut Workload<'_>, pods: &[&Object]) {
    let (latest, _) = revisions::sync(set, pods);
    let mut spec = latest.template["spec"].clone();
    tolerate(&mut spec);
    let welcome = welcome(&spec);
    let mut strays: BTreeMap<String, Vec<&Object>> = BTreeMap::new();
    for pod in pods {
        strays.entry(node_of(pod)).or_default().push(pod);
    }
    let (mut posts, mut kept) = (Vec::new(), 0);
    for node in set.state.list(Kind::Node, None) {
        let name = &*node.key().name;
        match welcome(node) {
            Welcome::Wanted => posts.push(Post::new(
                name,
                strays.remove(name).unwrap_or_default(),
                &latest,
            )),
            Welcome::Kept => kept += usize::from(strays.remove(name).is_some()),
            Welcome::Unwanted => {}
        }
    }
    if set.is_acting() {
        strays.values().flatten().for_each(|pod| set.delete(pod));
        for node in roll(set, &posts) {
            let mut pod = set.next_pod("").with_label(LABEL, &latest.label);
            let spec = &mut pod.value["spec"];
            tolerate(spec);
            let only = json!({"key": "metadata.name", "operator": "In", "values": [node]});
            spec["affinity"]["nodeAffinity"][REQUIRED] =
                json!({"nodeSelectorTerms": [{"matchFields": [only]}]});
            if set.create(pod).is_none() {
                break;
            }
        }
    }
    report(set, &posts, kept + strays.len());
    set.plan.again_if_written(set.now());
}

fn tolerate(spec: &mut Value) {
    let mut all = items(spec, "/tolerations").to_vec();
    let network = flag(spec, "/hostNetwork").then_some(("network-unavailable", "NoSchedule"));
    for (key, effect) in TOLERATED.into_iter().chain(network) {
        let key = format!("node.kubernetes.io/{key}");
        all.retain(|other| other["key"] != key || other["effect"] != effect);
        all.push(json!({"key": key, "operator": "Exists", "effect": effect}));
    }
    spec["tolerations"] = all.into();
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
fn roll<'a>(set: &mut Workload<'_>, posts: &[Post<'a>]) -> Vec<&'a str> {
    let strategy = &set.spec["updateStrategy"];
    let nodes = i64::try_from(posts.len()).unwrap_or(i64::MAX);
    let bound = |name| {
        strategy["rollingUpdate"]
            .get(name)
            .map_or(0, |most| scaled(most, nodes, Round::Up))
    };
    let surges = bound("maxSurge") > 0;
    let mut left = bound(if surges { "maxSurge" } else { "maxUnavailable" });
    for post in posts {
        let is_down = !post.serving().is_some_and(|pod| set.is_available(pod));
        left -= i64::from(if surges {
            post.old.and(post.new).is_some()
        } else {
            is_down
        });
    }
    let mut lacking = Vec::new();
    for post in posts {
        for pod in &post.spare {
            if !has_ended(pod) || set.may_replace(pod) {
                set.delete(pod);
            }
        }
        match (post.old, post.new) {
            (None, None) if post.spare.is_empty() => lacking.push(post.node),
            (Some(old), Some(new)) if set.is_available(new) || !is_ready(old) => set.delete(old),
            (Some(old), None) if strategy["type"] != "OnDelete" => {
                let is_up = set.is_available(old);
                if is_up && (left <= 0 || !post.spare.is_empty()) {
                    continue;
                }
                left -= i64::from(is_up);
                if surges && is_up {
                    lacking.push(post.node)
                } else {
                    set.delete(old)
                }
            }
            (None | Some(_), _) => {}
        }
    }
    lacking
}

fn report(set: &mut Workload<'_>, posts: &[Post<'_>], misplaced: usize) {
    let serving = || posts.iter().filter_map(Post::serving);
    let available = serving().filter(|pod| set.is_available(pod)).count();
    let updated = posts
        .iter()
        .filter(|post| post.new.is_some() && post.old.is_none());
    set.report("desiredNumberScheduled", Some(posts.len()));
    set.report("currentNumberScheduled", Some(serving().count()));
    set.report(
        "numberReady",
        Some(serving().filter(|pod| is_ready(pod)).count()),
    );
    set.report("numberMisscheduled", Some(misplaced));
    set.count("updatedNumberScheduled", updated.count());
    set.count("numberAvailable", available);
    set.count("numberUnavailable", posts.len() - available);
}
