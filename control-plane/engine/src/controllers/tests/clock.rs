//! Tests that controllers do not wait for timestamps that a wrong clock has left in the future.

use serde_json::json;
use skiff_api::{Key, Kind};

use crate::controllers::world::with;

/// The correction of a clock that was 300 days ahead, in seconds.
const CORRECTION: i64 = -300 * 24 * 3600;

#[test]
fn a_pod_that_failed_in_the_future_is_replaced() {
    for kind in [Kind::Job, Kind::ReplicaSet] {
        let (mut world, _) = with(kind, json!({}));
        let failed = world.active()[0].key().clone();
        world.exit(&failed, 1);
        world.wait(CORRECTION);
        assert!(world.active().iter().any(|pod| *pod.key() != failed), "{kind:?}");
    }
}

#[test]
fn a_pod_that_became_ready_in_the_future_is_available() {
    let (mut world, key) = with(Kind::ReplicaSet, json!({"minReadySeconds": 10}));
    world.run_agent();
    world.wait(CORRECTION);
    assert_eq!(world.value(&key)["status"]["availableReplicas"], 1);
}

#[test]
fn a_rollout_that_began_in_the_future_has_a_deadline() {
    let (mut world, key) = with(Kind::Deployment, json!({}));
    world.wait(CORRECTION);
    world.wait(602);
    let deployment = world.value(&key);
    let progressing = skiff_api::json::condition(&deployment, "Progressing").unwrap();
    assert_eq!(progressing["status"], "False");
}

#[test]
fn events_from_the_future_are_deleted() {
    let (mut world, _) = with(Kind::Deployment, json!({}));
    assert_ne!(world.list(Kind::Event), []);
    world.wait(CORRECTION);
    assert!(world.list(Kind::Event).iter().all(|event| event.meta().created <= world.now));
}

#[test]
fn a_namespace_that_was_deleted_in_the_future_is_emptied() {
    let (mut world, key) = with(Kind::CronJob, json!({}));
    let deleted = json!({"metadata": {"deletionTimestamp": world.now.rfc3339()}, "spec": {"finalizers": ["kubernetes"]}});
    world.patch(&Key::cluster(Kind::Namespace, "d"), deleted);
    world.wait(CORRECTION);
    assert!(world.state.get(&key).is_none());
}
