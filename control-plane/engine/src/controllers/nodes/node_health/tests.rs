use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Key, Kind};

mod progress;

use super::*;
use crate::controllers::world::World;

/// Upper limit on the passes that the controller needs to converge.
const PASSES_MAX: usize = 20;

/// A cluster of ready nodes `n1`, `n2`, …, each running one pod (`p1`, `p2`, …).
fn world(nodes: usize) -> World {
    let mut world = World::new(1);
    for n in 1..=nodes {
        world
            .put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": format!("n{n}")},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
        let pod = world.put(json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": format!("p{n}"), "namespace": "d"},
            "spec": {"containers": [{"name": "c", "image": "i"}]}, "status": {"phase": "Pending"}}));
        world.run(pod.key(), &format!("n{n}"), true);
    }
    world
}

/// Runs the node health controller until it converges. The nodes in `silent` have missed their heartbeats.
fn pass(world: &mut World, silent: &[&str]) -> Option<Millis> {
    let nodes: Vec<String> =
        world.state.list(Kind::Node, None).map(|node| node.key().name.to_string()).collect();
    let silence = |name: &str| if silent.contains(&name) { 4000 } else { 0 };
    let silences: Vec<_> = nodes.iter().map(|name| (&**name, silence(name))).collect();
    hear(world, &silences)
}

/// Runs the node health controller until it converges. `silences` gives each node's time since its last heartbeat, in
/// milliseconds.
fn hear(world: &mut World, silences: &[(&str, u64)]) -> Option<Millis> {
    let silent =
        silences.iter().map(|(name, millis)| ((*name).to_owned(), Duration::from_millis(*millis)));
    let heartbeats = Heartbeats {
        without_heartbeat: silent.collect(),
        listening: Duration::from_secs(100),
        ..Heartbeats::default()
    };
    converge(world, &heartbeats)
}

fn converge(world: &mut World, heartbeats: &Heartbeats) -> Option<Millis> {
    let mut stamper = world.stamper();
    let mut again = None;
    // The controller may need several passes, for example to finish an eviction.
    for _ in 0..PASSES_MAX {
        let result = node_health(&world.state, heartbeats, &mut stamper);
        if result.writes.is_empty() {
            return again.or(result.requeue_at);
        }
        again = again.or(result.requeue_at);
        world.apply(result.writes);
    }
    panic!("it does not come to rest");
}

fn node(world: &World, name: &str) -> Value {
    world.state.get(&Key::cluster(Kind::Node, name)).unwrap().to_value()
}

fn pod(name: &str) -> Key {
    Key::new(Kind::Pod, "d", name)
}

fn taints(world: &World, name: &str) -> Vec<String> {
    let node = node(world, name);
    let taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
    let text = |taint: &Value| {
        let key =
            taint["key"].as_str().unwrap().trim_start_matches("node.kubernetes.io/").to_owned();
        format!("{key}:{}", taint["effect"].as_str().unwrap())
    };
    taints.iter().map(text).collect()
}

fn leaving(world: &World) -> Vec<String> {
    let pods = world.list(Kind::Pod).into_iter().filter(|pod| pod.meta().deletion.is_some());
    pods.map(|pod| pod.key().name.to_string()).collect()
}

/// The names of the pods that are marked as lost and are therefore replaced.
fn lost(world: &World) -> Vec<String> {
    let pods = world.list(Kind::Pod).into_iter().filter(|pod| pod.pod().unwrap().lost);
    pods.map(|pod| pod.key().name.to_string()).collect()
}

/// Advances the clock by `seconds`, during which the given nodes send no heartbeats.
fn miss_heartbeats(world: &mut World, nodes: &[&str], seconds: u64) {
    let silence = Duration::from_secs(seconds);
    world.now = world.now.after(silence);
    let silences: Vec<_> = nodes.iter().map(|name| (*name, seconds * 1000)).collect();
    let others = ["n1", "n2", "n3"].into_iter().filter(|name| !nodes.contains(name));
    let all: Vec<_> = others.map(|name| (name, 0)).chain(silences).collect();
    hear(world, &all);
}

/// Simulates the node's agent reporting `Ready` again.
fn come_back(world: &mut World, name: &str) {
    world.change(&Key::cluster(Kind::Node, name), |node| {
        node["status"]["conditions"][0]["status"] = "True".into();
    });
    pass(world, &[]);
}

