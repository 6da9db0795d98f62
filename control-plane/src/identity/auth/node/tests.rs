//! Tests of which fields a node is allowed to write.

use serde_json::{Value, json};

use super::*;
use crate::identity::auth::tests::state;

fn object(value: Value) -> Object {
    Object::from_value(value).unwrap()
}

/// A minimal Node with the fields of `more` merged in.
fn node(name: &str, more: Value) -> Object {
    let mut value = json!({"apiVersion": "v1", "kind": "Node",
        "metadata": {"name": name, "uid": "u", "labels": {"kubernetes.io/os": "linux"}},
        "spec": {}});
    merge(&mut value, more);
    object(value)
}

fn merge(into: &mut Value, more: Value) {
    match (into, more) {
        (Value::Object(into), Value::Object(more)) => {
            for (key, value) in more {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (into, more) => *into = more,
    }
}

#[test]
fn a_node_updates_its_own_object_except_fields_set_by_others() {
    let label = |name: &str| json!({"metadata": {"labels": {name: "true"}}});
    let annotation = |name: &str| json!({"metadata": {"annotations": {name: "x"}}});
    let cases = [
        ("nothing", json!({}), ""),
        ("its labels", label("zone"), ""),
        ("where it listens", annotation("network.skiff.io/gateway"), ""),
        ("its status", json!({"status": {"phase": "Running"}}), ""),
        (
            "an administrator's label",
            label("node-restriction.kubernetes.io/gateway"),
            "labels: node-restriction.kubernetes.io/gateway",
        ),
        (
            "a role",
            label("node-role.kubernetes.io/control-plane"),
            "labels: node-role.kubernetes.io/control-plane",
        ),
        (
            "whose its name is",
            annotation(skiff_api::identity::PUBLIC_KEY),
            "annotations: skiff.io/public-key",
        ),
        ("somebody's annotation", annotation("skiff.io/trust"), "annotations: skiff.io/trust"),
        (
            "the range of its pods",
            json!({"spec": {"podCIDR": "10.42.9.0/24", "podCIDRs": ["10.42.9.0/24"]}}),
            "spec: podCIDR, podCIDRs",
        ),
        ("taints", json!({"spec": {"taints": []}}), "spec: taints"),
        ("its cordon", json!({"spec": {"unschedulable": true}}), "spec: unschedulable"),
        (
            "what keeps it from being deleted",
            json!({"metadata": {"finalizers": ["a.b/c"]}}),
            "metadata: finalizers",
        ),
    ];
    let old = node("n1", json!({}));
    for (name, more, expected) in cases {
        let new = node("n1", more);
        // Setting a field and removing it get the same decision.
        for change in [Change::Update(&old, &new), Change::Update(&new, &old)] {
            let why = denial_reason("n1", None, change, &state()).unwrap_or_default();
            assert_eq!(why.is_empty(), expected.is_empty(), "{name}: {why}");
            assert!(why.ends_with(expected), "{name}: {why}");
        }
    }
    let other = node("n2", json!({}));
    let why = denial_reason("n1", None, Change::Update(&other, &other), &state()).unwrap();
    assert_eq!(why, "node \"n1\" is not allowed to modify node \"n2\"");
    assert!(denial_reason("n1", None, Change::Create(&old), &state()).is_some());
}

#[test]
fn a_node_writes_events_for_its_own_pods_and_overwrites_no_others() {
    let event = |host: &str, api: &str, kind: &str, name: &str| {
        object(json!({"apiVersion": "v1", "kind": "Event",
            "metadata": {"name": "e", "namespace": "d"}, "source": {"host": host},
            "involvedObject": {"apiVersion": api, "kind": kind, "namespace": "d", "name": name}}))
    };
    let mine = event("n1", "v1", "Pod", "mine");
    let cases = [
        ("its pod", "n1", mine.clone(), true),
        ("its pod, as somebody else", "n1", event("n2", "v1", "Pod", "mine"), false),
        ("its pod, as nobody", "n1", event("", "v1", "Pod", "mine"), false),
        ("another's pod", "n1", event("n1", "v1", "Pod", "other"), false),
        ("a pod that is not there", "n1", event("n1", "v1", "Pod", "gone"), false),
        ("another kind of Pod", "n1", event("n1", "x.io/v1", "Pod", "mine"), false),
        ("itself", "n1", event("n1", "v1", "Node", "n1"), true),
        ("another Node", "n1", event("n1", "v1", "Node", "n2"), false),
        ("an Ingress", "n1", event("n1", "networking.k8s.io/v1", "Ingress", "web"), false),
        (
            "an Ingress, with a gateway",
            "n3",
            event("n3", "networking.k8s.io/v1", "Ingress", "web"),
            true,
        ),
    ];
    for (name, node, event, expected) in cases {
        let why = denial_reason(node, None, Change::Create(&event), &state());
        assert_eq!(why.is_none(), expected, "{name}: {why:?}");
        let why = denial_reason(node, None, Change::Update(&event, &event), &state());
        assert_eq!(why.is_none(), expected, "{name}, again: {why:?}");
    }
    let scheduler = event("", "v1", "Pod", "mine");
    let why = denial_reason("n1", None, Change::Update(&scheduler, &mine), &state()).unwrap();
    assert_eq!(why, "node \"n1\" is not allowed to modify events from other sources");
}

#[test]
fn the_only_annotation_of_a_nodes_event_is_its_code() {
    for (key, expected) in [(skiff_api::fault::ANNOTATION, true), ("other", false)] {
        let event = object(json!({"apiVersion": "v1", "kind": "Event", "source": {"host": "n1"},
            "metadata": {"name": "e", "namespace": "d", "annotations": {key: "x"}},
            "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": "d", "name": "mine"}}));
        let why = denial_reason("n1", None, Change::Create(&event), &state());
        assert_eq!(why.is_none(), expected, "{key}: {why:?}");
    }
}

#[test]
fn a_node_confirms_pod_deletions_but_starts_none() {
    let pod = |node: &str, deleted: bool| {
        let mut value = json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "p", "namespace": "d"}, "spec": {"nodeName": node}});
        if deleted {
            value["metadata"]["deletionTimestamp"] = "1970-01-01T00:00:30Z".into();
            value["metadata"]["deletionGracePeriodSeconds"] = 30.into();
        }
        object(value)
    };
    let cases = [
        ("its own, deleted", pod("n1", true), true, true),
        ("its own", pod("n1", false), false, true),
        ("another's, deleted", pod("n2", true), false, false),
        ("nobody's", pod("", false), false, false),
    ];
    for (name, pod, ends, reports) in cases {
        let why = denial_reason("n1", None, Change::Delete(&pod), &state());
        assert_eq!(why.is_none(), ends, "the end of {name}: {why:?}");
        let why = denial_reason("n1", None, Change::Update(&pod, &pod), &state());
        assert_eq!(why.is_none(), reports, "the status of {name}: {why:?}");
    }
    let mine = pod("n1", false);
    for (field, value, expected) in [
        ("labels", json!({"app": "db"}), "cannot update labels through pod status"),
        (
            "annotations",
            json!({"skiff.io/stands-in-for": "db-0"}),
            "is not allowed to modify metadata: annotations",
        ),
        (
            "managedFields",
            json!([{"manager": "one of many"}]),
            "is not allowed to modify metadata: managedFields",
        ),
    ] {
        let mut changed = mine.to_value();
        changed["metadata"][field] = value;
        let change = Change::Update(&mine, &object(changed));
        let why = denial_reason("n1", None, change, &state()).unwrap();
        assert_eq!(why, format!("node \"n1\" {expected}"));
    }
    let secret = object(json!({"apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": "s", "namespace": "d"}}));
    assert!(denial_reason("n1", None, Change::Create(&secret), &state()).is_some());
}

