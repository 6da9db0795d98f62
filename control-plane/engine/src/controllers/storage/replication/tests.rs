//! Tests of failover, rebuilds and the placement of pods.

mod commands;
mod rollbacks;
mod scrubs;
mod site;
mod two_machines;

use serde_json::json;
use skiff_api::volume::replicated::Health;
use skiff_api::volume::replicated::{Operation, PORT_ANNOTATION};
use skiff_api::{BACK_WITHIN, Key, Kind};

use self::site::Site;
use crate::Write;

fn move_to(node: &str, from: Option<&str>) -> Operation {
    Operation::Move { to: node.into(), from: from.map(Into::into) }
}

#[test]
fn a_workload_fails_over_and_the_lost_copy_is_rebuilt_after_the_delay() {
    for kind in [Kind::StatefulSet, Kind::Deployment] {
        let mut site = Site::new();
        site.start(kind, &[("c", "replicated")], json!({}));
        assert_eq!(site.world.state.fenced_pods().count(), 0);
        assert_eq!(site.world.event_messages("VolumeDegraded"), [""; 0]);
        site.off.insert("n1");
        site.run(4);
        assert_eq!(site.pods(), ["n2"], "{kind:?}");
        let waits = site.world.event_messages("NodeUnavailable").concat()
            + &site.world.event_messages("ReplacementWaiting").concat();
        assert!(!waits.contains("volume restore"), "{waits}");
        site.run(20);
        assert_eq!(site.show("c"), "degraded: n2 n1?");
        assert_eq!(site.record("c").health, Health::Degraded);
        site.is_slow = true;
        site.run_long();
        assert_eq!(site.show("c"), "rebuilding 50%: n2 n1? n3?");
        assert_eq!(site.record("c").health, Health::Rebuilding);
        site.is_slow = false;
        site.run(5);
        assert_eq!(site.show("c"), "in sync: n2 n3");
        assert_eq!(site.node("n1").images.len(), 1);
        site.power_on("n1");
        site.run(2);
        assert_eq!(site.node("n1").images.len(), 0);
    }
}

#[test]
fn the_nodes_with_a_copy_get_the_images_of_its_pod() {
    let site = Site::running();
    let images = |node| {
        let successors = crate::schedule::standby::successors(&site.world.state, node);
        successors.into_iter().flat_map(|pod| pod.pulled).collect::<String>()
    };
    assert_eq!(["n2", "n3"].map(images), ["db", ""]);
}

#[test]
fn a_copy_that_keeps_leaving_is_rebuilt_whether_or_not_its_resyncs_end() {
    for is_slow in [false, true] {
        let mut site = Site::running();
        site.is_slow = is_slow;
        for _ in 0..9 {
            site.power_on("n2");
            site.run(10);
            site.off.insert("n2");
            site.run(45);
        }
        let copies = site.record("c").placement.copies;
        assert!(copies.contains_key("n3"), "{}", site.show("c"));
    }
}

#[test]
fn a_new_leader_or_a_restarting_agent_changes_nothing() {
    let mut site = Site::running();
    let (before, mut stamper) = (site.volume("c"), site.world.stamper());
    let plan = super::reconcile(&site.world.state, &Default::default(), &mut stamper);
    assert_eq!((plan.writes.len(), plan.assignments["n1"].len()), (0, 1));
    site.patch_node("n1", json!({"metadata": {"annotations": {BACK_WITHIN: "60s"}}}));
    site.off.insert("n1");
    site.run(30);
    assert_eq!(site.volume("c"), before);
}

#[test]
fn when_both_nodes_fail_the_first_one_back_serves() {
    for (node, expected) in [("n1", "degraded: n1 n2?"), ("n2", "degraded: n2 n1?")] {
        let mut site = Site::running();
        site.off.insert("n1");
        site.run(1);
        site.off.insert("n2");
        site.run(10);
        assert_eq!(site.show("c"), "unavailable: n1 n2");
        site.power_on(node);
        site.run(5);
        assert_eq!(site.show("c"), expected);
        assert_eq!(site.pods(), [node]);
    }
}

#[test]
fn a_failed_copy_or_a_removed_node_is_replaced_at_once() {
    for (node, is_removed, survivor) in
        [("n1", false, "n2"), ("n2", false, "n1"), ("n1", true, "n2"), ("n2", true, "n1")]
    {
        let mut site = Site::running();
        if is_removed {
            let object = site.world.state.get(&Key::cluster(Kind::Node, node));
            site.world.apply(vec![Write::remove(object.unwrap())]);
        } else {
            site.node(node).images.values_mut().for_each(|report| report.is_failed = true);
        }
        site.run(10);
        assert_eq!(site.show("c"), format!("in sync: {survivor} n3"));
        assert_eq!(site.pods(), [survivor]);
    }
}

