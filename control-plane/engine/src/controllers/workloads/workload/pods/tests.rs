//! Tests of the codes for refused pods.

use serde_json::json;
use skiff_api::fault::Fault;

use super::*;
use crate::controllers::world::{World, template};

fn object(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"namespace": "d", "name": name}, "spec": spec})
}

fn limit_range(name: &str, field: &str, amounts: Value) -> Value {
    object("LimitRange", name, json!({"limits": [{"type": "Container", field: amounts}]}))
}

fn codes(world: &World) -> Vec<Fault> {
    let events = world.list(Kind::Event);
    events.iter().filter_map(|event| Fault::of(&event.to_value())).collect()
}

/// Asserts that a ReplicaSet's Event and [`next_pod`] both have this code.
fn assert_refused(mut world: World, spec: Value, code: Refusal) {
    let key = world.admit(Kind::ReplicaSet, json!({"template": {"spec": spec}})).unwrap();
    let next =
        next_pod(&world.state, "d", skiff_objects::Pod::of(&world.value(&key)["spec"]["template"]));
    assert_eq!(next.unwrap_err().code, code);
    assert_eq!(codes(&world), [Fault::Refused(code)]);
}

#[test]
fn a_missing_object_has_its_code() {
    for (field, code) in [
        ("serviceAccountName", Refusal::ServiceAccount),
        ("priorityClassName", Refusal::PriorityClass),
        ("runtimeClassName", Refusal::RuntimeClass),
        ("nodeName", Refusal::Other),
    ] {
        assert_refused(World::new(1), json!({field: "none"}), code);
    }
}

#[test]
fn a_policy_has_its_code() {
    let restricted = json!({"apiVersion": "v1", "kind": "Namespace",
        "metadata": {"name": "d", "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}});
    let quota = object("ResourceQuota", "q", json!({"hard": {"limits.cpu": "9"}}));
    let range = || Refusal::LimitRange { name: "r".into() };
    for (policy, code) in [
        (restricted, Refusal::PodSecurity),
        (quota, Refusal::QuotaNeedsResources { quota: "q".into() }),
        (limit_range("r", "min", json!({"cpu": "3"})), range()),
        (limit_range("r", "default", json!({"cpu": "1"})), range()),
    ] {
        let mut world = World::new(1);
        world.put(limit_range("harmless", "default", json!({"memory": "1Gi"})));
        world.put(policy);
        let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": "2"}}});
        assert_refused(world, json!({"containers": [container]}), code);
    }
}

#[test]
fn a_full_quota_keeps_its_event_but_allows_a_next_pod() {
    let mut world = World::new(1);
    world.put(object("ResourceQuota", "q", json!({"hard": {"count/pods": "5", "pods": "0"}})));
    world.admit(Kind::ReplicaSet, json!({})).unwrap();
    let expected =
        [Fault::Refused(Refusal::QuotaExceeded { quota: "q".into(), resource: "pods".into() })];
    for _ in 0..8 {
        assert_eq!(codes(&world), expected);
        world.wait(1000);
    }
    next_pod(&world.state, "d", skiff_objects::Pod::of(&template("w", "one"))).unwrap();
}

#[test]
fn the_next_pod_has_defaults_and_may_mount_a_claim_template() {
    let mut world = World::new(1);
    world.put(limit_range("r", "default", json!({"cpu": "1"})));
    let mut template = template("w", "one");
    template["spec"]["containers"][0]["volumeMounts"] =
        json!([{"name": "data", "mountPath": "/d"}]);
    let pod = next_pod(&world.state, "d", skiff_objects::Pod::of(&template)).unwrap();
    assert_eq!(pod["spec"]["containers"][0]["resources"]["limits"]["cpu"], "1");
}

#[test]
fn a_controllers_pod_counts_generations() {
    let (world, _) = crate::controllers::world::with(Kind::ReplicaSet, json!({}));
    assert_eq!(world.active()[0].meta().generation, 1);
}
