//! Scheduler tests for pods with PersistentVolumeClaims.

use skiff_api::json::annotation;

use super::*;
use crate::policy::volume::SELECTED_NODE;

/// The test claims. Columns: name, storage class, access mode, bound volume, selected node.
const CLAIMS: &str = "
bound    |        | ReadWriteOnce    | on-2   |
orphan   |        | ReadWriteOnce    | on-9   |
once     |        | ReadWriteOnce    | shared |
many     |        | ReadWriteMany    | shared |
single   |        | ReadWriteOncePod | shared |
plain    |        | ReadWriteOnce    |        |
late     | late   | ReadWriteMany    |        |
a-tmp    | late   | ReadWriteOnce    |        |
b-tmp    | late   | ReadWriteOnce    |        |
selected | late   | ReadWriteOnce    |        | n2
zoned    | zoned  | ReadWriteOnce    |        |
hand1    | manual | ReadWriteOnce    |        |
hand2    | manual | ReadWriteOnce    |        |
";

/// Columns: pods, expected placement, part of the scheduling message of pod `b`.
const PLACEMENTS: &str = "
b claim=missing                     | b→?       | not found
b claim=plain                       | b→?       | is not bound yet
b claim=bound                       | b→n2      |
b claim=bound h=1                   | b→?       | PersistentVolume's node affinity
b claim=orphan                      | b→?       | whose node no longer exists (9)
a claim=once, b claim=once          | a→n1 b→n1 |
a claim=once h=1, b claim=once h=2  | a→n1 b→?  | in use on another node
a claim=many, b claim=many          | a→n1 b→n2 |
a claim=single, b claim=single      | a→n1 b→?  | ReadWriteOncePod
a claim=single on=n2 done, b claim=single | a→n2 b→n1 |
a claim=late, b claim=late cpu=1    | a→n1 b→n1 |
a scratch, b scratch                | a→n1 b→?  | was not created for this pod
b claim=selected                    | b→n2      |
b claim=zoned                       | b→n2      |
a claim=hand1, b claim=hand2        | a→n2 b→?  | didn't find available
b claim=hand1 claim=hand2           | b→?       | didn't find available
";

fn furnish(world: &mut World) {
    let zone = json!([{"matchLabelExpressions": [{"key": "h", "values": ["2"]}]}]);
    for (name, mut class) in [
        ("late", json!({})),
        ("zoned", json!({"allowedTopologies": zone})),
        ("manual", json!({"provisioner": "kubernetes.io/no-provisioner"})),
    ] {
        class["volumeBindingMode"] = "WaitForFirstConsumer".into();
        world.add(Kind::StorageClass, name, class);
    }
    world.add(Kind::PersistentVolume, "shared", json!({}));
    for (host, size) in [("1", "1Mi"), ("2", "2Gi"), ("9", "2Gi")] {
        let term = json!({"matchExpressions": [{"key": "h", "operator": "In", "values": [host]}]});
        let volume = json!({"status": {"phase": "Available"}, "spec": {"storageClassName": "manual",
            "capacity": {"storage": size}, "accessModes": ["ReadWriteOnce"],
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}});
        world.add(Kind::PersistentVolume, &format!("on-{host}"), volume);
    }
    for [name, class, mode, volume, node] in world::rows(CLAIMS) {
        let claim = json!({
            "metadata": {"annotations": {SELECTED_NODE: node}, "ownerReferences": [{"uid": "a", "controller": true}]},
            "spec": {"storageClassName": class, "accessModes": [mode], "volumeName": volume,
                "resources": {"requests": {"storage": "1Gi"}}}});
        world.add(Kind::PersistentVolumeClaim, name, claim);
    }
}

#[test]
fn pods_wait_for_their_claims_and_go_where_those_are() {
    for [pods, expected, words] in world::rows(PLACEMENTS) {
        let mut world = World::new("n1 h=1, n2 h=2", pods);
        assert!(world.settle().ends_with("b→?"));
        furnish(&mut world);
        assert_eq!(world.settle(), expected, "{pods}");
        world.assert_says(Kind::Pod, "b", words);
    }
}

#[test]
fn a_pod_is_bound_only_together_with_its_claim() {
    let mut world = World::new("n1 pods=1", "a claim=late");
    furnish(&mut world);
    let claim = |world: &World| world.get(Kind::PersistentVolumeClaim, "late").to_value();
    let (writes, mut changed) = (world.decide().unwrap(), claim(&world));
    changed["status"]["phase"] = "Pending".into();
    world.put(changed);
    assert_eq!(world.apply(writes), []);
    assert_eq!(world.settle(), "a→n1");
    assert_eq!(annotation(&claim(&world), SELECTED_NODE), "n1");
}
