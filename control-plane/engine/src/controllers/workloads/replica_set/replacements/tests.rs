use std::time::Duration;

use serde_json::json;
use skiff_api::{Key, Kind, NODE_LOST, UNREACHABLE};

use super::*;
use crate::controllers::world::{World, template};

/// Test fixture: a ReplicaSet whose pods are all ready, each on its own node (`n0`, `n1`, …).
struct Fixture {
    world: World,
    first: Vec<Key>,
}

impl Fixture {
    fn new(replicas: usize) -> Self {
        let mut world = World::new(1);
        world.put(json!({"apiVersion": "apps/v1", "kind": "ReplicaSet",
            "metadata": {"name": "rs", "namespace": "d", "generation": 1},
            "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": "a"}},
                "template": template("a", "i")}}));
        world.settle();
        let first: Vec<Key> = world.active().iter().map(|pod| pod.key().clone()).collect();
        for (number, pod) in first.iter().enumerate() {
            let node = format!("n{number}");
            if number != 1 {
                world.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": node}}));
            }
            world.run(pod, &node, true);
        }
        world.settle();
        Self { world, first }
    }

    /// Marks a pod as lost and its node as unreachable.
    fn lose(&mut self, pod: &Key) {
        let node = self.node_of(pod);
        self.world.change(&node, |node| {
            node["spec"]["taints"] = json!([{"key": UNREACHABLE, "effect": "NoExecute"}]);
        });
        self.world.change(pod, |pod| {
            pod["status"]["reason"] = NODE_LOST.into();
            pod["status"]["conditions"][0]["status"] = "False".into();
        });
        self.world.settle();
        self.start();
    }

    /// Makes a lost pod and its node reachable again, and sets the pod's readiness.
    fn find(&mut self, pod: &Key, ready: bool) {
        let (node, now) = (self.node_of(pod), self.world.now.rfc3339());
        self.world.change(pod, |pod| {
            pod["status"].as_object_mut().unwrap().remove("reason");
            let status = if ready { "True" } else { "False" };
            pod["status"]["conditions"][0] =
                json!({"type": "Ready", "status": status, "lastTransitionTime": now});
        });
        self.world.settle();
        self.world.change(&node, |node| {
            node["spec"] = json!({});
            node["metadata"]["annotations"] = json!({"skiff.io/well-since": now});
        });
        self.world.settle();
    }

    fn node_of(&self, pod: &Key) -> Key {
        let node = self.world.state.get(pod).unwrap().pod().unwrap().node.clone();
        Key::cluster(Kind::Node, &node.unwrap())
    }

    /// Starts all unscheduled pods on node `n0`.
    fn start(&mut self) {
        for pod in self.world.active() {
            if pod.pod().unwrap().node.is_none() {
                self.world.run(pod.key(), "n0", true);
            }
        }
        self.world.settle();
    }

    fn wait(&mut self, seconds: u64) {
        self.world.now = self.world.now.after(Duration::from_secs(seconds));
        self.world.settle();
    }

    /// The active pods that are not among the original pods.
    fn others(&self) -> Vec<Object> {
        let mut all = self.world.active();
        all.retain(|pod| !self.first.contains(pod.key()));
        all
    }

    /// Whether the active pods are exactly the original pods.
    fn is_as_before(&self) -> bool {
        self.others().is_empty() && self.world.active().len() == self.first.len()
    }

    fn scale(&mut self, replicas: usize) {
        let set = Key::new(Kind::ReplicaSet, "d", "rs");
        self.world.change(&set, |set| set["spec"]["replicas"] = replicas.into());
        self.world.settle();
    }
}

#[test]
fn a_lost_pod_is_replaced_and_stays_when_it_is_back() {
    let mut fixture = Fixture::new(3);
    let lost = fixture.first[1].clone();
    fixture.lose(&lost);
    let others = fixture.others();
    assert_eq!(others.len(), 1);
    let original = others[0].to_value()["metadata"]["annotations"][REPLACES_ANNOTATION].clone();
    assert_eq!(original, *lost.name);
    assert_eq!(fixture.world.active().len(), 4, "nothing is deleted");
    fixture.find(&lost, true);
    assert_eq!(fixture.world.active().len(), 4, "it may be gone again at once");
    fixture.wait(19);
    assert_eq!(fixture.world.active().len(), 4);
    fixture.wait(1);
    assert!(fixture.is_as_before());
}

#[test]
fn a_pod_that_has_to_get_ready_again_is_given_time() {
    for (ready_after, stays) in [(10, true), (30, false)] {
        let mut fixture = Fixture::new(3);
        let lost = fixture.first[1].clone();
        fixture.lose(&lost);
        fixture.find(&lost, false);
        fixture.wait(ready_after);
        if fixture.world.state.get(&lost).unwrap().meta().deletion.is_none() {
            fixture.world.run(&lost, "n1", true);
        }
        fixture.wait(30);
        assert_eq!(fixture.is_as_before(), stays, "after {ready_after} s");
        assert_eq!(fixture.world.active().len(), 3);
    }
}

#[test]
fn pods_that_get_ready_one_after_the_other_all_stay() {
    let mut fixture = Fixture::new(4);
    let lost = [fixture.first[1].clone(), fixture.first[2].clone()];
    lost.iter().for_each(|pod| fixture.lose(pod));
    assert_eq!(fixture.world.active().len(), 6);
    fixture.find(&lost[0], true);
    fixture.find(&lost[1], false);
    fixture.wait(10);
    assert_eq!(fixture.world.active().len(), 6, "neither is sure to stay");
    fixture.world.run(&lost[1], "n2", true);
    fixture.wait(10);
    assert!(fixture.is_as_before());
}

