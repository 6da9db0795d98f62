use serde_json::{Value, json};
use skiff_api::{Key, Kind, Object};

use crate::controllers::world::{World, template};

fn key() -> Key {
    Key::new(Kind::ReplicaSet, "d", "rs")
}

fn world(replicas: i64) -> World {
    let mut world = World::new(1);
    world.put(json!({"apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": {"name": "rs", "namespace": "d", "generation": 1},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": "a"}},
            "template": template("a", "i")}}));
    world
}

fn scale(world: &mut World, replicas: i64) {
    world.change(&key(), |set| set["spec"]["replicas"] = replicas.into());
    world.settle();
}

fn status(world: &World) -> Value {
    world.state.get(&key()).unwrap().to_value()["status"].clone()
}

#[test]
fn missing_pods_are_created_at_once_with_events() {
    let mut world = world(3);
    let result = world.step(&super::CONTROLLER, &key());
    assert_eq!(world.active().len(), 3, "in one command");
    assert!(result.requeue_at.is_none());
    for pod in world.active() {
        let pod = pod.to_value();
        assert_eq!(pod["metadata"]["generateName"], "rs-");
        assert_eq!(pod["status"]["phase"], "Pending");
        assert_eq!(pod["status"]["qosClass"], "BestEffort");
        assert_eq!(Kind::Pod.schema().conform(&mut pod.clone()), Ok(vec![]));
    }
    assert_eq!(world.event_messages("SuccessfulCreate").len(), 3);
    let expected = json!({"replicas": 3, "fullyLabeledReplicas": 3, "observedGeneration": 1});
    assert_eq!(status(&world), expected);
    world.run_all();
    world.settle();
    assert_eq!(status(&world)["availableReplicas"], 3);
}

#[test]
fn the_same_state_gives_the_same_pod_names() {
    let names = |seed| {
        let world = world(3);
        let mut stamper = crate::Stamper::new(world.now, seed);
        let result = super::workload::reconcile(&world.state, &key(), &mut stamper);
        let pods = result.writes.iter().filter(|write| write.key().kind == Kind::Pod);
        pods.map(|write| write.key().clone()).collect::<Vec<Key>>()
    };
    assert_eq!(names(1), names(2), "a plan whose fate is unknown may be proposed again");
}

#[test]
fn many_pods_come_in_bursts() {
    let mut world = world(1200);
    let result = world.step(&super::CONTROLLER, &key());
    assert_eq!(result.requeue_at, Some(world.now));
    assert_eq!(world.active().len(), super::BURST);
    assert_eq!(world.event_messages("SuccessfulCreate").len(), super::workload::POD_EVENTS_MAX);
    world.settle();
    assert_eq!(world.active().len(), 1200);
    scale(&mut world, 0);
    assert_eq!(world.list(Kind::Pod).len(), 0, "never bound, so gone at once");
}

#[test]
fn pods_that_end_or_leave_are_replaced() {
    let mut world = world(2);
    world.settle();
    world.run_all();
    let pods = world.active();
    world.now = world.now.after(super::workload::BACK_OFF);
    world.change(pods[0].key(), |pod| pod["status"]["phase"] = "Failed".into());
    world.change(pods[1].key(), |pod| {
        pod["metadata"]["deletionTimestamp"] = "2026-11-23T00:00:30Z".into();
        pod["metadata"]["deletionGracePeriodSeconds"] = 30.into();
    });
    world.settle();
    assert_eq!(world.list(Kind::Pod).len(), 4, "the old ones are still there");
    assert_eq!(status(&world)["replicas"], 2);
    for _ in 0..9 {
        let pods = world.active();
        let alive = pods.iter().find(|pod| !pod.pod().unwrap().phase.is_terminal()).unwrap();
        world.change(alive.key(), |pod| pod["status"]["phase"] = "Failed".into());
        world.now = world.now.after(super::workload::BACK_OFF);
        world.settle();
    }
    let failed = world.active().iter().filter(|pod| pod.pod().unwrap().phase.is_terminal()).count();
    assert_eq!(failed, super::FAILED_KEPT, "some are kept to be looked at");
}

#[test]
fn a_pod_that_fails_at_once_is_replaced_after_a_while() {
    let mut world = world(1);
    world.settle();
    let pod = world.active()[0].clone();
    world.change(pod.key(), |pod| pod["status"]["phase"] = "Failed".into());
    let again = world.settle().unwrap();
    assert_eq!(world.list(Kind::Pod).len(), 1);
    assert_eq!(again, pod.meta().created.after(super::workload::BACK_OFF));
    world.now = again;
    world.settle();
    assert_eq!(world.list(Kind::Pod).len(), 2);
}