#[test]
fn a_node_has_the_address_of_another_only_on_the_same_machine() {
    let at = |name: &str, address: &str| {
        let addresses = json!([{"type": "InternalIP", "address": address}]);
        node(name, json!({"status": {"addresses": addresses}}))
    };
    let state = State::restore(skiff_api::Revision(1), [at("n2", "10.0.0.2")]);
    let cases = [
        ("a new one", "10.0.0.1", Some("10.9.9.9"), true),
        ("another's, from elsewhere", "10.0.0.2", Some("10.0.0.1"), false),
        ("another's, from nobody knows where", "10.0.0.2", None, false),
        ("another's, from that machine", "10.0.0.2", Some("10.0.0.2"), true),
        ("the same, by IPv6", "10.0.0.2", Some("::ffff:10.0.0.2"), true),
        ("another's, from a server's machine", "10.0.0.2", Some("127.0.0.1"), true),
        ("a loopback address on a server's machine", "127.0.0.1", Some("127.0.0.1"), true),
        ("a cloud's metadata", "169.254.169.254", Some("10.0.0.1"), false),
        ("a loopback address elsewhere", "127.0.0.1", Some("10.0.0.1"), false),
    ];
    for (name, address, origin, expected) in cases {
        let origin = origin.map(|origin| Origin(origin.parse().unwrap()));
        let (old, new) = (node("n1", json!({})), at("n1", address));
        let why = denial_reason("n1", origin, Change::Update(&old, &new), &state);
        assert_eq!(why.is_none(), expected, "{name}: {why:?}");
        let why = denial_reason("n1", None, Change::Update(&new, &new), &state);
        assert_eq!(why, None, "{name}, had it before");
    }
}