#[test]
fn a_pod_and_its_replacement_count_as_one_replica() {
    type Row<'a> = (&'a str, &'a [(usize, usize)], usize, usize, &'a [usize]);
    let cases: [Row<'_>; 6] = [
        // Columns: case name, pairs of a pod and its replacement, active pods, desired replicas, pods to delete.
        ("nobody stands in", &[], 4, 2, &[0, 1]),
        ("one is both", &[(0, 1)], 4, 3, &[]),
        ("two are two", &[(0, 1), (3, 2)], 6, 4, &[]),
        ("one less is wanted", &[(0, 3)], 4, 2, &[0, 3]),
        ("none is wanted", &[(0, 1)], 3, 0, &[0, 1, 2]),
        ("a stand-in has one as well", &[(0, 1), (1, 2)], 4, 1, &[0, 1, 2]),
    ];
    for (name, pairs, active, desired, expected) in cases {
        let pair = |(original, replacement): &(usize, usize)| ReplacementPair {
            original: *original,
            replacement: *replacement,
            until: Millis(0),
        };
        let pairs: Vec<ReplacementPair> = pairs.iter().map(pair).collect();
        let chosen = surplus(&pairs, active, desired);
        assert_eq!(chosen, expected.iter().copied().collect(), "{name}");
    }
}

#[test]
fn a_replacement_on_the_node_that_came_back_is_not_kept() {
    let mut fixture = Fixture::new(1);
    let pod = fixture.first[0].clone();
    fixture.lose(&pod);
    assert_eq!(fixture.others().len(), 1);
    fixture.find(&pod, true);
    assert!(fixture.is_as_before());
}

#[test]
fn a_flapping_node_causes_one_replacement() {
    let mut fixture = Fixture::new(3);
    let lost = fixture.first[1].clone();
    fixture.lose(&lost);
    let first = fixture.others();
    for _ in 0..3 {
        fixture.find(&lost, true);
        fixture.wait(5);
        fixture.lose(&lost);
        let names =
            |pods: Vec<Object>| -> Vec<Key> { pods.iter().map(|pod| pod.key().clone()).collect() };
        assert_eq!(names(fixture.others()), names(first.clone()));
    }
    fixture.find(&lost, true);
    fixture.wait(20);
    assert!(fixture.is_as_before());
}

#[test]
fn the_replacement_of_a_replacement_is_deleted_first() {
    the_third_goes_first(Duration::ZERO);
    // The leader that created the first replacement pod had a clock that was an hour ahead.
    the_third_goes_first(Duration::from_secs(3600));
}

fn the_third_goes_first(ahead: Duration) {
    let mut fixture = Fixture::new(2);
    let lost = fixture.first[1].clone();
    fixture.lose(&lost);
    let second = fixture.others()[0].key().clone();
    fixture.world.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n9"}}));
    let made = fixture.world.now.after(ahead).rfc3339();
    fixture.world.change(&second, |pod| {
        pod["spec"]["nodeName"] = "n9".into();
        pod["metadata"]["creationTimestamp"] = made.into();
    });
    fixture.lose(&second);
    assert_eq!(fixture.others().len(), 2, "a third one runs");
    fixture.find(&second, true);
    fixture.wait(20);
    let others = fixture.others();
    assert_eq!(others.len(), 1);
    assert_eq!(*others[0].key(), second, "it ran before the third");
    fixture.find(&lost, true);
    fixture.wait(20);
    assert!(fixture.is_as_before());
}

#[test]
fn a_scaled_down_set_needs_no_replacement() {
    let mut fixture = Fixture::new(3);
    let lost = fixture.first[1].clone();
    fixture.lose(&lost);
    fixture.scale(2);
    assert_eq!(fixture.others(), [], "it went first");
    assert_eq!(fixture.world.active().len(), 3, "a lost pod is not too many");
    fixture.scale(0);
    assert_eq!(fixture.world.active().len(), 1);
    fixture.find(&lost, true);
    assert_eq!(fixture.world.active().len(), 0, "there is nothing to wait for");
}

#[test]
fn a_set_that_is_scaled_down_waits_for_nobody() {
    let mut fixture = Fixture::new(3);
    let lost = fixture.first[1].clone();
    fixture.lose(&lost);
    fixture.find(&lost, true);
    assert_eq!(fixture.world.active().len(), 4);
    fixture.scale(0);
    assert_eq!(fixture.world.active().len(), 0);
}

#[test]
fn a_replacement_that_became_a_replica_survives_the_next_outage() {
    let mut fixture = Fixture::new(3);
    let pod = fixture.first[2].clone();
    fixture.lose(&pod);
    fixture.find(&pod, true);
    fixture.scale(4);
    fixture.wait(120);
    let replica = fixture.others()[0].key().clone();
    fixture.lose(&pod);
    fixture.find(&pod, true);
    fixture.wait(120);
    let others = fixture.others();
    assert_eq!(others.iter().map(Object::key).collect::<Vec<_>>(), [&replica]);
}

#[test]
fn a_lost_pod_and_its_lost_replacement_count_as_one_missing_replica() {
    let pod = |name: &str, original: Option<&str>| {
        let metadata = json!({"name": name, "annotations": {REPLACES_ANNOTATION: original}});
        Object::new(Kind::Pod, json!({"metadata": metadata}), None).unwrap()
    };
    let lost = [pod("a", None), pod("b", None), pod("c", Some("a"))];
    assert_eq!(unreplaced(&lost, &[]).join(" "), "c b a");
}
