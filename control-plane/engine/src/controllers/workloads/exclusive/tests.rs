use serde_json::Value;
use serde_json::json;
use skiff_api::json::text;

use super::*;
use crate::Write;
use crate::controllers::world::World;

const MOUNT: &str = "/spec/containers/0/volumeMounts/0";

fn claim(name: &str) -> Value {
    json!({"persistentVolumeClaim": {"claimName": name}})
}

fn host(path: &str) -> Value {
    json!({"hostPath": {"path": path}})
}

fn template(mut volume: Value) -> Value {
    volume["name"] = "v".into();
    let mounts = json!([{"name": "v", "mountPath": "/v"}]);
    let container = json!({"name": "c", "image": "one", "volumeMounts": mounts});
    json!({"spec": {"volumes": [volume], "containers": [container]}})
}

/// A cluster with a workload that has one running pod, and with claims that are named after their access modes.
fn running(kind: Kind, spec: Value) -> (World, Key, Key) {
    let mut world = World::new(1);
    for (name, mode) in
        [("once", "ReadWriteOnce"), ("pod", "ReadWriteOncePod"), ("many", "ReadWriteMany")]
    {
        world.put(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": name, "namespace": "d"}, "spec": {"accessModes": [mode]}}));
    }
    let key = world.admit(kind, spec).unwrap();
    world.run_agent();
    let pod = world.active()[0].key().clone();
    (world, key, pod)
}

fn lose(world: &mut World, pod: &Key) {
    world.run(pod, "n1", false);
    world.patch(pod, json!({"status": {"reason": "NodeLost"}}));
}

fn delete(world: &mut World, pod: &Key, grace: u64) {
    let meta =
        json!({"deletionTimestamp": world.now.rfc3339(), "deletionGracePeriodSeconds": grace});
    world.patch(pod, json!({"metadata": meta}));
}

fn others(world: &World, pod: &Key) -> usize {
    let pods = world.list(Kind::Pod);
    pods.iter().filter(|other| other.key() != pod).count()
}

fn reason(world: &World, key: &Key) -> String {
    let value = world.value(key);
    let found = skiff_api::json::condition(&value, REPLACEMENT_WAITING);
    found.map_or("", |found| text(found, "/reason")).to_owned()
}

#[test]
fn a_lost_pod_is_replaced_unless_it_writes_exclusive_data() {
    let read_only = |volume| {
        let mut template = template(volume);
        template.pointer_mut(MOUNT).unwrap()["readOnly"] = true.into();
        template
    };
    let listed = |volume, list: &str| {
        let mut template = template(volume);
        template["metadata"] = json!({"annotations": {EXCLUSIVE_VOLUMES: list}});
        template
    };
    let socket = json!({"hostPath": {"path": "/srv/s", "type": "Socket"}});
    let cases = [
        ("ReadWriteOnce", template(claim("once")), 0),
        ("ReadWriteOncePod", template(claim("pod")), 0),
        ("a host path", template(host("/srv/db")), 0),
        ("beside a system path", template(host("/runner")), 0),
        ("opted in", listed(claim("many"), ", v"), 0),
        ("ReadWriteMany", template(claim("many")), 1),
        ("a read-only claim", read_only(claim("once")), 1),
        ("a read-only host path", read_only(host("/srv/db")), 1),
        ("a system path", template(host("/etc/localtime")), 1),
        ("a socket", template(socket), 1),
        ("emptyDir", template(json!({"emptyDir": {}})), 1),
        ("opted out", listed(host("/srv/db"), ""), 1),
    ];
    for kind in [Kind::Deployment, Kind::ReplicaSet, Kind::ReplicationController, Kind::Job] {
        for (case, template, replacements) in &cases {
            let (mut world, key, pod) = running(kind, json!({"template": template}));
            lose(&mut world, &pod);
            assert_eq!(others(&world, &pod), *replacements, "{kind}: {case}");
            let expected = ["NodeUnavailable", ""][*replacements];
            assert_eq!(reason(&world, &key), expected, "{kind}: {case}");
            assert_eq!(world.event_messages("NodeUnavailable").len(), 1 - replacements);
            world.patch(&pod, json!({"status": {"reason": null}}));
            assert_eq!(reason(&world, &key), "", "{kind}: {case}");
        }
    }
}

#[test]
fn a_deleted_pod_is_replaced_when_it_is_gone() {
    for kind in [Kind::Deployment, Kind::ReplicaSet, Kind::Job, Kind::DaemonSet, Kind::StatefulSet]
    {
        for (volume, is_away) in
            [(claim("once"), false), (claim("once"), true), (host("/srv/db"), false)]
        {
            let (mut world, _, pod) = running(kind, json!({"template": template(volume)}));
            assert_eq!(skiff_api::json::annotation(&world.value(&pod), EXCLUSIVE_VOLUMES), "v");
            if is_away {
                lose(&mut world, &pod);
            }
            delete(&mut world, &pod, 30);
            assert_eq!(world.active(), [], "{kind}");
            world.reap();
            world.settle();
            assert_eq!(world.active().len(), 1, "{kind}");
        }
    }
}

#[test]
fn a_host_path_is_given_up_by_an_eviction_and_a_claim_by_a_forced_deletion() {
    for kind in [Kind::Deployment, Kind::Job] {
        for (volume, grace) in [(host("/srv/db"), 30), (claim("once"), 0)] {
            let (mut world, key, pod) = running(kind, json!({"template": template(volume)}));
            lose(&mut world, &pod);
            delete(&mut world, &pod, grace);
            assert_eq!(others(&world, &pod), 1, "{kind}");
            assert_eq!(reason(&world, &key), "", "{kind}");
        }
    }
}

#[test]
fn a_rollout_has_no_more_writers_than_its_surge_allows() {
    let no_surge = json!({"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}});
    for (strategy, beside) in [(json!({"type": "Recreate"}), 0), (no_surge, 0), (json!({}), 1)] {
        for is_away in [false, true] {
            let spec = json!({"strategy": strategy, "template": template(claim("once"))});
            let (mut world, key, pod) = running(Kind::Deployment, spec);
            if is_away {
                lose(&mut world, &pod);
            }
            world.set_image(&key, "two");
            assert_eq!(others(&world, &pod), beside, "{strategy}");
            assert!(beside == 1 || !reason(&world, &key).is_empty());
            world.run_agent();
            world.run_agent();
            assert_eq!(world.list(Kind::Pod).len(), 1, "{strategy}");
            assert_eq!(others(&world, &pod), 1, "{strategy}");
            assert_eq!(reason(&world, &key), "");
        }
    }
}

#[test]
fn a_recreation_does_not_wait_for_a_lost_pod_that_was_replaced() {
    let spec = json!({"strategy": {"type": "Recreate"}, "template": template(claim("many"))});
    let (mut world, key, pod) = running(Kind::Deployment, spec);
    lose(&mut world, &pod);
    world.set_image(&key, "two");
    for replacement in world.list(Kind::Pod) {
        if *replacement.key() != pod && replacement.meta().deletion.is_some() {
            world.apply(vec![Write::remove(&replacement)]);
        }
    }
    world.settle();
    let pods = world.list(Kind::Pod);
    let image = |pod: &Object| pod.to_value()["spec"]["containers"][0]["image"].clone();
    assert_eq!(pods.iter().filter(|pod| image(pod) == "two").count(), 1);
}

#[test]
fn a_foreground_deletion_waits_for_a_lost_pod_only_if_it_writes_exclusive_data() {
    for (name, remaining) in [("many", 0), ("once", 1)] {
        let spec = json!({"template": template(claim(name))});
        let (mut world, key, pod) = running(Kind::Deployment, spec);
        lose(&mut world, &pod);
        let meta =
            json!({"deletionTimestamp": world.now.rfc3339(), "finalizers": ["foregroundDeletion"]});
        world.patch(&key, json!({"metadata": meta}));
        for replacement in world.list(Kind::Pod) {
            if *replacement.key() != pod {
                world.apply(vec![Write::remove(&replacement)]);
            }
        }
        world.settle();
        assert_eq!(world.list(Kind::Deployment).len(), remaining, "{name}");
    }
}

#[test]
fn replicas_share_a_claim_and_only_the_missing_one_is_made() {
    let spec = json!({"replicas": 3, "template": template(claim("once"))});
    let (mut world, _, pod) = running(Kind::Deployment, spec);
    assert_eq!(others(&world, &pod), 2);
    let gone = Write::remove(&world.active()[1]);
    delete(&mut world, &pod, 30);
    world.apply(vec![gone]);
    world.settle();
    assert_eq!(others(&world, &pod), 2);
}
