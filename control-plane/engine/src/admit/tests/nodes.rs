//! Admission tests for the pod CIDR and addresses of a Node, from which all other nodes derive their routes.

use super::*;

/// A cluster with one node, `n2`, which has a pod CIDR and an internal IP.
fn cluster() -> State {
    let other = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n2"},
        "spec": {"podCIDR": "10.42.2.0/24"},
        "status": {"addresses": [{"type": "InternalIP", "address": "10.0.0.2"}]}});
    State::restore(Revision(1), [Object::from_value(other).unwrap()])
}

fn node(spec: Value, addresses: Value) -> Value {
    json!({"metadata": {"name": "n1"}, "spec": spec, "status": {"addresses": addresses}})
}

#[test]
fn a_pod_cidr_is_inside_the_cluster_range_and_overlaps_no_other_node() {
    let outside = "must be within the cluster's pod range, 10.42.0.0/16";
    let taken = "overlaps with 10.42.2.0/24 of node \"n2\"";
    let cases = [
        ("10.42.1.0/24", ""),
        ("10.42.3.128/25", ""),
        ("10.42.2.0/24", taken),
        ("10.42.2.7/32", taken),
        ("10.42.0.0/16", taken),
        ("10.43.1.0/24", outside),
        ("0.0.0.0/1", outside),
        ("100.66.77.7/32", outside),
        ("10.42.1.7/24", "must be the range's first address"),
        ("here", "not an IPv4 CIDR range"),
    ];
    let state = cluster();
    for (range, expected) in cases {
        let value = node(json!({"podCIDR": range}), json!([]));
        let made = create(Kind::Node, "", value, &request(&state));
        let words = made.map_or_else(|refused| refused.message, |_| String::new());
        assert_eq!(words.is_empty(), expected.is_empty(), "{range}: {words}");
        assert!(words.contains(expected), "{range}: {words}");
        // The same validation applies when the pod CIDR is set by a later update.
        let bare = create(Kind::Node, "", node(json!({}), json!([])), &request(&state));
        let value = node(json!({"podCIDR": range}), json!([]));
        let changed = update(&bare.unwrap(), value, &request(&state));
        assert_eq!(changed.is_ok(), expected.is_empty(), "{range}, later");
    }
    let both = json!({"podCIDR": "10.42.1.0/24", "podCIDRs": ["10.42.1.0/24", "10.42.2.0/24"]});
    let refused = create(Kind::Node, "", node(both, json!([])), &request(&state)).unwrap_err();
    assert!(refused.message.contains("spec.podCIDRs"), "{}", refused.message);
}

#[test]
fn a_node_address_must_be_a_valid_host_address() {
    let cases = [
        ("InternalIP", "10.0.0.1", ""),
        ("InternalIP", "fd00::1", ""),
        ("InternalIP", "127.0.0.1", ""),
        ("Hostname", "n1", ""),
        ("InternalIP", "n1", "must be a valid IP address"),
        ("InternalIP", "0.0.0.0", "may not be unspecified"),
        ("ExternalIP", "224.0.0.251", "may not be a multicast"),
        ("InternalIP", "255.255.255.255", "may not be a multicast or broadcast"),
        ("InternalIP", "10.42.9.9", "range for the cluster's pods, 10.42.0.0/16"),
        ("ExternalIP", "10.43.0.1", "range for the cluster's services, 10.43.0.0/16"),
        ("InternalIP", "::ffff:10.43.0.1", "range for the cluster's services"),
    ];
    let state = cluster();
    let bare = node(json!({}), json!([]));
    let bare = create(Kind::Node, "", bare, &request(&state)).unwrap();
    for (of, address, expected) in cases {
        let addresses = json!([{"type": of, "address": address}]);
        let value = node(json!({}), addresses);
        let changed = update_status(&bare, value, &request(&state));
        let words = changed.map_or_else(|refused| refused.message, |_| String::new());
        assert_eq!(words.is_empty(), expected.is_empty(), "{address}: {words}");
        assert!(words.contains(expected), "{address}: {words}");
    }
}

#[test]
fn unchanged_node_ranges_and_addresses_are_not_revalidated() {
    let addresses = json!([{"type": "InternalIP", "address": "10.43.0.5"}]);
    let mut value = node(json!({"podCIDR": "10.99.0.0/24"}), addresses.clone());
    value["apiVersion"] = "v1".into();
    value["kind"] = "Node".into();
    let old = Object::from_value(value.clone()).unwrap();
    let state = cluster();
    assert!(update(&old, value.clone(), &request(&state)).is_ok());
    value["status"]["capacity"] = json!({"cpu": "2"});
    assert!(update_status(&old, value, &request(&state)).is_ok());
}

#[test]
fn a_replaced_node_keeps_its_key() {
    let key = json!({skiff_api::identity::PUBLIC_KEY: "abc"});
    let old = stored(Kind::Node, json!({"metadata": {"name": "n1", "annotations": key}}));
    let new = updated(&old, json!({"metadata": {"name": "n1"}})).unwrap();
    assert_eq!(new.to_value()["metadata"]["annotations"], key);
}

#[test]
fn pod_status_addresses_are_validated() {
    let (old, state) = (stored(Kind::Pod, pod()), state());
    for field in ["podIP", "hostIP"] {
        let mut value = old.to_value();
        value["status"][field] = "010.42.0.2".into();
        assert!(causes(update_status(&old, value, &request(&state))).contains(field));
    }
}