/// Creates four pods with the properties in `words`, scales down by one, and returns the index of the deleted pod.
fn gone(words: [&str; 4]) -> usize {
    let mut world = world(4);
    world.settle();
    let pods: Vec<Object> = world.active();
    for (pod, words) in pods.iter().zip(words) {
        world.run(pod.key(), "n1", true);
        world.change(pod.key(), |pod| {
            let mut words = words.split(' ').filter(|word| !word.is_empty());
            words.by_ref().for_each(|word| match word.split_once('=').unwrap_or((word, "")) {
                ("unassigned", _) => {
                    pod["spec"].as_object_mut().unwrap().remove("nodeName");
                }
                ("pending", _) => pod["status"]["phase"] = "Pending".into(),
                ("unready", _) => pod["status"]["conditions"][0]["status"] = "False".into(),
                ("on", node) => pod["spec"]["nodeName"] = node.into(),
                ("cost", cost) => {
                    let name = "controller.kubernetes.io/pod-deletion-cost";
                    pod["metadata"]["annotations"][name] = cost.into();
                }
                ("ready", since) => {
                    let since = format!("2026-01-01T00:00:{since}Z");
                    pod["status"]["conditions"][0]["lastTransitionTime"] = since.into();
                }
                ("restarts", count) => {
                    let count: i64 = count.parse().unwrap();
                    pod["status"]["containerStatuses"] = json!([{"restartCount": count}]);
                }
                (other, _) => panic!("{other}"),
            });
        });
    }
    world.change(&key(), |set| set["spec"]["replicas"] = 3.into());
    world.step(&super::CONTROLLER, &key());
    let left = world.active();
    pods.iter().position(|pod| !left.iter().any(|l| l.key() == pod.key())).unwrap()
}

#[test]
fn surplus_pods_are_deleted_in_kubernetes_order() {
    let cases = [
        // Columns: case name, properties of the four pods, index of the pod that is deleted.
        ("an unassigned one before a pending one", ["", "pending", "unassigned pending", ""], 2),
        ("a pending one before an unready one", ["", "unready", "pending unready", ""], 2),
        ("an unready one before a cheap one", ["cost=-5", "", "unready", ""], 2),
        ("a cheap one before a crowded one", ["on=n1", "on=n1", "on=n2 cost=-5", "on=n3"], 2),
        ("of the fullest node", ["on=n2", "on=n3", "on=n1 ready=59", "on=n1"], 3),
        ("the last to become ready", ["ready=10", "ready=30", "ready=20", "ready=10"], 1),
        ("the most restarted", ["restarts=1", "restarts=2", "restarts=7", ""], 2),
    ];
    for (name, words, expected) in cases {
        assert_eq!(gone(words), expected, "{name}");
    }
}

#[test]
fn orphans_are_adopted_and_non_matching_pods_released() {
    let mut world = world(1);
    let orphan = world.put(json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "orphan", "namespace": "d", "labels": {"app": "a"}},
        "spec": {"containers": [{"name": "c", "image": "i"}]}, "status": {"phase": "Pending"}}));
    world.settle();
    assert_eq!(world.active().len(), 1, "the orphan is the one pod wanted");
    world.change(orphan.key(), |pod| pod["metadata"]["labels"] = json!({"app": "debug"}));
    world.settle();
    assert_eq!(world.active().len(), 2);
    assert!(world.state.get(orphan.key()).unwrap().meta().owners.is_empty());
}

#[test]
fn a_ready_pod_becomes_available_with_time() {
    let mut world = world(1);
    world.change(&key(), |set| set["spec"]["minReadySeconds"] = 10.into());
    world.settle();
    world.run_all();
    let again = world.settle().unwrap();
    assert_eq!(status(&world)["readyReplicas"], 1);
    assert!(status(&world)["availableReplicas"].is_null());
    assert_eq!(again, world.now.after(std::time::Duration::from_secs(10)));
    world.now = again;
    world.settle();
    assert_eq!(status(&world)["availableReplicas"], 1);
}

#[test]
fn no_pod_is_created_in_a_terminating_namespace() {
    let mut world = world(2);
    world.change(&Key::cluster(Kind::Namespace, "d"), |d| {
        d["metadata"]["deletionTimestamp"] = "2026-11-23T00:00:00Z".into();
    });
    world.step(&super::CONTROLLER, &key());
    assert_eq!(world.list(Kind::Pod).len(), 0);
}

#[test]
fn pods_that_their_namespace_refuses_are_not_made() {
    let label = |world: &mut World, level: &str| {
        let labels = json!({"pod-security.kubernetes.io/enforce": level});
        let namespace = Key::cluster(Kind::Namespace, "d");
        world.change(&namespace, |value| value["metadata"]["labels"] = labels);
    };
    let mut world = world(2);
    label(&mut world, "restricted");
    world.settle();
    assert_eq!(world.active().len(), 0);
    let failure = status(&world)["conditions"][0].clone();
    assert_eq!(failure["type"], "ReplicaFailure");
    assert_eq!(failure["reason"], "FailedCreate");
    let why = "pods \"rs-\" is forbidden: violates PodSecurity \"restricted:latest\": \
        allowPrivilegeEscalation != false (container \"c\" must set \
        securityContext.allowPrivilegeEscalation=false)";
    let message = failure["message"].as_str().unwrap();
    assert!(message.starts_with(why), "{message}");
    assert_eq!(world.event_messages("FailedCreate"), [format!("Error creating: {message}")]);

    label(&mut world, "baseline");
    world.settle();
    assert_eq!(world.active().len(), 2);
    assert_eq!(status(&world)["conditions"], Value::Null);
}