#[test]
fn an_unfit_node_gets_no_copy_and_the_claim_says_why() {
    let cases = [
        ("n3 is cordoned", json!({"spec": {"unschedulable": true}}), None),
        (
            "n3 has a taint",
            json!({"spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}}),
            None,
        ),
        ("n3 cannot hold", json!({"metadata": {"annotations": {PORT_ANNOTATION: null}}}), None),
        ("n3 lacks the disk space", json!({}), Some(1 << 30)),
    ];
    for (why, patch, free_bytes) in cases {
        let mut site = Site::running();
        site.patch_node("n3", patch);
        site.node("n3").free_bytes = free_bytes;
        site.off.insert("n2");
        site.run(5);
        site.run_long();
        assert_eq!(site.show("c"), "degraded: n1 n2?");
        site.assert_says(why);
    }
}

#[test]
fn a_pod_that_cannot_move_is_not_stopped() {
    let cases = [
        ("claim other, which is not replicated", "local", json!({})),
        ("allows no other node", "replicated", json!({"nodeName": "n1"})),
        ("allows no other node", "replicated", json!({"nodeSelector": {"name": "n1"}})),
    ];
    for (why, class, pod) in cases {
        let mut site = Site::new();
        site.start(Kind::StatefulSet, &[("c", "replicated"), ("other", class)], pod);
        site.off.insert("n1");
        site.run(10);
        assert_eq!(site.show("c"), "unavailable: n1 n2");
        site.assert_says(why);
        // The data regains its redundancy in the end, and comes back to the pod.
        site.run_long();
        assert_eq!(site.show("c"), "in sync: n2 n1? n3");
        site.power_on("n1");
        site.run(30);
        assert_eq!(site.show("c"), "in sync: n1 n3", "{why}");
        assert_eq!(site.pods(), ["n1"]);
    }
}

#[test]
fn the_volume_follows_a_drained_pod_and_always_has_two_copies() {
    for (drained, expected) in [(&["n1"][..], "n2"), (&["n1", "n2"], "n3")] {
        let mut site = Site::running();
        for node in drained {
            site.patch_node(node, json!({"spec": {"unschedulable": true}}));
        }
        site.world.apply(vec![Write::remove(&site.world.active()[0])]);
        for _ in 0..50 {
            site.tick();
            assert!(site.record("c").placement.in_sync().count() >= 2);
        }
        let other = drained.last().unwrap();
        assert_eq!(site.show("c"), format!("in sync: {expected} {other}"));
        assert_eq!(site.pods(), [expected]);
        site.patch_node(other, json!({"spec": {"unschedulable": false}}));
        site.scale(2);
        assert_eq!(site.pods(), [expected; 2]);
    }
}

#[test]
fn the_volumes_of_one_pod_meet_on_one_node() {
    let mut site = Site::new();
    site.node("n2").free_bytes = Some(9 << 30);
    site.node("n3").free_bytes = Some((9 << 30) - 1);
    site.start(Kind::StatefulSet, &[("c", "replicated"), ("wal", "replicated")], json!({}));
    assert_eq!([site.show("c"), site.show("wal")], ["in sync: n1 n2"; 2]);
    site.operate("wal", &move_to("n3", None)).unwrap();
    site.run(10);
    site.off.insert("n1");
    site.run(30);
    assert_eq!(site.pods(), ["n2"]);
    assert_eq!(site.show("wal"), "in sync: n2 n3");
}

#[test]
fn a_new_volume_avoids_incapable_nodes() {
    let mut site = Site::new();
    site.patch_node("n1", json!({"metadata": {"annotations": {PORT_ANNOTATION: null}}}));
    site.start(Kind::Deployment, &[("c", "replicated")], json!({}));
    site.run(10);
    assert_eq!(site.show("c"), "in sync: n2 n3");
}

#[test]
fn a_node_without_docker_loses_its_volume_only_to_a_node_that_works() {
    for (broken, expected) in [(&["n1"][..], "n2"), (&["n1", "n2"], "n1"), (&["n2"], "n1")] {
        let mut site = Site::running();
        for node in broken {
            site.without_docker.insert(node);
            site.patch_node(
                node,
                json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}}),
            );
        }
        site.run(20);
        assert_eq!(site.show("c"), "in sync: n1 n2", "a restart moves nothing");
        site.run(60);
        assert_eq!(site.pods(), [expected], "{broken:?}");
        assert_eq!(site.record("c").placement.primary, expected, "{broken:?}");
    }
}

#[test]
fn an_eviction_waits_for_a_second_copy() {
    let may_evict = |site: &Site| {
        let pod = &site.world.list(Kind::Pod)[0];
        crate::admit::budget::evict(&site.world.state, pod, Write::remove(pod), site.world.now)
            .is_ok()
    };
    let mut site = Site::running();
    assert!(may_evict(&site));
    site.off.insert("n2");
    site.run(10);
    assert!(!may_evict(&site));
    site.run_long();
    assert!(may_evict(&site));
}
