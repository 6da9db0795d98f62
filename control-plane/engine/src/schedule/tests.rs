mod among;
mod claims;
mod oracle;
mod priorities;
mod rebalancing;
mod reservations;
mod room;
mod world;

use proptest::prelude::*;
use serde_json::{Value, json};
use skiff_api::{Kind, Millis, Object};

use self::world::World;
use super::writes::REPORT_INTERVAL;
use super::*;
use crate::object::condition;
use crate::{Command, Stamper, Write};

/// Builds a Node from a description such as `n1 cpu=2 mem=4Gi gpu=1 pods=5 zone=a cordon down taint=gpu:NoSchedule`.
fn node(text: &str) -> Value {
    let mut words = text.split(' ');
    let name = words.next().unwrap();
    let mut node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {}},
        "spec": {"taints": []}, "status": {
            "allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"},
            "conditions": [{"type": "Ready", "status": "True"}]}});
    for word in words {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        match key {
            "cpu" => node["status"]["allocatable"]["cpu"] = value.into(),
            "mem" => node["status"]["allocatable"]["memory"] = value.into(),
            "pods" => node["status"]["allocatable"]["pods"] = value.into(),
            "gpu" => node["status"]["allocatable"]["nvidia.com/gpu"] = value.into(),
            "cordon" => node["spec"]["unschedulable"] = true.into(),
            "down" => node["status"]["conditions"][0]["status"] = "Unknown".into(),
            "taint" => {
                let (key, effect) = value.split_once(':').unwrap();
                let taint = json!({"key": key, "effect": effect});
                node["spec"]["taints"].as_array_mut().unwrap().push(taint);
            }
            label => node["metadata"]["labels"][label] = value.into(),
        }
    }
    node
}