#[test]
fn pods_wait_for_their_service_account_and_get_its_pull_secrets() {
    let mut world = world(0);
    world.change(&key(), |set| {
        set["spec"]["template"]["spec"]["serviceAccountName"] = "robot".into();
        set["spec"]["replicas"] = 1.into();
    });
    world.settle();
    assert_eq!(world.active().len(), 0);
    let why = "Error creating: pods \"rs-\" is forbidden: error looking up service account d/robot: \
        serviceaccount \"robot\" not found";
    assert_eq!(world.event_messages("FailedCreate"), [why]);

    let secrets = json!([{"name": "team"}]);
    world.put(json!({"apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": {"namespace": "d", "name": "robot"}, "imagePullSecrets": secrets}));
    world.settle();
    assert_eq!(status(&world)["conditions"], Value::Null);
    let pod = world.active().remove(0).to_value();
    assert_eq!(pod["spec"]["imagePullSecrets"], secrets);
}

#[test]
fn pods_get_the_defaults_of_a_limit_range_or_wait_for_a_wider_one() {
    let cases = [
        (json!({"type": "Pod", "max": {"cpu": "4"}}), "No limit is specified"),
        (json!({"type": "Container", "default": {"cpu": "1"}}), "equal to cpu limit of 1"),
    ];
    for (item, why) in cases {
        let mut world = world(0);
        world.put(json!({"apiVersion": "v1", "kind": "LimitRange",
            "metadata": {"namespace": "d", "name": "r"}, "spec": {"limits": [item]}}));
        world.change(&key(), |set| {
            set["spec"]["template"]["spec"]["containers"][0]["resources"] =
                json!({"requests": {"cpu": "2"}});
            set["spec"]["replicas"] = 1.into();
        });
        world.settle();
        assert_eq!(world.active().len(), 0);
        assert!(world.event_messages("FailedCreate")[0].contains(why), "{why}");
        world.change(&Key::new(Kind::LimitRange, "d", "r"), |range| {
            range["spec"]["limits"] = json!([{"type": "Container", "default": {"cpu": "3"}}]);
        });
        world.settle();
        let pod = world.active().remove(0).to_value();
        assert_eq!(pod["spec"]["containers"][0]["resources"]["limits"]["cpu"], "3");
    }
}

#[test]
fn pinned_replicas_that_share_a_host_port_fail_and_are_retried_after_a_delay() {
    let mut world = World::new(1);
    world.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "small"},
        "status": {"allocatable": {"cpu": "1"}}}));
    let container =
        json!({"name": "c", "image": "i", "ports": [{"containerPort": 80, "hostPort": 80}]});
    let spec = json!({"replicas": 2, "template": {"spec": {"nodeName": "small", "containers": [container]}}});
    world.admit(Kind::ReplicaSet, spec).unwrap();
    for failed in [1, 2] {
        let pods = world.list(Kind::Pod);
        let rejected = pods.iter().filter(|pod| pod.to_value()["status"]["reason"] == "NodePorts");
        assert_eq!((rejected.count(), pods.len()), (failed, failed + 1));
        world.wait(11);
    }
}

#[test]
fn pods_wait_for_their_runtime_class() {
    let mut world = World::new(1);
    let spec = json!({"template": {"spec": {"runtimeClassName": "gvisor"}}});
    world.admit(Kind::ReplicaSet, spec).unwrap();
    assert_eq!(world.list(Kind::Pod), []);
    world.put(json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": "gvisor"},
        "handler": "runsc"}));
    world.settle();
    let pod = world.list(Kind::Pod)[0].to_value();
    assert_eq!(pod["metadata"]["annotations"]["skiff.io/runtime-handler"], "runsc");
}

#[test]
fn a_pod_that_runs_until_success_is_replaced_only_after_a_failure() {
    let mut world = world(1);
    let annotations = json!({skiff_api::replicas::UNTIL_SUCCESS: "true"});
    world.patch(
        &key(),
        json!({"spec": {"replicas": 0, "template": {"metadata": {"annotations": annotations}}}}),
    );
    world.run_agent();
    scale(&mut world, 2);
    world.run_agent();
    let pods = world.active();
    world.exit(pods[0].key(), 0);
    assert_eq!(world.active().len(), 2);
    assert_eq!(status(&world)["availableReplicas"], 2);
    world.exit(pods[1].key(), 1);
    world.wait(600);
    assert_eq!(world.active().len(), 3);
    scale(&mut world, 0);
    assert!(world.active().iter().all(|pod| pod.key() == pods[1].key()));
}
