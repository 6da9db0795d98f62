mod queues;

use serde_json::{Value, json};
use skiff_api::json::text;
use skiff_api::{Key, Kind, Object};

use crate::admit::deletion::{delete_pod, disrupted};
use crate::controllers::workloads::workload::has_ended;
use crate::controllers::world::{World, template, with};

fn running(world: &World) -> Vec<Object> {
    world.active().into_iter().filter(|pod| !has_ended(pod)).collect()
}

/// Runs a Job whose pods exit with the given codes, one every ten minutes. Returns a summary of the Job's final status.
fn end_of(spec: Value, codes: &[i64]) -> String {
    let (mut world, key) = with(Kind::Job, spec);
    for code in codes {
        world.exit(running(&world)[0].key(), *code);
        world.wait(600);
    }
    assert_eq!(running(&world), []);
    let job = world.value(&key);
    let count = |field| job["status"][field].as_i64().unwrap_or(0);
    let (done, failed) =
        (text(&job, "/status/completedIndexes"), text(&job, "/status/failedIndexes"));
    let reason = text(super::end(&job).unwrap(), "/reason");
    format!("{reason} {}/{} {done}/{failed}", count("succeeded"), count("failed"))
}

#[test]
fn a_job_ends_as_its_spec_says() {
    let on = |action| json!({"rules": [{"action": action, "onExitCodes": {"operator": "In", "values": [42]}}]});
    let indexed = |mut spec: Value| {
        (spec["completionMode"], spec["completions"]) = ("Indexed".into(), 3.into());
        spec
    };
    let rows: [(Value, &[i64], &str); 11] = [
        (json!({"completions": 3, "parallelism": 2}), &[0, 1, 0, 0], "CompletionsReached 3/1 /"),
        (json!({"parallelism": 2}), &[0, 1], "CompletionsReached 1/1 /"),
        (json!({"backoffLimit": 1}), &[1, 1], "BackoffLimitExceeded 0/2 /"),
        (json!({"completions": 2, "activeDeadlineSeconds": 60}), &[0], "DeadlineExceeded 1/1 /"),
        (json!({"podFailurePolicy": on("FailJob")}), &[1, 42], "PodFailurePolicy 0/2 /"),
        (
            json!({"podFailurePolicy": on("Ignore"), "backoffLimit": 0}),
            &[42, 0],
            "CompletionsReached 1/0 /",
        ),
        (indexed(json!({})), &[0, 1, 0, 0], "CompletionsReached 3/1 0-2/"),
        (
            indexed(json!({"parallelism": 3, "backoffLimitPerIndex": 1})),
            &[0, 1, 1, 0],
            "FailedIndexes 2/2 0,2/1",
        ),
        (
            indexed(
                json!({"backoffLimitPerIndex": 5, "maxFailedIndexes": 0, "podFailurePolicy": on("FailIndex")}),
            ),
            &[42],
            "MaxFailedIndexesExceeded 0/1 /0",
        ),
        (
            indexed(
                json!({"parallelism": 3, "successPolicy": {"rules": [{"succeededIndexes": "1"}]}}),
            ),
            &[0, 0],
            "SuccessPolicy 2/0 0,1/",
        ),
        (json!({"completions": 0}), &[], "CompletionsReached 0/0 /"),
    ];
    for (spec, codes, end) in rows {
        assert_eq!(end_of(spec.clone(), codes), end, "{spec}");
    }
}

#[test]
fn the_failure_backoff_doubles() {
    let (mut world, _) = with(Kind::Job, json!({}));
    for seconds in [10, 20, 40] {
        world.exit(running(&world)[0].key(), 1);
        world.wait(seconds - 1);
        assert_eq!(running(&world), []);
        world.wait(1);
    }
}

