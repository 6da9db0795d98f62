//! Tests of the Node object that the agent maintains, and of when the agent patches it.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skiff_api::Millis;
use skiff_network::routes::Mode;

use super::*;
use crate::runtime::simulated::SimRuntime;

fn facts() -> NodeFacts {
    NodeFacts {
        external_ip: None,
        name: "n1".into(),
        ip: Some([10, 0, 0, 1].into()),
        hostname: "host".into(),
        labels: BTreeMap::from([("zone".into(), "a".into())]),
        network: crate::network::annotations(Mode::Auto, Some([10, 0, 0, 1].into())),
        docker: SimRuntime::machine(2, 1 << 30),
        cpu_millicores: 2000,
        memory_bytes: 1 << 30,
        pods: 110,
        devices: BTreeMap::from([("example.com/camera".into(), 2)]),
        reserved_bytes: 0,
        disk_bytes: 10 << 30,
        machine_id: "m".into(),
        replication_port: None,
        boot_id: "b".into(),
        build: "0123456789ab",
    }
}

/// The Node that the server creates when an agent joins, with the agent's first patch applied.
fn object(facts: &NodeFacts) -> Value {
    let mut node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1",
        "annotations": {"skiff.io/public-key": "k"}}});
    let patch = changes(facts, &node).expect("nothing is there yet");
    merge(&mut node, &patch);
    node
}

fn health(engine: Result<(), String>) -> NodeHealth {
    NodeHealth { docker: Some(engine), ..NodeHealth::default() }
}

/// Applies a JSON merge patch, as the API server does.
fn merge(into: &mut Value, patch: &Value) {
    match (into, patch) {
        (Value::Object(into), Value::Object(patch)) => {
            for (key, value) in patch {
                if value.is_null() {
                    into.remove(key);
                } else {
                    merge(into.entry(key).or_insert(json!({})), value);
                }
            }
        }
        (into, patch) => *into = patch.clone(),
    }
}

#[test]
fn the_status_is_written_once_and_when_it_changes() {
    let up = health(Ok(()));
    let down = health(Err("list containers: the engine does not answer".to_owned()));
    let mut node = object(&facts());
    let first = status(&facts(), &up, skiff_objects::Node::of(&node), Millis(0))
        .expect("a new node has no status");
    merge(&mut node, &first);
    assert_eq!(node["status"]["capacity"]["cpu"], "2");
    assert_eq!(node["status"]["allocatable"]["memory"], "1048576Ki");
    assert_eq!(node["status"]["addresses"][0]["address"], "10.0.0.1");
    assert_eq!(
        status(&facts(), &up, skiff_objects::Node::of(&node), Millis(9000)),
        None,
        "nothing has changed"
    );

    let lost = status(&facts(), &down, skiff_objects::Node::of(&node), Millis(9000))
        .expect("the engine is away");
    merge(&mut node, &lost);
    let ready = node["status"]["conditions"][3].clone();
    assert_eq!(ready["status"], "False");
    assert_eq!(ready["lastTransitionTime"], "1970-01-01T00:00:09Z");
    assert_eq!(
        ready["message"],
        "container runtime is down: list containers: the engine does not answer"
    );
    let memory = &node["status"]["conditions"][0];
    assert_eq!(memory["lastTransitionTime"], "1970-01-01T00:00:00Z", "others stay as they were");
}

#[test]
fn an_unreachable_status_set_by_the_servers_is_corrected() {
    let up = health(Ok(()));
    let mut node = object(&facts());
    let first = status(&facts(), &up, skiff_objects::Node::of(&node), Millis(0)).expect("new");
    merge(&mut node, &first);
    node["status"]["conditions"][3]["status"] = json!("Unknown");
    let again = status(&facts(), &up, skiff_objects::Node::of(&node), Millis(5000)).expect("wrong");
    assert_eq!(again["status"]["conditions"][3]["status"], "True");
}

#[test]
fn devices_are_offered_until_they_are_gone() {
    let up = health(Ok(()));
    let mut node = object(&facts());
    let first = status(&facts(), &up, skiff_objects::Node::of(&node), Millis(0)).expect("new");
    merge(&mut node, &first);
    let camera = "example.com/camera";
    assert_eq!(node["status"]["allocatable"][camera], "2");
    let without = NodeFacts { devices: BTreeMap::new(), ..facts() };
    let less = status(&without, &up, skiff_objects::Node::of(&node), Millis(0)).expect("less");
    merge(&mut node, &less);
    assert_eq!(node["status"]["allocatable"].get(camera), None);
    assert_eq!(node["status"]["capacity"]["cpu"], "2");
    assert_eq!(status(&without, &up, skiff_objects::Node::of(&node), Millis(0)), None);
}

#[test]
fn annotations_without_a_value_are_taken_away() {
    let mut node = object(&facts());
    let vtep = "network.skiff.io/vtep";
    assert_eq!(node["metadata"]["annotations"][vtep], "0a:5b:0a:00:00:01");
    let direct = NodeFacts {
        network: crate::network::annotations(Mode::Direct, Some([10, 0, 0, 1].into())),
        ..facts()
    };
    let patch = changes(&direct, &node).expect("the mode differs");
    let expected = json!({vtep: null, "network.skiff.io/mode": "direct"});
    assert_eq!(patch["metadata"]["annotations"], expected);
    merge(&mut node, &patch);
    assert_eq!(node["metadata"]["annotations"].get(vtep), None);
    assert_eq!(changes(&direct, &node), None);
}

