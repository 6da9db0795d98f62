use serde_json::{Value, json};
use skiff_api::{Key, Kind};

use crate::controllers::world::{World, summarize, with};

fn pods(world: &World) -> String {
    let pods = world.list(Kind::Pod);
    pods.iter()
        .map(|pod| format!("{}:{}", &pod.key().name[2..], summarize(pod)))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Runs the simulated agent until the pods stop changing. Returns a summary of the pods at each step.
fn steps(world: &mut World) -> Vec<String> {
    let mut steps = Vec::new();
    while steps.last() != Some(&pods(world)) {
        steps.push(pods(world));
        world.run_agent();
    }
    steps
}

fn running(spec: Value) -> (World, Key) {
    let (mut world, key) = with(Kind::StatefulSet, spec);
    steps(&mut world);
    (world, key)
}

fn claims() -> Value {
    json!([{"metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}])
}

#[test]
fn pods_are_created_in_ascending_and_updated_and_deleted_in_descending_order() {
    let hasty = json!({"spec": {"terminationGracePeriodSeconds": 0}});
    let (mut world, key) = with(Kind::StatefulSet, json!({"replicas": 2, "template": hasty}));
    assert_eq!(steps(&mut world), ["0:one?", "0:one 1:one?", "0:one 1:one"]);
    world.set_image(&key, "two");
    assert_eq!(
        steps(&mut world),
        ["0:one 1:one-", "0:one 1:two?", "0:one- 1:two", "0:two? 1:two", "0:two 1:two"]
    );
    let status = &world.value(&key)["status"];
    assert_eq!(status["currentRevision"], status["updateRevision"]);
    world.patch(&key, json!({"spec": {"replicas": 0}}));
    assert_eq!(steps(&mut world), ["0:two 1:two-", "0:two-", ""]);
}

#[test]
fn the_strategy_says_which_pods_an_update_takes() {
    let rows = [
        (json!({"type": "OnDelete"}), "5:one 6:one 7:one", "5:one 6:one 7:one"),
        (json!({"rollingUpdate": {"partition": 2}}), "5:one 6:one 7:one-", "5:one 6:one 7:two"),
        (
            json!({"rollingUpdate": {"maxUnavailable": 2}}),
            "5:one 6:one- 7:one-",
            "5:two 6:two 7:two",
        ),
    ];
    for (strategy, first, last) in rows {
        let spec = json!({"replicas": 3, "ordinals": {"start": 5}, "podManagementPolicy": "Parallel",
            "updateStrategy": strategy});
        let (mut world, key) = with(Kind::StatefulSet, spec);
        assert_eq!(steps(&mut world)[0], "5:one? 6:one? 7:one?");
        world.set_image(&key, "two");
        let steps = steps(&mut world);
        assert_eq!((&*steps[0], &**steps.last().unwrap()), (first, last));
    }
}

#[test]
fn a_pod_below_the_partition_comes_back_as_it_was() {
    let (mut world, key) = running(json!({"updateStrategy": {"rollingUpdate": {"partition": 1}}}));
    world.set_image(&key, "two");
    world.exit(&Key::new(Kind::Pod, "d", "w-0"), 1);
    world.wait(10);
    assert_eq!(pods(&world), "0:one?");
}

#[test]
fn a_bad_rollout_stops_at_one_pod_and_a_rollback_unblocks_it() {
    let (mut world, key) = running(json!({"replicas": 2, "revisionHistoryLimit": 0}));
    world.set_image(&key, "bad");
    world.run_agent();
    world.run(&Key::new(Kind::Pod, "d", "w-1"), "n1", false);
    world.wait(3600);
    assert_eq!(pods(&world), "0:one 1:bad?");
    world.set_image(&key, "one");
    assert_eq!(steps(&mut world), ["0:one 1:bad-", "0:one 1:one?", "0:one 1:one"]);
    let revisions = world.list(Kind::ControllerRevision);
    assert_eq!(
        revisions.iter().map(|revision| revision.to_value()["revision"].take()).collect::<Vec<_>>(),
        [3]
    );
}

#[test]
fn claims_stay_unless_the_policy_says_otherwise() {
    for (policy, scaled, deleted) in [
        (json!({}), 2, 2),
        (json!({"whenScaled": "Delete"}), 1, 1),
        (json!({"whenDeleted": "Delete"}), 2, 0),
    ] {
        let (mut world, key) = running(json!({"replicas": 2, "volumeClaimTemplates": claims(),
            "persistentVolumeClaimRetentionPolicy": policy}));
        assert_eq!(
            world.active()[1].to_value()["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"],
            "data-w-1"
        );
        world.patch(&key, json!({"spec": {"replicas": 1}}));
        steps(&mut world);
        assert_eq!(world.list(Kind::PersistentVolumeClaim).len(), scaled, "{policy}");
        world.apply(vec![crate::Write::remove(world.state.get(&key).unwrap())]);
        steps(&mut world);
        assert_eq!(world.list(Kind::PersistentVolumeClaim).len(), deleted, "{policy}");
    }
}

#[test]
fn a_retained_claim_survives_whatever_became_of_its_references() {
    type Edit = fn(&mut Vec<Value>);
    let rows: [(&str, Edit, usize); 3] = [
        ("no controller", |all| all[0]["controller"] = false.into(), 1),
        (
            "two references, as version 0.2.0 left them",
            |all| {
                all.push(all[0].clone());
                all[0]["controller"] = false.into();
            },
            1,
        ),
        (
            "another controller",
            |all| {
                all[0]["controller"] = false.into();
                all.push(json!({"apiVersion": "a.test/v1", "kind": "Database", "name": "d", "uid": "d", "controller": true}));
            },
            0,
        ),
    ];
    let policy = |value| json!({"whenDeleted": value});
    for (name, edit, references) in rows {
        for replicas in [0, 1] {
            let (mut world, key) = running(json!({"replicas": 1, "volumeClaimTemplates": claims(),
                "persistentVolumeClaimRetentionPolicy": policy("Delete")}));
            world.patch(&key, json!({"spec": {"replicas": replicas}}));
            steps(&mut world);
            let claim = Key::new(Kind::PersistentVolumeClaim, "d", "data-w-0");
            let uid = world.state.get(&key).unwrap().meta().uid.clone();
            let count = |world: &World| {
                world
                    .state
                    .get(&claim)
                    .unwrap()
                    .meta()
                    .owners
                    .iter()
                    .filter(|owner| owner.uid == uid)
                    .count()
            };
            world.change(&claim, |value| {
                edit(value["metadata"]["ownerReferences"].as_array_mut().unwrap());
            });
            steps(&mut world);
            assert_eq!(count(&world), references, "{name}, {replicas} replicas");
            let retain = json!({"persistentVolumeClaimRetentionPolicy": policy("Retain")});
            world.patch(&key, json!({"spec": retain}));
            assert_eq!(count(&world), 0, "{name}, {replicas} replicas");
        }
    }
}

#[test]
fn only_pods_that_can_move_are_fenced() {
    let opted_out =
        json!({"template": {"metadata": {"annotations": {"skiff.io/fenced": "false"}}}});
    let of_class = |class: &str| {
        let mut claims = claims();
        claims[0]["spec"]["storageClassName"] = class.into();
        json!({"volumeClaimTemplates": claims})
    };
    let on_host =
        json!({"template": {"spec": {"volumes": [{"name": "v", "hostPath": {"path": "/d"}}]}}});
    let rows = [
        ("n1", json!({}), false),
        ("n2", json!({}), true),
        ("n2", opted_out, false),
        ("n2", json!({"volumeClaimTemplates": claims()}), false),
        ("n2", of_class("unknown"), false),
        ("n2", of_class("nfs"), true),
        ("n2", of_class("hostpath"), false),
        ("n2", on_host, false),
    ];
    for (node, spec, is_fenced) in rows {
        let mut world = World::new(1);
        world.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": node}}));
        world.put(json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
            "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
            "volumeBindingMode": "WaitForFirstConsumer"}));
        for source in ["nfs", "hostPath"] {
            world.put(
                json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": source},
                "spec": {"storageClassName": source.to_lowercase(), source: {"path": "/d"}}}),
            );
        }
        world.admit(Kind::StatefulSet, spec.clone()).unwrap();
        assert_eq!(world.active()[0].pod().unwrap().fenced, is_fenced, "{node} {spec}");
    }
}

#[test]
fn an_ordered_set_keeps_an_unready_pod_while_a_lower_one_is_unready() {
    for (policy, unready, expected) in [
        ("OrderedReady", &[0, 2][..], "0:one? 1:one 2:one?"),
        ("OrderedReady", &[2], "0:one 1:one 2:one-"),
        ("OrderedReady", &[0, 1], "0:one? 1:one? 2:one-"),
        ("Parallel", &[0, 2], "0:one- 1:one- 2:one-"),
    ] {
        let (mut world, key) = running(json!({"replicas": 3, "podManagementPolicy": policy}));
        for ordinal in unready {
            let status = json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
            world.patch(&Key::new(Kind::Pod, "d", &format!("w-{ordinal}")), status);
        }
        world.patch(&key, json!({"spec": {"replicas": 0}}));
        assert_eq!(pods(&world), expected);
        assert_eq!(world.event_messages("ScaleDownBlocked").is_empty(), expected.ends_with('-'));
        assert_eq!(steps(&mut world).pop().unwrap(), "");
    }
}