#[test]
fn pods_of_an_unreachable_node_are_marked_lost_and_deleted_only_after_their_toleration() {
    let mut world = world(3);
    pass(&mut world, &[]);
    assert_eq!(leaving(&world), [""; 0]);
    pass(&mut world, &["n2"]);
    assert_eq!(taints(&world, "n2"), ["unreachable:NoSchedule", "unreachable:NoExecute"]);
    let ready = condition::find(&node(&world, "n2")["status"], "Ready").unwrap().clone();
    assert_eq!(
        (&ready["status"], &ready["reason"]),
        (&json!("Unknown"), &json!("NodeStatusUnknown"))
    );
    let message = ready["message"].as_str().unwrap();
    assert_eq!(
        message,
        "No heartbeat from the agent since 2026-11-23T01:46:36Z. \
         Its pods will be deleted if it is not back by 2026-11-23T01:51:40Z."
    );
    assert!(world.event_messages("NodeNotReady")[0].ends_with(message));
    assert_eq!((lost(&world), leaving(&world)), (vec!["p2".into()], vec![]));
    let doubted = world.state.get(&pod("p2")).unwrap().clone();
    assert!(!doubted.pod().unwrap().ready, "nothing is known of it");
    miss_heartbeats(&mut world, &["n2"], 299);
    assert_eq!(leaving(&world), [""; 0]);
    miss_heartbeats(&mut world, &["n2"], 300);
    assert_eq!(leaving(&world), ["p2"]);
    let value = world.state.get(&pod("p2")).unwrap().to_value();
    assert_eq!(condition::find(&value["status"], "DisruptionTarget").unwrap()["status"], "True");
    assert_eq!(Kind::Pod.schema().conform(&mut value.clone()), Ok(vec![]));
    assert_eq!(Kind::Node.schema().conform(&mut node(&world, "n2")), Ok(vec![]));
    assert_eq!(world.event_messages("TaintManagerEviction"), ["Marking for deletion Pod d/p2"]);
}

#[test]
fn clock_jumps_and_leader_changes_do_not_shorten_the_heartbeat_timeout() {
    let mut world = world(3);
    pass(&mut world, &["n2"]);
    // The new leader started a minute ago, and its clock is an hour ahead.
    world.now = world.now.after(Duration::from_secs(3600));
    hear(&mut world, &[("n1", 0), ("n2", 60_000), ("n3", 0)]);
    assert_eq!(leaving(&world), [""; 0]);
    hear(&mut world, &[("n1", 0), ("n2", 300_000), ("n3", 0)]);
    assert_eq!(leaving(&world), ["p2"]);
}

#[test]
fn a_node_that_resumes_heartbeats_keeps_its_pods_despite_a_stale_status() {
    let mut world = world(3);
    pass(&mut world, &["n2"]);
    // The node came back while there was no leader, so its agent's status update was not stored.
    world.now = world.now.after(Duration::from_secs(3600));
    pass(&mut world, &[]);
    assert_eq!(leaving(&world), [""; 0]);
}

#[test]
fn a_gracefully_stopped_agent_gets_a_grace_period() {
    let mut world = world(3);
    world.change(&Key::cluster(Kind::Node, "n2"), |n2| {
        n2["metadata"]["annotations"] = json!({skiff_api::BACK_WITHIN: "60s"});
    });
    pass(&mut world, &[]);
    assert_eq!(taints(&world, "n2"), ["unreachable:NoSchedule"], "at once");
    let ready = |world: &World| {
        let node = node(world, "n2");
        condition::find(&node["status"], "Ready").unwrap().clone()
    };
    assert_eq!(ready(&world)["status"], "Unknown");
    assert_eq!(
        ready(&world)["message"],
        "The agent was stopped. Its pods will be replaced if it is not back by 2026-11-23T01:47:40Z."
    );
    assert_eq!(world.event_messages("NodeNotReady"), [""; 0], "it is no failure");
    assert_eq!(world.event_messages("AgentStopped").len(), 1);
    miss_heartbeats(&mut world, &["n2"], 59);
    assert_eq!(lost(&world), [""; 0]);
    assert!(world.state.get(&pod("p2")).unwrap().pod().unwrap().ready);
    miss_heartbeats(&mut world, &["n2"], 60);
    assert_eq!(lost(&world), ["p2"], "then it is silent like any other");
    assert_eq!(ready(&world)["reason"], "NodeStatusUnknown");
    miss_heartbeats(&mut world, &["n2"], 299);
    assert_eq!(leaving(&world), [""; 0]);
    miss_heartbeats(&mut world, &["n2"], 301);
    assert_eq!(leaving(&world), ["p2"]);
}