/// Builds a Pod from a description such as `p1 cpu=500m mem=1Gi gpu=1 of=web on=n1 port=80@10.0.0.1 zone=a
/// tolerates=gpu prefers=zone:a done`.
fn pod(text: &str) -> Value {
    let mut words = text.split(' ');
    let name = words.next().unwrap();
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "d", "uid": name},
        "spec": {"containers": [{"name": "c", "image": "i"}]}, "status": {"phase": "Pending"}});
    for word in words {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        let container = &mut pod["spec"]["containers"][0];
        match key {
            "cpu" => container["resources"]["requests"]["cpu"] = value.into(),
            "mem" => container["resources"]["requests"]["memory"] = value.into(),
            "gpu" => container["resources"]["requests"]["nvidia.com/gpu"] = value.into(),
            "hugepages-2Mi" | "example.com/x" => {
                container["resources"]["requests"][key] = value.into()
            }
            "port" => {
                let (port, ip) = value.split_once('@').unwrap_or((value, ""));
                let port: u16 = port.parse().unwrap();
                container["ports"] =
                    json!([{"containerPort": port, "hostPort": port, "hostIP": ip}]);
            }
            "overhead" => pod["spec"]["overhead"]["cpu"] = value.into(),
            "on" => pod["spec"]["nodeName"] = value.into(),
            "done" => pod["status"]["phase"] = "Succeeded".into(),
            "of" => {
                pod["metadata"]["ownerReferences"] = json!([{"apiVersion": "apps/v1",
                    "kind": "ReplicaSet", "name": value, "uid": value, "controller": true}]);
            }
            "tolerates" => {
                pod["spec"]["tolerations"] = json!([{"key": value, "operator": "Exists"}])
            }
            "prefers" => {
                let (key, value) = value.split_once(':').unwrap();
                let preference = json!({"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]});
                pod["spec"]["affinity"]["nodeAffinity"] = json!(
                    {"preferredDuringSchedulingIgnoredDuringExecution":
                        [{"weight": 1, "preference": preference}]});
            }
            "gated" => pod["spec"]["schedulingGates"] = json!([{"name": "wait"}]),
            "other" => pod["spec"]["schedulerName"] = "other".into(),
            _ => world::set(&mut pod, key, value),
        }
    }
    pod
}

fn apply(state: &mut State, writes: Vec<Write>) -> Vec<crate::Change> {
    state.apply(&Command { term: 1, at: Millis(0), writes }).changes
}

fn state(nodes: &str, pods: &str) -> State {
    let lines = |text: &str| -> Vec<String> {
        text.split(',').map(|line| line.trim().to_owned()).filter(|line| !line.is_empty()).collect()
    };
    let nodes = lines(nodes).into_iter().map(|line| node(&line));
    let pods = lines(pods).into_iter().map(|line| pod(&line));
    let objects = nodes.chain(pods).map(|value| Object::from_value(value).unwrap());
    let mut state = State::default();
    apply(&mut state, objects.map(Write::create).collect());
    state
}

fn stamper() -> Stamper {
    Stamper::new(Millis(1_795_398_400_000), 1)
}

fn waiting(state: &State) -> impl Iterator<Item = &Object> {
    state.pods_on("")
}

fn schedule(state: &State, stamper: &mut Stamper) -> Vec<Write> {
    let decisions = Cluster::read(state).schedule(state, 1000, stamper);
    decisions.unwrap_or_default().writes(state, stamper)
}

/// Schedules the pending pods and returns each pod's node, as in `a→n1 b→?` (`?` means unscheduled).
fn placed(state: &mut State) -> String {
    let writes = schedule(state, &mut stamper());
    apply(state, writes);
    placements(state)
}

/// Formats each pod as `pod→node`. `†` marks a terminating pod, and `?n1` an unscheduled pod that is nominated for
/// `n1`.
fn placements(state: &State) -> String {
    let placements = state.list(Kind::Pod, None).map(|pod| {
        let node = pod.pod().unwrap().node.as_deref().unwrap_or("?");
        let nominated = pod.pod().unwrap().nominated.as_deref().unwrap_or("");
        let mark = pod.meta().deletion.map_or("", |_| "†");
        format!("{}→{node}{nominated}{mark}", pod.key().name)
    });
    placements.collect::<Vec<_>>().join(" ")
}

/// Columns: case name, nodes, pods, expected placement.
const PLACEMENTS: &[(&str, &str, &str, &str)] = &[
    ("one node takes a pod", "n1", "a", "a→n1"),
    ("no node has huge pages", "n1", "a hugepages-2Mi=2Mi", "a→?"),
    ("no node has that resource", "n1", "a example.com/x=1", "a→?"),
    ("names break ties", "n2, n1", "a", "a→n1"),
    ("sisters spread", "n1, n2, n3", "a of=w, b of=w, c of=w", "a→n1 b→n2 c→n3"),
    (
        "sisters spread before balance",
        "n1 cpu=1, n2 cpu=64",
        "a cpu=500m of=w, b cpu=500m of=w",
        "a→n2 b→n1",
    ),
    ("strangers balance", "n1, n2", "a cpu=2, b cpu=1, c cpu=500m", "a→n1 b→n2 c→n2"),
    ("pods without requests balance too", "n1, n2", "a, b", "a→n1 b→n2"),
    ("bound pods count", "n1, n2", "a cpu=1 on=n1, b cpu=1", "a→n1 b→n2"),
    ("finished pods do not", "n1 cpu=1", "a cpu=1 on=n1 done, b cpu=1", "a→n1 b→n1"),
    ("a full node takes none", "n1 cpu=1", "a cpu=1, b cpu=1", "a→n1 b→?"),
    ("memory is limited", "n1 mem=1Gi", "a mem=600Mi, b mem=600Mi", "a→n1 b→?"),
    ("the number of pods is limited", "n1 pods=1", "a, b", "a→n1 b→?"),
    ("a selector chooses", "n1 zone=a, n2 zone=b", "a zone=b", "a→n2"),
    ("a cordon keeps off", "n1 cordon, n2", "a", "a→n2"),
    ("a node that is down keeps off", "n1 down, n2", "a", "a→n2"),
    ("a taint keeps off", "n1 taint=gpu:NoSchedule, n2", "a", "a→n2"),
    ("a toleration lets in", "n1 taint=gpu:NoExecute", "a tolerates=gpu", "a→n1"),
    ("a taint may only discourage", "n1 taint=x:PreferNoSchedule, n2", "a, b, c", "a→n2 b→n2 c→n2"),
    (
        "a preference goes before balance",
        "n1, n2 zone=a",
        "x cpu=2 on=n2, a prefers=zone:a",
        "a→n2 x→n2",
    ),
    ("host ports are taken once", "n1, n2", "a port=80, b port=80, c port=80", "a→n1 b→n2 c→?"),
    (
        "one port of two addresses is two ports",
        "n1",
        "a port=80@10.0.0.1, b port=80@10.0.0.2, c port=80, d port=80@10.0.0.2",
        "a→n1 b→n1 c→? d→?",
    ),
    ("what nobody offers does not fit", "n1", "a gpu=1", "a→?"),
    (
        "what some offer is limited",
        "n1, n2 gpu=2",
        "a gpu=1, b gpu=2, c gpu=1, d",
        "a→n2 b→? c→n2 d→n1",
    ),
    ("gates hold", "n1", "a gated", "a→?"),
    ("another scheduler's pods are left", "n1", "a other", "a→?"),
];

#[test]
fn pods_go_where_they_fit_best() {
    for (name, nodes, pods, expected) in PLACEMENTS {
        assert_eq!(placed(&mut state(nodes, pods)), *expected, "{name}");
    }
}

/// The message of the first pod's `PodScheduled` condition, which must be `Unschedulable`.
fn said(state: &State) -> String {
    let pod = state.list(Kind::Pod, None).next().unwrap().to_value();
    let condition = condition::find(&pod["status"], "PodScheduled").unwrap().clone();
    let words = (&condition["status"], &condition["reason"]);
    assert_eq!(words, (&json!("False"), &json!("Unschedulable")));
    condition["message"].as_str().unwrap().to_owned()
}

#[test]
fn an_unschedulable_pod_is_reported_once() {
    let nodes =
        "n1 cpu=1, n2 cpu=1 mem=1Mi, n3 cordon, n4 taint=gpu:NoSchedule, n5 down, n6 zone=a";
    let mut state = state(nodes, "a cpu=2 mem=1Gi zone=b");
    let labels = "0/6 nodes are available: 1 node(s) had untolerated taint {gpu: }, \
        1 node(s) had untolerated taint {node.kubernetes.io/not-ready: }, 1 node(s) were unschedulable, \
        3 node(s) didn't match Pod's node affinity/selector.";
    assert_eq!(placed(&mut state), "a→?");
    assert_eq!(said(&state), labels);
    let event = state.list(Kind::Event, None).next().unwrap().to_value();
    assert_eq!((&event["reason"], &event["message"]), (&json!("FailedScheduling"), &json!(labels)));
    let before = state.revision();
    placed(&mut state);
    assert_eq!(state.revision(), before, "nothing new is said");
}

#[test]
fn changed_numbers_in_a_reason_are_not_reported_at_once() {
    let mut state = state("n1 cpu=1", "a cpu=2");
    placed(&mut state);
    let node = Object::from_value(node("n2 cpu=1")).unwrap();
    apply(&mut state, vec![Write::create(node)]);
    placed(&mut state);
    assert_eq!(said(&state), "0/1 nodes are available: 1 Insufficient cpu.");
    let later = Millis(1_795_398_400_000).after(REPORT_INTERVAL);
    let writes = schedule(&state, &mut Stamper::new(later, 1));
    apply(&mut state, writes);
    assert_eq!(said(&state), "0/2 nodes are available: 2 Insufficient cpu.");
}

#[test]
fn each_node_lists_all_reasons_why_a_pod_does_not_fit() {
    let mut state = state("n1 cpu=1, n2 cpu=1 mem=1Mi", "a cpu=2 mem=1Gi");
    placed(&mut state);
    assert_eq!(said(&state), "0/2 nodes are available: 1 Insufficient memory, 2 Insufficient cpu.");
    let pod = state.list(Kind::Pod, None).next().unwrap();
    let verdicts = explain(&state, pod).unwrap();
    let cpu = Unfit::Insufficient { resource: "cpu".into(), wanted: 2000, free: 1000 };
    let memory = Unfit::Insufficient { resource: "memory".into(), wanted: 1 << 30, free: 1 << 20 };
    assert_eq!(verdicts[0], Verdict { node: "n1".into(), unfit: vec![cpu.clone()] });
    assert_eq!(verdicts[1], Verdict { node: "n2".into(), unfit: vec![cpu, memory] });

    let mut state = self::state("", "a");
    placed(&mut state);
    assert_eq!(said(&state), "no nodes available to schedule pods");
}

#[test]
fn a_bound_pod_is_well_formed_and_announced() {
    let mut state = state("n1", "a");
    placed(&mut state);
    let pod = state.list(Kind::Pod, None).next().unwrap().to_value();
    let (spliced, read) =
        (state.pods_on("n1").next().unwrap(), Object::from_value(pod.clone()).unwrap());
    assert_eq!((spliced.body(), spliced.view()), (read.body(), read.view()));
    assert_eq!(Kind::Pod.schema().conform(&mut pod.clone()), Ok(vec![]));
    assert_eq!(condition::find(&pod["status"], "PodScheduled").unwrap()["status"], "True");
    let event = state.list(Kind::Event, None).next().unwrap().to_value();
    assert_eq!(event["message"], "Successfully assigned d/a to n1");
}

#[test]
fn unschedulable_pods_wait_for_a_relevant_change() {
    let mut world = World::new("n1 cpu=1", "a cpu=1 on=n1, b cpu=1, c cpu=8, d gated");
    assert_eq!(world.settle(), "a→n1 b→? c→? d→?");
    world.put(pod("a cpu=1 on=n1 ready"));
    assert_eq!(world.decide(), None, "a status is no opening");
    world.remove("a");
    assert_eq!(world.settle(), "b→n1 c→? d→?");
}

fn any_node() -> impl Strategy<Value = String> {
    (1..4u8, 1..4u8, 1..6u8, 0..6u8).prop_map(|(cpu, mem, pods, flag)| {
        let flag =
            ["", "", " cordon", " down", " zone=a", " taint=gpu:NoExecute"][usize::from(flag)];
        format!("cpu={cpu} mem={mem}Gi pods={pods}{flag}")
    })
}

fn any_pod() -> impl Strategy<Value = String> {
    (0..3u8, 0..3u8, 0..3u8, 0..6u8).prop_map(|(cpu, mem, owner, flag)| {
        let flag = ["", "", "", " port=80", " zone=a", " tolerates=gpu"][usize::from(flag)];
        format!("cpu={}m mem={mem}Gi of=w{owner}{flag}", u16::from(cpu) * 400)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn no_node_is_overcommitted_and_no_schedulable_pod_waits(
        nodes in proptest::collection::vec(any_node(), 0..6),
        pods in proptest::collection::vec(any_pod(), 0..30),
        batch in 1..10usize,
        ends in proptest::collection::vec(any::<prop::sample::Index>(), 0..10),
    ) {
        let number = |texts: Vec<String>, prefix: &str| -> String {
            let lines = texts.iter().enumerate().map(|(n, text)| format!("{prefix}{n:02} {text}"));
            lines.collect::<Vec<_>>().join(",")
        };
        let mut world = World::new(&number(nodes, "n"), &number(pods, "p"));
        world.batch = batch;
        for index in ends {
            let writes = world.decide().unwrap_or_default();
            world.apply(writes);
            // Remove a random pod to free some capacity.
            let pods: Vec<Object> = world.state.list(Kind::Pod, None).cloned().collect();
            if !pods.is_empty() {
                world.remove(&index.get(&pods).key().name);
            }
        }
        world.settle();
        let state = world.state;
        for node in state.list(Kind::Node, None) {
            let value = node.to_value();
            let allocatable = &value["status"]["allocatable"];
            let limit = |resource: &str| skiff_api::quantity::units(allocatable[resource].as_str().unwrap()).unwrap();
            let on: Vec<&Object> = state.pods_on(&node.key().name).collect();
            let sum = |of: fn(&skiff_api::Requests) -> i64| -> i64 {
                on.iter().map(|pod| of(&pod.pod().unwrap().requests)).sum()
            };
            prop_assert!(sum(|r| r.cpu_millicores) <= limit("cpu") * 1000);
            prop_assert!(sum(|r| r.memory_bytes) <= limit("memory"));
            prop_assert!(i64::try_from(on.len()).unwrap() <= limit("pods"));
            prop_assert!(on.iter().filter(|pod| !pod.pod().unwrap().host_ports.is_empty()).count() <= 1);
        }
        // A pod that is still pending must not fit on any node.
        for pod in waiting(&state) {
            let verdicts = explain(&state, pod).unwrap();
            prop_assert!(verdicts.iter().all(|verdict| !verdict.unfit.is_empty()), "{pod:?}");
        }
    }
}
