use serde_json::{Value, json};
use skiff_api::json::{condition, text};
use skiff_api::{Key, Kind};

use crate::controllers::world::{World, summarize, with};

fn roll(world: &mut World) {
    (0..4).for_each(|_| world.run_agent());
}

/// Completes the rollout and returns the value of key `k` in the ConfigMap that the only pod mounts.
fn content(world: &mut World) -> Value {
    roll(world);
    let pod = world.active().remove(0).to_value();
    let map = Key::new(Kind::ConfigMap, "d", text(&pod, "/spec/volumes/0/configMap/name"));
    world.value(&map)["data"]["k"].take()
}

#[test]
fn changed_configuration_rolls_and_an_old_revision_has_the_old_one() {
    for kind in [Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet] {
        let volumes = json!([{"name": "v", "configMap": {"name": "conf"}}]);
        let (mut world, key) = with(
            kind,
            json!({"revisionHistoryLimit": 1, "template": {"spec": {"volumes": volumes}}}),
        );
        let map = world.put(json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "conf", "namespace": "d"}, "data": {"k": "a"}}));
        world.patch(&key, json!({"metadata": {"annotations": {"skiff.io/reload": "true"}}}));
        assert_eq!(content(&mut world), "a");
        let first = world.value(&key)["spec"].take();
        world.patch(map.key(), json!({"data": {"k": "b"}}));
        assert_eq!(content(&mut world), "b");
        world.patch(&key, json!({"spec": first}));
        assert_eq!(content(&mut world), "a", "{kind} after its undo");
        for next in ["c", "d", "c"] {
            world.patch(map.key(), json!({"data": {"k": next}}));
            assert_eq!(content(&mut world), next);
        }
        let mut maps = world.list(Kind::ConfigMap);
        assert_eq!(maps.len(), 3, "{kind}: the original, and a copy for each revision");

        maps.retain(|map| map.to_value()["data"]["k"] == "d");
        world.patch(
            maps[0].key(),
            json!({"metadata": {"annotations": {"skiff.io/copied-at": "999999"}}}),
        );
        world.admit(Kind::ResourceQuota, json!({"hard": {"configmaps": "3"}})).unwrap();
        world.patch(map.key(), json!({"data": {"k": "e"}}));
        world.apply(vec![crate::Write::remove(&world.active()[0])]);
        assert_eq!(content(&mut world), "c", "{kind} goes on without room for a copy");
        assert_eq!(world.event_messages("FailedReload").len(), 1);
    }
}

#[test]
fn a_failed_rollout_is_undone_once() {
    let (mut world, key) = with(Kind::Deployment, json!({"progressDeadlineSeconds": 30}));
    world.patch(&key, json!({"metadata": {"annotations": {"skiff.io/auto-rollback": "true"}}}));
    roll(&mut world);
    for _ in 0..2 {
        world.set_image(&key, "bad");
        world.wait(29);
        assert!(condition(&world.value(&key), "RolledBack").is_none());
        world.wait(2);
        world.wait(600);
        assert_eq!(world.active().iter().map(summarize).collect::<Vec<_>>(), ["one"]);
        assert!(condition(&world.value(&key), "RolledBack").is_some());
    }
    assert_eq!(world.event_messages("RolledBack").len(), 2);
}

#[test]
fn invalid_workloads_are_refused() {
    let without =
        |key| json!({"selector": {"matchExpressions": [{"key": key, "operator": "DoesNotExist"}]}});
    let beyond = |list: &str| {
        let container = json!({"name": "c", "image": "i", "resources": {list: {"cpu": "2"}}});
        json!({"template": {"spec": {"resources": {list: {"cpu": "1"}}, "containers": [container]}}})
    };
    let rows = [
        (
            Kind::ResourceQuota,
            json!({"hard": {"cpu": "1"}, "scopes": ["BestEffort"]}),
            "unsupported scope",
        ),
        (Kind::Job, beyond("requests"), "aggregate container requests"),
        (Kind::Job, beyond("limits"), "each container's limit"),
        (
            Kind::Job,
            json!({"template": {"spec": {"restartPolicy": null}}}),
            "restartPolicy: Required",
        ),
        (Kind::Job, json!({"backoffLimitPerIndex": 1}), "requires indexed"),
        (
            Kind::Job,
            json!({"podFailurePolicy": {"rules": [{"action": "FailJob"}]}}),
            "exactly one of",
        ),
        (
            Kind::Job,
            json!({"completionMode": "Indexed", "successPolicy": {"rules": [{"succeededIndexes": "1"}]}}),
            "below completions",
        ),
        (Kind::CronJob, json!({"schedule": "* * * * * *"}), "spec.schedule: Invalid"),
        (Kind::CronJob, json!({"schedule": "*/0 ä 1-€ * *"}), "spec.schedule: Invalid"),
        (Kind::CronJob, json!({"timeZone": "Mars"}), "unknown time zone"),
        (Kind::StatefulSet, json!({"updateStrategy": {"type": "Recreate"}}), "Unsupported value"),
        (Kind::StatefulSet, json!({"volumeClaimTemplates": vec![json!({}); 65]}), "at most 64"),
        (Kind::StatefulSet, without("controller-revision-hash"), "must not use the label"),
        (Kind::Deployment, without("pod-template-hash"), "must not use the label"),
        (
            Kind::DaemonSet,
            json!({"updateStrategy": {"rollingUpdate": {"maxSurge": 1}}}),
            "may not be set",
        ),
        (Kind::ReplicationController, json!({"selector": {"a": "b"}}), "does not match"),
        (Kind::PodDisruptionBudget, json!({"minAvailable": 1, "maxUnavailable": 1}), "both set"),
        (Kind::ResourceQuota, json!({"hard": {"cpus": "1"}}), "standard resource"),
    ];
    for (kind, spec, why) in rows {
        let said = World::new(1).admit(kind, spec).unwrap_err();
        assert!(said.contains(why), "{said}");
    }
}

#[test]
fn no_pod_is_made_for_a_node_that_does_not_exist() {
    for kind in [Kind::ReplicaSet, Kind::StatefulSet, Kind::Job] {
        let (world, _) = with(kind, json!({"template": {"spec": {"nodeName": "typo"}}}));
        assert!(
            world.event_messages("FailedCreate")[0].ends_with("node typo does not exist"),
            "{kind}"
        );
    }
}

#[test]
fn large_pods_are_made_in_several_passes() {
    let large = json!({"metadata": {"annotations": {"a": "x".repeat(200_000)}}});
    let (mut world, key) = with(Kind::ReplicaSet, json!({"template": large}));
    world.change(&key, |set| set["spec"]["replicas"] = 40.into());
    let result = super::reconcile(&world.state.clone(), &key, &mut world.stamper());
    assert!(result.writes.iter().map(crate::Write::size).sum::<usize>() < 2 * super::BURST_BYTES);
    assert_eq!(result.requeue_at, Some(world.now));
}