#[test]
fn the_pods_of_a_host_that_shuts_down_are_lost_at_once() {
    let mut world = world(3);
    world.change(&Key::cluster(Kind::Node, "n2"), |n2| {
        n2["metadata"]["annotations"] = json!({skiff_api::BACK_WITHIN: skiff_api::grace::SHUTDOWN});
    });
    pass(&mut world, &[]);
    assert_eq!((lost(&world), leaving(&world)), (vec!["p2".into()], vec![]));
    assert!(world.event_messages("NodeNotReady")[0].contains("The host is shutting down."));
}

#[test]
fn a_shutdown_is_the_reason_unless_heartbeats_were_missed_before() {
    for (silent, reason) in [(&[][..], "NodeShutdown"), (&["n2"], "NodeStatusUnknown")] {
        let mut world = world(3);
        pass(&mut world, silent);
        world.change(&Key::cluster(Kind::Node, "n2"), |n2| {
            n2["metadata"]["annotations"][skiff_api::BACK_WITHIN] =
                skiff_api::grace::SHUTDOWN.into();
        });
        pass(&mut world, &[]);
        let ready = &node(&world, "n2")["status"]["conditions"][0];
        assert_eq!(ready["reason"], reason);
        assert_eq!(lost(&world), ["p2"]);
    }
}

#[test]
fn an_agent_that_has_just_restarted_causes_no_warning() {
    let mut world = world(1);
    world.change(&Key::cluster(Kind::Node, "n1"), |n1| {
        n1["status"]["conditions"][0]["status"] = "False".into();
    });
    pass(&mut world, &[]);
    assert_eq!(world.event_messages("EvictionsStopped"), [""; 0]);
}

#[test]
fn a_wrong_leader_clock_causes_no_delay() {
    let mut world = world(3);
    world.change(&Key::cluster(Kind::Node, "n2"), |n2| {
        n2["metadata"]["annotations"] = json!({skiff_api::BACK_WITHIN: "60s"});
    });
    let right = world.now;
    world.now = right.after(Duration::from_secs(3600));
    pass(&mut world, &[]);
    world.now = right;
    miss_heartbeats(&mut world, &["n2"], 59);
    assert_eq!(lost(&world), [""; 0]);
    miss_heartbeats(&mut world, &["n2"], 60);
    assert_eq!(lost(&world), ["p2"]);
}

#[test]
fn a_node_that_is_back_loses_our_taints_and_keeps_the_users() {
    let mut world = world(3);
    let key = Key::cluster(Kind::Node, "n2");
    world.change(&key, |n2| n2["spec"]["taints"] = json!([{"key": "gpu", "effect": "NoSchedule"}]));
    pass(&mut world, &["n2"]);
    assert_eq!(taints(&world, "n2").len(), 3);
    come_back(&mut world, "n2");
    assert_eq!(taints(&world, "n2"), ["gpu:NoSchedule"]);
}

#[test]
fn nodes_that_join_together_are_not_a_mass_failure() {
    let mut world = World::new(1);
    for name in ["n1", "n2", "n3"] {
        world.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}}));
    }
    pass(&mut world, &[]);
    let said: Vec<_> = world
        .list(Kind::Event)
        .into_iter()
        .map(|event| event.to_value()["message"].clone())
        .collect();
    assert_eq!(said, [Value::Null; 0]);
}

#[test]
fn no_pod_is_replaced_or_evicted_when_most_nodes_are_unreachable() {
    let mut world = world(3);
    pass(&mut world, &["n1", "n2"]);
    miss_heartbeats(&mut world, &["n1", "n2"], 400);
    assert_eq!((lost(&world), leaving(&world)), (vec![], vec![]));
    assert_eq!(taints(&world, "n1").len(), 2, "nothing new is placed there");
    assert!(!world.state.get(&pod("p1")).unwrap().pod().unwrap().ready);
    let events = world.state.list(Kind::Event, Some("default"));
    let stopped = events.filter(|event| event.to_value()["reason"] == "EvictionsStopped");
    assert_eq!(stopped.count(), 2, "one for each node");
    world.change(&Key::cluster(Kind::Node, "n1"), |n1| {
        n1["status"]["conditions"][0]["status"] = "True".into();
    });
    pass(&mut world, &["n2"]);
    assert_eq!(lost(&world), ["p2"], "only one is silent now");
}