#[test]
fn suspending_is_no_failure_and_time_removes_a_finished_job() {
    let (mut world, key) = with(
        Kind::Job,
        json!({"backoffLimit": 0, "activeDeadlineSeconds": 9, "ttlSecondsAfterFinished": 5}),
    );
    world.patch(&key, json!({"spec": {"suspend": true}}));
    world.wait(60);
    assert_eq!(world.list(Kind::Pod), []);
    world.patch(&key, json!({"spec": {"suspend": false}}));
    world.exit(running(&world)[0].key(), 0);
    world.wait(4);
    assert_eq!(super::end(&world.value(&key)).unwrap()["type"], "Complete");
    world.wait(1);
    assert_eq!([world.list(Kind::Job), world.list(Kind::Pod)], [[], []]);
}

#[test]
fn an_evicted_pod_is_replaced_when_the_policy_allows() {
    let ignore =
        json!({"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]});
    for (policy, at_once, failed) in [(Value::Null, 1, json!(1)), (ignore, 0, Value::Null)] {
        let (mut world, key) = with(Kind::Job, json!({"podFailurePolicy": policy}));
        world.run_agent();
        let (pod, mut stamper) = (running(&world).remove(0), world.stamper());
        world.apply(vec![disrupted(
            delete_pod(&world.state, &pod, &mut stamper).unwrap(),
            "Test",
            "",
            world.now,
        )]);
        world.settle();
        assert_eq!(running(&world).len(), at_once);
        world.exit(pod.key(), 137);
        assert_eq!((running(&world).len(), &world.value(&key)["status"]["failed"]), (1, &failed));
    }
}

#[test]
fn a_lost_pod_of_a_one_time_job_is_not_replaced() {
    let (mut world, _) = with(Kind::Job, json!({"backoffLimit": 0}));
    world.run_agent();
    let pod = running(&world)[0].key().clone();
    world.patch(&pod, json!({"status": {"reason": "NodeLost"}}));
    assert_eq!(running(&world).len(), 1);
}

#[test]
fn a_lost_pod_is_replaced_and_stays_if_it_comes_back() {
    let (mut world, _) = with(Kind::Job, json!({"backoffLimit": 1}));
    world.run_agent();
    let pod = running(&world)[0].key().clone();
    world.patch(&pod, json!({"status": {"reason": "NodeLost"}}));
    assert_eq!(running(&world).len(), 2);
    world.patch(&pod, json!({"status": {"reason": null}}));
    assert_eq!(running(&world).iter().map(Object::key).collect::<Vec<_>>(), [&pod]);
}

#[test]
fn the_pods_of_a_deleted_job_are_released() {
    let (mut world, key) = with(Kind::Job, json!({}));
    world.apply(vec![crate::Write::remove(world.state.get(&key).unwrap())]);
    world.settle();
    assert_eq!(world.list(Kind::Pod), []);
}

#[test]
fn queued_jobs_start_whole_by_priority_and_age() {
    let (mut world, quota) = with(Kind::ResourceQuota, json!({"hard": {"pods": "3"}}));
    world.patch(&quota, json!({"metadata": {"annotations": {"skiff.io/queue": "true"}}}));
    for (name, pods, class) in
        [("first", 2, ""), ("huge", 4, ""), ("small", 1, ""), ("urgent", 2, "system-node-critical")]
    {
        let mut template = template(name, "i");
        template["spec"]["priorityClassName"] = class.into();
        world.admit(Kind::Job, json!({"parallelism": pods, "template": template})).unwrap();
        world.wait(1);
    }
    for turn in [&["first"; 2][..], &["urgent"; 2], &["huge"; 3], &["small"]] {
        let pods = running(&world);
        assert_eq!(
            pods.iter().filter_map(|pod| pod.meta().labels.get("app")).collect::<Vec<_>>(),
            turn
        );
        let keys: Vec<Key> = pods.iter().map(|pod| pod.key().clone()).collect();
        keys.iter().for_each(|pod| world.exit(pod, 0));
    }
}