#[test]
fn a_node_cannot_publish_the_wireguard_key_of_another() {
    let with = |name: &str, key: &str| {
        let annotations = json!({"network.skiff.io/wireguard-key": key});
        node(name, json!({"metadata": {"annotations": annotations}}))
    };
    let nodes = [with("n1", "first"), with("n2", "second"), with("n3", "")];
    let state = State::restore(skiff_api::Revision(1), nodes);
    let refusal = r#"node "n1" is not allowed to use the WireGuard key of node "n2""#;
    let cases = [
        ("the same", "first", None),
        ("a new one", "third", None),
        ("none", "", None),
        ("another node's", "second", Some(refusal)),
    ];
    for (name, key, expected) in cases {
        let (old, new) = (with("n1", "first"), with("n1", key));
        let why = denial_reason("n1", None, Change::Update(&old, &new), &state);
        assert_eq!(why.as_deref(), expected, "{name}");
    }
}

#[test]
fn a_pod_has_an_address_that_its_node_can_give() {
    let known = node(
        "n1",
        json!({"spec": {"podCIDR": "10.42.1.0/24"},
            "status": {"addresses": [{"type": "InternalIP", "address": "10.0.0.1"}]}}),
    );
    let state = State::restore(skiff_api::Revision(1), [known]);
    let pod = |address: &str, host_network: bool| {
        object(json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "p", "namespace": "d"},
            "spec": {"nodeName": "n1", "hostNetwork": host_network},
            "status": {"podIP": address}}))
    };
    let cases = [
        ("none yet", "", false, true),
        ("one of the node's range", "10.42.1.7", false, true),
        ("another pod's", "10.42.2.7", false, false),
        ("somebody's outside", "100.66.77.7", false, false),
        ("the node's", "10.0.0.1", false, false),
        ("the node's, on its network", "10.0.0.1", true, true),
        ("another node's, on its network", "10.0.0.2", true, false),
    ];
    for (name, address, host_network, expected) in cases {
        let (old, new) = (pod("", host_network), pod(address, host_network));
        let why = denial_reason("n1", None, Change::Update(&old, &new), &state);
        assert_eq!(why.is_none(), expected, "{name}: {why:?}");
        let why = denial_reason("n1", None, Change::Update(&new, &new), &state);
        assert_eq!(why, None, "{name}, had it before");
    }
}

#[test]
fn a_nodes_writes_are_limited_in_size() {
    let images = |count: usize| {
        let image = json!({"names": ["x".repeat(1000)], "sizeBytes": 1});
        node("n1", json!({"status": {"images": vec![image; count]}}))
    };
    let labels = |count: usize| {
        let names = (0..count).map(|number| (format!("{number:060}"), "x".repeat(60).into()));
        let labels: serde_json::Map<String, Value> = names.collect();
        node("n1", json!({"metadata": {"labels": labels}}))
    };
    let event = |bytes: usize| {
        object(json!({"apiVersion": "v1", "kind": "Event",
            "metadata": {"name": "e", "namespace": "d"}, "source": {"host": "n1"},
            "involvedObject": {"apiVersion": "v1", "kind": "Node", "name": "n1"},
            "message": "x".repeat(bytes)}))
    };
    let old = node("n1", json!({}));
    for (name, small, large) in [
        ("its status", images(50), images(200)),
        ("its labels", labels(100), labels(5000)),
        ("an event", event(1024), event(5000)),
    ] {
        let allows = |new| denial_reason("n1", None, Change::Update(&old, new), &state()).is_none();
        let creates = |new| denial_reason("n1", None, Change::Create(new), &state()).is_none();
        let is_event = small.kind() == Kind::Event;
        let takes = |new| if is_event { creates(new) } else { allows(new) };
        assert!(takes(&small), "{name}");
        assert!(!takes(&large), "{name}");
    }
}

#[test]
fn all_address_fields_of_a_pod_must_agree() {
    let pod = |other: &str| {
        object(
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "d"},
            "spec": {"nodeName": "n1"}, "status": {"podIP": "10.42.1.7", "podIPs": [{"ip": other}]}}),
        )
    };
    let (old, new) = (pod("10.42.1.7"), pod("10.42.2.7"));
    assert!(denial_reason("n1", None, Change::Update(&old, &old), &state()).is_none());
    assert!(denial_reason("n1", None, Change::Update(&old, &new), &state()).is_some());
}

#[test]
fn a_node_can_clear_but_not_set_a_pods_lost_mark() {
    let [well, lost] = ["", skiff_api::NODE_LOST].map(|reason| {
        object(
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "d"},
            "spec": {"nodeName": "n1"}, "status": {"reason": reason}}),
        )
    });
    assert!(denial_reason("n1", None, Change::Update(&lost, &well), &state()).is_none());
    assert!(denial_reason("n1", None, Change::Update(&well, &lost), &state()).is_some());
}