#[test]
fn no_node_is_suspected_when_all_miss_heartbeats() {
    let mut world = world(3);
    pass(&mut world, &["n1", "n2", "n3"]);
    for name in ["p1", "p2", "p3"] {
        assert!(world.state.get(&pod(name)).unwrap().pod().unwrap().ready);
    }
}

#[test]
fn nodes_partitioned_together_keep_their_pods_though_they_time_out_one_by_one() {
    type Row<'a> = (&'a str, &'a [[u64; 3]], &'a [&'a str]);
    let cases: [Row<'_>; 4] = [
        (
            "all are cut off: their beats end within a second",
            &[[3000, 2100, 2500], [3500, 2600, 3000], [4000, 3100, 3500]],
            &[],
        ),
        ("one is lost, the others beat", &[[2900, 400, 900], [3000, 0, 500]], &["p1"]),
        ("the others were only late", &[[3000, 1600, 1700], [3250, 100, 200]], &["p1"]),
        (
            "all are cut off, and two come back",
            &[[3000, 2100, 2500], [4000, 3100, 3500], [5000, 0, 0]],
            &["p1"],
        ),
    ];
    for (name, passes, expected) in cases {
        let mut world = world(3);
        for [n1, n2, n3] in passes {
            for (node, silent) in [("n2", *n2), ("n3", *n3)] {
                // An agent that has reconnected reports its node as `Ready`.
                let key = Key::cluster(Kind::Node, node);
                if silent == 0 {
                    world.change(&key, |node| {
                        node["status"]["conditions"][0]["status"] = "True".into();
                    });
                }
            }
            hear(&mut world, &[("n1", *n1), ("n2", *n2), ("n3", *n3)]);
        }
        assert_eq!(lost(&world), expected, "{name}");
    }
}

#[test]
fn a_node_that_says_it_is_unready_keeps_its_pods_for_a_while() {
    let mut world = world(3);
    world.change(&Key::cluster(Kind::Node, "n3"), |n3| {
        n3["status"]["conditions"][0] = json!({"type": "Ready", "status": "False"});
    });
    pass(&mut world, &[]);
    assert_eq!(taints(&world, "n3"), ["not-ready:NoSchedule"]);
    assert_eq!(lost(&world), [""; 0]);
    world.now = world.now.after(UNREADY_TIMEOUT);
    pass(&mut world, &[]);
    assert_eq!((lost(&world), leaving(&world)), (vec!["p3".into()], vec![]));
    world.now = world.now.after(skiff_api::PATIENCE);
    pass(&mut world, &[]);
    assert_eq!(leaving(&world), ["p3"]);
}

#[test]
fn a_stranded_pod_is_replaced_soon_but_only_if_its_node_takes_no_others() {
    let mut world = world(3);
    world.change(&Key::cluster(Kind::Node, "n3"), |n3| {
        n3["status"]["conditions"][0] = json!({"type": "Ready", "status": "False"});
    });
    for pod in ["p2", "p3"] {
        world.change(&Key::new(Kind::Pod, "d", pod), |pod| {
            pod["status"]["conditions"] =
                json!([{"type": "Ready", "status": "False", "reason": skiff_api::STRANDED}]);
        });
    }
    pass(&mut world, &[]);
    assert_eq!(lost(&world), [""; 0]);
    world.now = world.now.after(STRANDED_TIMEOUT);
    pass(&mut world, &[]);
    assert_eq!((lost(&world), leaving(&world)), (vec!["p3".into()], vec![]));
    world.change(&Key::cluster(Kind::Node, "n3"), |n3| {
        n3["status"]["conditions"][0]["status"] = "True".into();
    });
    pass(&mut world, &[]);
    assert_eq!(taints(&world, "n3"), [""; 0]);
    assert!(unsettled_until(&world.state, "n3", world.now).is_some());
}

#[test]
fn a_toleration_expires_after_its_seconds() {
    let tolerations = [
        ("none", json!([]), Some(0)),
        ("for ever", json!([{"operator": "Exists"}]), None),
        (
            "for a minute",
            json!([{"key": "x", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60}]),
            Some(60),
        ),
        ("of another taint", json!([{"key": "y", "operator": "Exists"}]), Some(0)),
    ];
    for (name, tolerations, seconds) in tolerations {
        let mut world = world(1);
        world.change(&pod("p1"), |pod| pod["spec"]["tolerations"] = tolerations);
        let (begun, text) = (world.now, world.now.rfc3339());
        world.change(&Key::cluster(Kind::Node, "n1"), |n1| {
            n1["spec"]["taints"] = json!([{"key": "x", "effect": "NoExecute", "timeAdded": text}]);
        });
        let again = pass(&mut world, &[]);
        assert_eq!(leaving(&world).is_empty(), seconds != Some(0), "{name}");
        let Some(seconds) = seconds.filter(|seconds| *seconds > 0) else {
            continue;
        };
        let due = begun.after(Duration::from_secs(seconds));
        assert!(again.is_some_and(|again| again <= due), "{name}");
        world.now = due;
        pass(&mut world, &[]);
        assert_eq!(leaving(&world), ["p1"], "{name}");
    }
}

#[test]
fn a_cordon_is_a_taint_too() {
    let mut world = world(1);
    let key = Key::cluster(Kind::Node, "n1");
    world.change(&key, |n1| n1["spec"]["unschedulable"] = true.into());
    pass(&mut world, &[]);
    assert_eq!(taints(&world, "n1"), ["unschedulable:NoSchedule"]);
    world.change(&key, |n1| n1["spec"]["unschedulable"] = false.into());
    pass(&mut world, &[]);
    assert_eq!(taints(&world, "n1"), [""; 0]);
    assert_eq!(leaving(&world), [""; 0]);
}

#[test]
fn evictions_are_rate_limited() {
    let mut world = world(3);
    for n in 0..300 {
        let pod = world.put(json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": format!("x{n}"), "namespace": "d"},
            "spec": {"containers": [{"name": "c", "image": "i"}]}, "status": {"phase": "Pending"}}));
        world.run(pod.key(), "n1", true);
    }
    let heartbeats = Heartbeats {
        without_heartbeat: [("n1".to_owned(), UNREACHABLE_AFTER)].into(),
        ..Heartbeats::default()
    };
    let mut stamper = world.stamper();
    let result = node_health(&world.state, &heartbeats, &mut stamper);
    world.apply(result.writes);
    assert_eq!(lost(&world).len(), lost::LOST_MAX);
    pass(&mut world, &["n1"]);
    assert_eq!(lost(&world).len(), 301);
    miss_heartbeats(&mut world, &["n1"], 400);
    assert_eq!(leaving(&world).len(), 200);
    miss_heartbeats(&mut world, &["n1"], 401);
    assert_eq!(leaving(&world).len(), 301);
}