#[test]
fn a_gateway_says_who_can_approve_it() {
    let mut facts = facts();
    let node = |approved: &str| {
        let labels = json!({"node-restriction.kubernetes.io/gateway": approved});
        json!({"metadata": {"name": "n1", "uid": "u", "labels": labels}})
    };
    assert_eq!(gateway::unapproved(&facts, &node("")), None, "there is none");
    let listens = Some("0.0.0.0:80".to_owned());
    facts.network.insert("network.skiff.io/gateway".into(), listens);
    assert_eq!(gateway::unapproved(&facts, &node("true")), None);
    let told = gateway::unapproved(&facts, &node("")).expect("nobody has approved it");
    let command = "skiff label node n1 node-restriction.kubernetes.io/gateway=true";
    assert!(told.ends_with(command), "{told}");
    let event = gateway::event(&facts, &node(""), &told, Millis(0));
    assert_eq!(skiff_api::Kind::Event.schema().conform(&mut event.clone()), Ok(Vec::new()));
}

#[test]
fn a_starting_agent_changes_no_route() {
    use crate::network::DirectPeers::{Pending, Tested, Untested};
    let own = json!({"type": "InternalIP", "address": "10.0.0.1"});
    let listed = json!([own, {"type": "PodNetworkDirect", "address": "10.42.0.0/23"}]);
    let tested = Tested(["10.42.3.0/24".parse().unwrap()].into_iter().collect());
    let cases = [
        ("a new node", Value::Null, Pending, Some("none")),
        ("an upgrade", json!([own]), Pending, None),
        ("a restart", listed.clone(), Pending, Some("10.42.0.0/23")),
        ("a result", listed.clone(), tested, Some("10.42.3.0/24")),
        ("no tests", listed, Untested, None),
    ];
    for (case, addresses, direct, expected) in cases {
        let mut node = json!({"status": {"addresses": addresses}});
        let mut health = health(Ok(()));
        health.network.direct = direct;
        let patch =
            status(&facts(), &health, skiff_objects::Node::of(&node), Millis(0)).expect("a status");
        merge(&mut node, &patch);
        let entry = node["status"]["addresses"]
            .as_array()
            .unwrap()
            .iter()
            .find(|entry| entry["type"] == "PodNetworkDirect");
        let listed = entry.and_then(|entry| entry["address"].as_str());
        assert_eq!(listed, expected, "{case}");
    }
}

#[test]
fn labels_of_others_stay() {
    let mut node = object(&facts());
    assert_eq!(changes(&facts(), &node), None);
    node["metadata"]["labels"]["team"] = json!("blue");
    node["metadata"]["labels"]["zone"] = json!("b");
    let patch = changes(&facts(), &node).expect("the zone differs");
    assert_eq!(patch["metadata"]["labels"], json!({"zone": "a"}));
}

#[test]
fn the_network_verdict_is_written_and_announced_only_when_it_changes() {
    use skiff_network::check::Verdict::{Failed, Passed, Pending, Unavailable};
    let failed = |message: &str| Failed { reason: "DNSBlocked", message: message.to_owned() };
    let steps = [
        (Passed, Some("False"), None),
        (Passed, None, None),
        (failed("a"), Some("True"), Some("Warning")),
        (failed("a"), None, None),
        (Pending, None, None),
        (failed("b"), Some("True"), Some("Warning")),
        (Passed, Some("False"), Some("Normal")),
        (Unavailable("not root".into()), Some("Unknown"), None),
    ];
    let (mut node, mut health) = (object(&facts()), health(Ok(())));
    let first = status(&facts(), &health, skiff_objects::Node::of(&node), Millis(0)).expect("new");
    merge(&mut node, &first);
    for (verdict, written, announced) in steps {
        let event = network_check::event(&verdict, &node);
        assert_eq!(event.map(|(type_, ..)| type_), announced, "{verdict:?}");
        health.network.verdict = verdict;
        let patch = status(&facts(), &health, skiff_objects::Node::of(&node), Millis(0));
        let condition = patch.as_ref().map(|patch| &patch["status"]["conditions"][5]);
        assert_eq!(condition.and_then(|condition| condition["status"].as_str()), written);
        merge(&mut node, &patch.unwrap_or(json!({})));
    }
}

#[test]
fn extended_resources_of_others_are_kept_and_become_allocatable() {
    let (up, mut node) = (health(Ok(())), object(&facts()));
    let dongle = "example.com/dongle";
    for amount in [json!("4"), json!("2"), Value::Null] {
        merge(&mut node, &json!({"status": {"capacity": {dongle: amount}}}));
        let patch =
            status(&facts(), &up, skiff_objects::Node::of(&node), Millis(0)).expect("a change");
        assert_eq!(patch["status"]["capacity"].get(dongle), None);
        merge(&mut node, &patch);
        assert_eq!(node["status"]["allocatable"][dongle], amount);
        assert_eq!(status(&facts(), &up, skiff_objects::Node::of(&node), Millis(0)), None);
    }
}

#[test]
fn reserved_memory_is_not_allocatable() {
    let facts = NodeFacts { memory_bytes: 4 << 30, reserved_bytes: 1 << 30, ..facts() };
    let patch = status(
        &facts,
        &health(Ok(())),
        skiff_objects::Node::of(&object(&facts)),
        skiff_api::Millis(0),
    )
    .unwrap();
    assert_eq!(patch["status"]["capacity"]["memory"], "4194304Ki");
    assert_eq!(patch["status"]["allocatable"]["memory"], "3145728Ki");
}
