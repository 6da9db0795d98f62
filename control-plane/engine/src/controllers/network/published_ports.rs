//! Records on which node each published port of a Compose project is open, so that the scheduler returns the next pod
//! with that port there. The record outlasts the pods and their workloads.

use std::collections::BTreeMap;

use skiff_api::{Key, Kind, Phase};

use crate::controllers::{Controller, Reconciliation, all};
use crate::policy::network::published::{self, NODES};
use crate::state::apply::Change;
use crate::{Draft, Stamper, State};

/// A record with more ports forgets those that are closed. The annotations of an object must stay below 256 KiB.
const PORTS_MAX: usize = 2000;

pub(crate) const CONTROLLER: Controller = Controller {
    name: "published-ports",
    wakes,
    resync: |state| all(state, Kind::Namespace),
    reconcile,
};

fn wakes(_: &State, change: &Change) -> Vec<Key> {
    let mut sides = [&change.was, &change.now].into_iter().flatten();
    if sides.all(|object| published::ports(object).is_empty()) {
        return Vec::new();
    }
    vec![Key::cluster(Kind::Namespace, &change.key().namespace)]
}

fn reconcile(state: &State, key: &Key, _: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let Some(namespace) = state.get(key) else {
        return result;
    };
    let open = open_ports(state, &key.name);
    let stored = published::record(namespace);
    let mut record = stored.clone();
    if record.len() > PORTS_MAX {
        record.retain(|port, _| open.contains_key(port));
    }
    for (port, nodes) in open {
        let is_still_there = record.get(&port).is_some_and(|node| nodes.contains(&node.as_str()));
        if !is_still_there && let Some(node) = nodes.first() {
            record.insert(port, (*node).to_owned());
        }
    }
    if record != stored {
        let mut draft = Draft::of(namespace);
        draft.annotate(NODES, Some(&serde_json::json!(record).to_string()));
        result.change(draft);
    }
    result
}

/// The nodes of the running pods with each port.
fn open_ports<'a>(state: &'a State, namespace: &'a str) -> BTreeMap<String, Vec<&'a str>> {
    let mut open = BTreeMap::<String, Vec<&str>>::new();
    for pod in state.list(Kind::Pod, Some(namespace)) {
        if let Some(view) = pod.pod()
            && let Some(node) = view.node.as_deref()
            && view.phase == Phase::Running
            && !view.lost
            && pod.meta().deletion.is_none()
        {
            for port in published::ports(pod) {
                open.entry(port).or_default().push(node);
            }
        }
    }
    open
}