#[test]
fn pods_of_a_deleted_node_are_deleted_at_once() {
    let mut world = world(2);
    let n1 = world.state.get(&Key::cluster(Kind::Node, "n1")).unwrap().clone();
    world.apply(vec![crate::Write::remove(&n1)]);
    world.settle();
    let pods: Vec<String> =
        world.list(Kind::Pod).iter().map(|p| p.key().name.to_string()).collect();
    assert_eq!(pods, ["p2"]);
}

#[test]
fn events_expire_an_hour_after_they_were_last_seen() {
    let mut world = world(1);
    pass(&mut world, &["n1"]);
    let events = |world: &World| world.state.list(Kind::Event, None).count();
    world.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}}));
    assert_eq!(events(&world), 2);
    world.now = world.now.after(Duration::from_secs(3599));
    let again = world.settle().unwrap();
    assert_eq!(events(&world), 2);
    world.now = again;
    world.settle();
    assert_eq!(events(&world), 0);
}

#[test]
fn a_full_disk_keeps_new_pods_away_and_no_others() {
    let mut world = world(1);
    let key = Key::cluster(Kind::Node, "n1");
    let say = |world: &mut World, status: &str| {
        let pressure = json!({"type": "DiskPressure", "status": status});
        world.change(&key, |n1| n1["status"]["conditions"][1] = pressure);
        pass(world, &[]);
    };
    world.change(&key, |n1| {
        let conditions = n1["status"]["conditions"].as_array_mut();
        conditions.unwrap().push(json!({"type": "DiskPressure", "status": "False"}));
    });
    say(&mut world, "True");
    assert_eq!(taints(&world, "n1"), ["disk-pressure:NoSchedule"]);
    assert!(leaving(&world).is_empty() && lost(&world).is_empty());
    say(&mut world, "False");
    assert_eq!(taints(&world, "n1"), [""; 0]);
}

#[test]
fn a_taint_that_is_dated_in_the_future_is_dated_again() {
    let mut world = world(3);
    let right = world.now;
    miss_heartbeats(&mut world, &["n2"], 7200);
    world.now = right;
    pass(&mut world, &["n2"]);
    let added = &node(&world, "n2")["spec"]["taints"][1]["timeAdded"];
    assert_eq!(*added, right.rfc3339());
}
