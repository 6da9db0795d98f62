use serde_json::{Value, json};
use skiff_api::{Key, Kind};

use super::node_of;
use crate::controllers::world::{World, summarize, with};

/// Returns a summary of the current pods, then lets the simulated agents start and remove pods.
fn step(world: &mut World) -> String {
    let pods = world.list(Kind::Pod);
    let mut seen: Vec<_> =
        pods.iter().map(|pod| format!("{}:{}", node_of(pod), summarize(pod))).collect();
    seen.sort();
    pods.iter().for_each(|pod| world.run(pod.key(), &node_of(pod), true));
    world.run_agent();
    seen.join(" ")
}

fn on_two_nodes(spec: Value) -> (World, Key) {
    let (mut world, key) = with(Kind::DaemonSet, spec);
    world.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n2"}}));
    world.settle();
    assert_eq!(step(&mut world), "n1:one? n2:one?");
    (world, key)
}

#[test]
fn an_update_goes_from_node_to_node() {
    let rows = [
        (json!({}), ["n1:one- n2:one", "n1:two? n2:one", "n1:two n2:one-"]),
        (json!({"type": "OnDelete"}), ["n1:one n2:one"; 3]),
        (
            json!({"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}),
            ["n1:one n1:two? n2:one", "n1:one- n1:two n2:one n2:two?", "n1:two n2:one- n2:two"],
        ),
    ];
    for (strategy, steps) in rows {
        let (mut world, key) = on_two_nodes(json!({"updateStrategy": strategy}));
        world.set_image(&key, "two");
        assert_eq!([(); 3].map(|()| step(&mut world)), steps);
    }
}

#[test]
fn a_daemon_pod_is_removed_only_by_an_untolerated_no_execute_taint() {
    let rows = [
        ("node.kubernetes.io/unreachable", "NoExecute", "n1:one n2:one", 2),
        ("mine", "NoSchedule", "n1:one n2:one", 1),
        ("mine", "NoExecute", "n1:one n2:one-", 1),
    ];
    for (taint, effect, pods, desired) in rows {
        let (mut world, key) = on_two_nodes(json!({}));
        world.patch(
            &Key::cluster(Kind::Node, "n2"),
            json!({"spec": {"taints": [{"key": taint, "effect": effect}]}}),
        );
        assert_eq!(step(&mut world), pods);
        assert_eq!(world.value(&key)["status"]["desiredNumberScheduled"], desired);
    }
}
