mod anonymous;
mod exchange;
mod holds;
mod trash;

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::{Value, json};
use skiff_api::json::text;
use skiff_api::volume::{Purpose, Step};
use skiff_api::{Key, Kind, Object, volume};
use skiff_objects::may_contain;

use super::tasks::VolumeTask;
use super::{copies, tasks};
use crate::Write;
use crate::controllers::controllers;
use crate::controllers::world::World;
use crate::object::edit::entry;
use crate::object::field::{At, Errors};
use crate::policy::volume::*;

fn world() -> World {
    let mut world = World::new(1);
    for name in ["n1", "n2"] {
        world.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
    }
    let mut stamper = world.stamper();
    world.apply(vec![first_class(&world.state, &mut stamper).unwrap()]);
    world
}

fn with(mut object: Value, spec: &Value) -> Value {
    entry(&mut object, "spec").extend(spec.as_object().unwrap().clone());
    object
}

fn claim(name: &str, spec: &Value) -> Value {
    let plain = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name, "namespace": "d"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}}});
    with(plain, spec)
}

fn volume(name: &str, spec: &Value) -> Value {
    let plain = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "2Gi"}, "storageClassName": "local",
            "persistentVolumeReclaimPolicy": "Retain", "hostPath": {"path": "/d"}}});
    with(plain, spec)
}

fn key() -> Key {
    Key::new(Kind::PersistentVolumeClaim, "d", "c")
}

