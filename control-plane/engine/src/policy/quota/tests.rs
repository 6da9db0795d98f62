use serde_json::json;

use super::*;
use crate::controllers::world::{World, with};
use crate::{Command, Outcome};

fn replicas(count: i64) -> Value {
    let container = json!({"name": "c", "image": "i", "resources": {"limits": {"cpu": "400m"}}});
    json!({"replicas": count, "template": {"spec": {"containers": [container]}}})
}

#[test]
fn a_workload_gets_the_pods_that_fit_and_says_why_no_more() {
    let urgent = json!({"matchExpressions": [{"scopeName": "PriorityClass", "operator": "In", "values": ["urgent"]}]});
    let rows = [
        (
            json!({"hard": {"cpu": "1"}}),
            2,
            "exceeded quota: w, requested: cpu=400m, used: cpu=800m, limited: cpu=1",
        ),
        (json!({"hard": {"limits.memory": "1Gi"}}), 0, "must specify limits.memory for: c"),
        (
            json!({"hard": {"count/pods": "1"}, "scopes": ["NotBestEffort"]}),
            1,
            "limited: count/pods=1",
        ),
        (json!({"hard": {"pods": "1"}, "scopes": ["Terminating"]}), 3, ""),
        (json!({"hard": {"pods": "0"}, "scopeSelector": urgent}), 3, ""),
    ];
    for (spec, pods, why) in rows {
        let (mut world, _) = with(Kind::ResourceQuota, spec.clone());
        world.admit(Kind::ReplicationController, replicas(3)).unwrap();
        let said = world.event_messages("FailedCreate").concat();
        assert!(world.active().len() == pods && said.ends_with(why), "{spec}: {said}");
    }
}

#[test]
fn two_writes_racing_for_the_last_of_a_quota_conflict_regardless_of_status() {
    let (mut world, key) = with(Kind::ResourceQuota, json!({"hard": {"secrets": "1"}}));
    world.change(&key, |quota| quota["status"]["used"]["secrets"] = "1".into());
    let create = |world: &mut World, name| {
        let write = Draft::new(Kind::Secret, "d", name, &mut world.stamper()).create();
        charge(&world.state, "d", vec![write])
    };
    let writes = ["a", "b"].map(|name| create(&mut world, name).unwrap()).concat();
    let applied = world.state.apply(&Command { term: 1, at: world.now, writes });
    assert!(matches!(applied.outcomes[..], [Outcome::Done(_), Outcome::Conflict { .. }]));
    assert!(matches!(
        create(&mut world, "b").unwrap_err().code,
        skiff_api::fault::Refusal::QuotaExceeded { .. }
    ));
}
