//! The node CIDR allocator: assigns each node a range of pod addresses.
//!
//! All nodes share one work queue key, because two nodes reconciled separately on the same snapshot would get the same
//! range. A range is released only when its node is deleted.

use std::collections::BTreeSet;

use serde_json::json;
use skiff_api::{Key, Kind, Object};
use skiff_objects::Node;

use crate::controllers::{Controller, Reconciliation, warning};
use crate::policy::network::{Range, Settings};
use crate::state::State;
use crate::state::apply::Change;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;

/// The controller's name in events, as in Kubernetes.
const SOURCE: &str = "cidrAllocator";

/// The maximum number of nodes updated by one command. The next pass continues.
const BURST: usize = 500;

pub(crate) const CONTROLLER: Controller =
    Controller { name: "node_cidr", wakes, resync: |_| vec![all_nodes()], reconcile };

/// The single work queue key that stands for all nodes. Its name is empty, so it cannot collide with a real node.
fn all_nodes() -> Key {
    Key::cluster(Kind::Node, "")
}

fn wakes(_state: &State, change: &Change) -> Vec<Key> {
    if change.key().kind != Kind::Node {
        return Vec::new();
    }
    // A deleted node frees its range for a node that has none.
    let concerned = change.now.as_ref().is_none_or(needs_range);
    concerned.then(all_nodes).into_iter().collect()
}

fn range(node: &Object) -> Option<&str> {
    node.node()?.pod_cidr.as_deref()
}

fn needs_range(node: &Object) -> bool {
    range(node).is_none() && node.meta().deletion.is_none()
}

fn reconcile(state: &State, _key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let nodes = || state.list(Kind::Node, None);
    let mut lacking = nodes().filter(|node| needs_range(node)).peekable();
    if lacking.peek().is_none() {
        return result;
    }
    let settings = Settings::read(state);
    let taken = nodes().filter_map(|node| range(node)?.parse().ok());
    let (taken, odd): (BTreeSet<Range>, BTreeSet<Range>) =
        taken.partition(|range: &Range| range.prefix() == settings.node_prefix);
    let ranges = settings.pods.split(settings.node_prefix);
    // Ranges with a non-standard prefix length were set manually. There are few of them, so a linear overlap check is
    // enough.
    let mut free = ranges
        .filter(|range| !taken.contains(range) && !odd.iter().any(|other| other.overlaps(*range)));
    for node in lacking {
        if result.writes.len() == BURST {
            result.requeue(stamper.at());
            break;
        }
        match free.next() {
            Some(range) => {
                let mut draft = Draft::of(node);
                let text = range.to_string();
                draft.edit::<Node>().spec_mut().set_pod_cidr(text.as_str());
                draft.edit::<Node>().spec_mut().set_pod_cidrs(json!([text]));
                result.change(draft);
            }
            None => {
                let (name, prefix, pods) = (&node.key().name, settings.node_prefix, settings.pods);
                let message = format!(
                    "Node {name} has no addresses for its pods: every /{prefix} range of {pods} is in use"
                );
                let note = warning(node, SOURCE, "CIDRNotAvailable", &message);
                result.note_once(state, &note, stamper);
            }
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::world::World;

    /// Formats each node as `name=podCIDR`.
    fn ranges(world: &World) -> Vec<String> {
        let nodes = world.state.list(Kind::Node, None);
        nodes.map(|node| format!("{}={}", node.key().name, range(node).unwrap_or("-"))).collect()
    }

    fn node(world: &mut World, name: &str, cidr: Option<&str>) {
        let mut value = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}});
        if let Some(cidr) = cidr {
            value["spec"] = json!({"podCIDR": cidr, "podCIDRs": [cidr]});
        }
        world.put(value);
    }

    #[test]
    fn each_node_gets_a_range_of_its_own() {
        let mut world = World::new(1);
        world.put(json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "skiff-network", "namespace": "kube-system"},
            "data": {"podCIDR": "10.9.0.0/22"}}));
        node(&mut world, "n2", Some("10.9.1.0/24"));
        node(&mut world, "n3", None);
        world.step(&CONTROLLER, &all_nodes());
        let three = ["n1=10.9.0.0/24", "n2=10.9.1.0/24", "n3=10.9.2.0/24"];
        assert_eq!(ranges(&world), three);
        node(&mut world, "n4", None);
        node(&mut world, "n5", None);
        world.step(&CONTROLLER, &all_nodes());
        assert_eq!(ranges(&world).last().unwrap(), "n5=-");
        let events = || world.state.list(Kind::Event, Some("default"));
        let told: Vec<_> = events().map(|event| event.to_value()["message"].clone()).collect();
        assert_eq!(
            told,
            ["Node n5 has no addresses for its pods: every /24 range of 10.9.0.0/22 is in use"]
        );
        let n2 = world.state.get(&Key::cluster(Kind::Node, "n2")).unwrap().clone();
        world.apply(vec![crate::Write::remove(&n2)]);
        world.step(&CONTROLLER, &all_nodes());
        assert_eq!(ranges(&world).last().unwrap(), "n5=10.9.1.0/24", "left by n2");
    }

    #[test]
    fn manually_assigned_ranges_are_avoided() {
        let mut world = World::new(1);
        node(&mut world, "n2", Some("10.42.0.0/23"));
        node(&mut world, "n3", Some("10.42.2.128/25"));
        node(&mut world, "n4", Some("somewhere"));
        world.step(&CONTROLLER, &all_nodes());
        assert_eq!(ranges(&world).first().unwrap(), "n1=10.42.3.0/24");
    }
}