fn start_pod(world: &mut World) -> Object {
    let pod = world.put(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "d"},
        "spec": {"nodeName": "n1", "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]}}));
    world.settle();
    pod
}

/// A cluster with a PersistentVolumeClaim in use on node `n1`, and the pod that uses it.
fn in_use() -> (World, Object) {
    let mut world = world();
    world.put(claim("c", &json!({})));
    let pod = start_pod(&mut world);
    (world, pod)
}

fn bound(world: &World) -> Object {
    bound_volume(&world.state, &world.state.get(&key()).unwrap().to_value()).unwrap().clone()
}

fn delete(world: &mut World, key: &Key) {
    let mut stamper = world.stamper();
    let write =
        world.state.get(key).and_then(|object| copies::delete(&world.state, object, &mut stamper));
    world.apply(write.into_iter().collect());
}

/// The nodes that have a pending task to remove volume data.
fn removals(world: &mut World) -> Vec<String> {
    world.settle();
    let volumes = world.state.list(Kind::PersistentVolume, None);
    let due = volumes.flat_map(|volume| tasks::due(&world.state, volume, world.now));
    due.filter_map(|task| match task {
        VolumeTask::Remove(data) => Some(data.node),
        VolumeTask::Measure(_) | VolumeTask::Backup(..) => None,
    })
    .collect()
}

fn step(world: &mut World, step: &Step) -> Result<String, String> {
    let mut stamper = world.stamper();
    let write = copies::decide(&world.state, &key(), step, &mut stamper)?;
    let name = write.key().name.to_string();
    world.apply(vec![write]);
    world.settle();
    Ok(name)
}

fn reserve(world: &mut World, purpose: Purpose) -> Result<String, String> {
    step(world, &Step::Reserve { node: Some("n2".into()), purpose })
}

#[test]
fn a_claim_is_bound_to_a_matching_volume_or_gets_an_event() {
    let on_n2 = json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [
        {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n2"]}]}]}}});
    let (plain, reserved) = (json!({}), json!({"claimRef": {"namespace": "e", "name": "c"}}));
    let cases = [
        // Columns: case name, claim spec, spec of the volume `v`, expected prefix of the bound volume's name or of the
        // failure reason.
        ("one that fits", &plain, &plain, "v"),
        ("too small", &plain, &json!({"capacity": {"storage": "1Gi"}}), "pvc-"),
        ("of another node", &plain, &on_n2, "pvc-"),
        ("of another mode", &json!({"accessModes": ["ReadWriteMany"]}), &plain, "pvc-"),
        ("reserved", &plain, &reserved, "pvc-"),
        ("reserved and named", &json!({"volumeName": "v"}), &reserved, "FailedBinding"),
        ("no such class", &json!({"storageClassName": "x"}), &plain, "ProvisioningFailed"),
        (
            "other labels",
            &json!({"selector": {"matchLabels": {"a": "b"}}}),
            &plain,
            "ProvisioningFailed",
        ),
    ];
    for (name, asked, offered, expected) in cases {
        let mut world = world();
        world.put(volume("v", offered));
        world.put(claim("c", asked));
        world.settle();
        assert!(may_contain(world.state.get(&key()).unwrap(), "Pending"), "{name}");
        start_pod(&mut world);
        let claim = world.state.get(&key()).unwrap().to_value();
        let found = claim["status"]["conditions"][0]["reason"]
            .as_str()
            .unwrap_or(text(&claim, "/spec/volumeName"));
        assert!(found.starts_with(expected), "{name}: {found}");
    }
}

#[test]
fn a_claim_for_an_unsupported_volume_waits_and_gets_no_empty_one() {
    let sources = [
        json!({"gcePersistentDisk": {"pdName": "a"}}),
        json!({"csi": {"driver": "ebs.csi.aws.com", "volumeHandle": "a"}}),
    ];
    for (source, wish) in sources.iter().zip([json!({}), json!({"volumeName": "v"})]) {
        let (mut world, mut value) = (world(), volume("v", source));
        entry(&mut value, "spec").remove("hostPath");
        let warnings = crate::kinds::warnings(Kind::PersistentVolume, &value);
        assert!(warnings.concat().contains("cannot mount"), "{warnings:?}");
        let created = world.create(Kind::PersistentVolume, value).unwrap();
        world.put(claim("c", &wish));
        start_pod(&mut world);
        let status = &world.value(&key())["status"];
        assert_eq!(status["phase"], "Pending");
        assert_eq!(status["conditions"][0]["reason"], "Unsupported");
        assert_eq!(world.value(&created)["status"]["reason"], "Unsupported");
        assert_eq!(world.state.list(Kind::PersistentVolume, None).count(), 1);
    }
}

#[test]
fn invalid_volumes_are_refused() {
    let cases = [
        (json!({}), ""),
        (json!({"volumeMode": "Block"}), "spec.volumeMode"),
        (json!({"persistentVolumeReclaimPolicy": "Recycle"}), ""),
        (json!({"hostPath": {"path": "volumes/../pki"}}), "spec.hostPath.path"),
        (json!({"csi": {"driver": "ebs.csi.aws.com"}}), "spec.csi.volumeHandle"),
        (json!({"local": {"path": "/d"}}), "nodeSelectorTerms"),
    ];
    for (spec, expected) in cases {
        let (kind, mut errors) = (Kind::PersistentVolume, Errors::default());
        (crate::kinds::rules(kind).validate)(&At::root(&volume("v", &spec)), &mut errors);
        let said = errors.into_result(kind, "v").err().map(|status| status.message);
        assert!(
            said.map_or(expected.is_empty(), |said| !expected.is_empty()
                && said.contains(expected)),
            "{spec}"
        );
    }
}

#[test]
fn data_is_deleted_only_after_a_deletion_and_after_its_pods() {
    let cases = [
        // Columns: case name, reclaim policy, whether the claim is deleted properly (or just missing from the state),
        // expected data removals.
        ("deleted", "Delete", true, 1),
        ("retained", "Retain", true, 0),
        ("absent", "Delete", false, 0),
    ];
    for (name, policy, is_deleted, expected) in cases {
        let (mut world, pod) = in_use();
        world.change(bound(&world).key(), |volume| {
            volume["spec"]["persistentVolumeReclaimPolicy"] = policy.into()
        });
        if is_deleted {
            delete(&mut world, &key());
        } else {
            world.apply(vec![Write::remove(world.state.get(&key()).unwrap())]);
        }
        assert!(removals(&mut world).is_empty(), "{name}");
        world.apply(vec![Write::remove(&pod)]);
        assert!(removals(&mut world).is_empty(), "{name}");
        world.now = world.now.after(skiff_objects::settings::TRASH_RETENTION.default());
        assert_eq!(removals(&mut world).len(), expected, "{name}");
        assert!(world.state.get(&key()).is_none(), "{name}");
    }
}

#[test]
fn a_bound_volume_outlasts_its_deletion() {
    let (mut world, _) = in_use();
    let volume = bound(&world);
    delete(&mut world, volume.key());
    assert!(removals(&mut world).is_empty());
    assert_eq!(bound(&world).key(), volume.key());
}

#[test]
fn a_move_fails_if_a_pod_came_and_went_meanwhile() {
    let (mut world, pod) = in_use();
    assert!(reserve(&mut world, Purpose::Move).unwrap_err().contains("pod p uses"));
    world.apply(vec![Write::remove(&pod)]);
    let stale = reserve(&mut world, Purpose::Move).unwrap();
    let pod = start_pod(&mut world);
    world.apply(vec![Write::remove(&pod)]);
    assert!(
        step(&mut world, &Step::Switch(stale))
            .unwrap_err()
            .contains("used the claim during the copy")
    );

    let copy = reserve(&mut world, Purpose::Move).unwrap();
    step(&mut world, &Step::Switch(copy.clone())).unwrap();
    assert!(step(&mut world, &Step::Switch(copy.clone())).is_err());
    let moved = bound(&world).to_value();
    let (node, directory) = managed_location(&moved).unwrap();
    assert_eq!(node, "n2");
    assert_ne!(directory, copy, "live data has the name of a disposable copy");
    step(&mut world, &Step::Discard(copy)).unwrap();
    assert_eq!(removals(&mut world), ["n1"]);
    world.now = world.now.after(copies::COPY_MAX * 2);
    assert_eq!(removals(&mut world).len(), 1, "the stale copy may hold data");
}

#[test]
fn a_backup_is_replaced_only_by_a_complete_one_and_no_claim_takes_it() {
    let (mut world, _) = in_use();
    for replaced in 0..2 {
        let copy = reserve(&mut world, Purpose::Backup).unwrap();
        assert!(removals(&mut world).is_empty());
        let (place, taken) = (format!("pv/{copy}"), world.now.rfc3339());
        step(&mut world, &Step::Record { place, taken }).unwrap();
        world.put(claim("thief", &json!({"volumeName": copy})));
        assert_eq!(removals(&mut world).len(), replaced);
        assert!(
            world.event_messages("FailedBinding").contains(&format!("volume {copy} is a copy"))
        );
    }
}

#[test]
fn a_backup_stays_while_it_is_restored_and_an_incomplete_one_expires() {
    let (mut world, pod) = in_use();
    world.apply(vec![Write::remove(&pod)]);
    reserve(&mut world, Purpose::Restore).unwrap();
    for _ in 0..2 {
        let place = format!("pv/{}", reserve(&mut world, Purpose::Backup).unwrap());
        let taken = world.now.rfc3339();
        step(&mut world, &Step::Record { place, taken }).unwrap();
    }
    reserve(&mut world, Purpose::Backup).unwrap();
    assert!(removals(&mut world).is_empty());
    world.now = world.now.after(copies::COPY_MAX * 2);
    assert_eq!(removals(&mut world).len(), 1);
}

#[test]
fn a_backup_that_takes_days_does_not_expire_while_it_is_written() {
    let (mut world, _) = in_use();
    let name = reserve(&mut world, Purpose::Backup).unwrap();
    let key = Key::cluster(Kind::PersistentVolume, &name);
    world.now = world.now.after(copies::COPY_MAX * 2);
    let mut copy = crate::Draft::of(world.state.get(&key).unwrap());
    copy.annotate(volume::COPYING_AT, Some(&world.now.rfc3339()));
    world.apply(copy.write().into_iter().collect());
    assert!(removals(&mut world).is_empty());
    world.now = world.now.after(copies::COPY_MAX * 2);
    assert_eq!(removals(&mut world).len(), 1);
}

#[test]
fn a_deleted_backup_is_not_offered() {
    let (mut world, _) = in_use();
    let copy = reserve(&mut world, Purpose::Backup).unwrap();
    let (place, taken) = (format!("pv/{copy}"), world.now.rfc3339());
    step(&mut world, &Step::Record { place, taken }).unwrap();
    assert!(may_contain(&bound(&world), volume::LAST_BACKUP));
    delete(&mut world, &Key::cluster(Kind::PersistentVolume, &copy));
    world.settle();
    assert!(!may_contain(&bound(&world), volume::LAST_BACKUP));
}

proptest! {
    /// The controller's writes are computed from stale states and applied in any order, as can happen after leader
    /// changes.
    #[test]
    fn nothing_is_bound_twice(moves in prop::collection::vec((0..8, 0..3_usize, 0..6_usize), 0..60)) {
        let mut world = world();
        let (mut past, mut partners) = (Vec::new(), BTreeMap::new());
        let binder = controllers().into_iter().find(|controller| controller.name == "volume_claim").unwrap();
        for (what, which, lag) in moves {
            past.push(world.state.clone());
            let (name, spec) = (format!("x{which}"), json!({"storageClassName": ""}));
            let key = Key::new(Kind::PersistentVolumeClaim, "d", &name);
            let is_new = |kind, namespace| world.state.get(&Key::new(kind, namespace, &name)).is_none();
            match what {
                0 | 1 if is_new(key.kind, "d") => drop(world.put(claim(&name, &spec))),
                2 if is_new(Kind::PersistentVolume, "") => drop(world.put(volume(&name, &spec))),
                3 => delete(&mut world, &key),
                _ => {
                    let old = &past[past.len().saturating_sub(lag + 1)];
                    let writes = (binder.reconcile)(old, &key, &mut world.stamper()).writes;
                    drop(world.state.apply(&crate::Command { term: 1, at: world.now, writes }));
                }
            }
            for claim in world.list(key.kind).iter().filter(|claim| may_contain(claim, "volumeName")) {
                let volume = bound_volume(&world.state, &claim.to_value());
                prop_assert!(volume.is_some(), "{claim:?} names a volume of another claim");
                let (ours, its) = (&claim.meta().uid, &volume.unwrap().meta().uid);
                for (first, other) in [(ours, its), (its, ours)] {
                    prop_assert_eq!(&*partners.entry(first.clone()).or_insert(other.clone()), other);
                }
            }
        }
    }
}

#[test]
fn a_claim_is_given_up_only_on_a_node_that_has_failed() {
    let cases = [
        ("its agent is stopped", "Unknown", "unreachable", "NoSchedule", false),
        ("its agent has just started", "False", "not-ready", "NoSchedule", false),
        ("it is unreachable", "Unknown", "unreachable", "NoExecute", true),
        ("its Docker stays down", "False", "not-ready", "NoExecute", true),
    ];
    for (name, ready, taint, effect, expected) in cases {
        let (mut world, _) = in_use();
        let taint = json!({"key": format!("node.kubernetes.io/{taint}"), "effect": effect});
        world.change(&Key::cluster(Kind::Node, "n1"), |node| {
            node["spec"] = json!({"taints": [taint]});
            node["status"]["conditions"][0]["status"] = ready.into();
        });
        world.settle();
        let advice = world.event_messages("NodeNotReady");
        assert_eq!(advice.len(), usize::from(expected), "{name}: {advice:?}");
    }
}

#[test]
fn a_backup_is_due_if_the_last_one_is_dated_in_the_future() {
    let (world, _) = in_use();
    for (hours_ahead, expected) in [(0, false), (2, true)] {
        let last = skiff_api::Millis(world.now.0 + hours_ahead * 3_600_000);
        let mut draft = crate::Draft::of(&bound(&world));
        draft.annotate(volume::BACKUP_EVERY, Some("1h"));
        draft.annotate(volume::LAST_BACKUP_AT, Some(&last.rfc3339()));
        let due = tasks::due(&world.state, &draft.object(), world.now);
        assert_eq!(matches!(due[0], VolumeTask::Backup(..)), expected);
    }
}
