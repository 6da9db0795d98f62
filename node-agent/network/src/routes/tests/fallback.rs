//! Tests of the routes between nodes on one link, which depend on what the nodes have published about their trials.

use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_client::Event;

use super::{as_desired, ip, links, me, node, short};
use crate::catalog::{ADDRESS_TYPE, Catalog, DirectRanges};
use crate::routes::desired::{DesiredRoutes, LocalNode, desired};
use crate::routes::diff::{Change, diff};
use crate::routes::{Mode, Route};

const A: &str = "a 10.0.0.1 10.42.0.0/24 auto";
const B: &str = "b 10.0.0.2 10.42.1.0/24 auto";

/// A ready node with a probe, which publishes this list. An older agent publishes none.
fn with_list(line: &str, list: Option<&str>) -> Value {
    let mut node = node(line);
    node["status"]["conditions"] = json!([{"type": "Ready", "status": "True"}]);
    let addresses = node["status"]["addresses"].as_array_mut().unwrap();
    addresses.push(json!({"type": ADDRESS_TYPE, "address": "derived"}));
    addresses.extend(list.map(|list| json!({"type": DirectRanges::ADDRESS_TYPE, "address": list})));
    node
}

fn routes_of(name: &str, nodes: &[Value]) -> DesiredRoutes {
    let mut catalog = Catalog::default();
    catalog.apply(Kind::Node, Event::Restarted(nodes.to_vec()));
    let address = catalog.node(name).unwrap().address;
    let address = address.unwrap_or(ip("10.0.0.1"));
    let mut links = links();
    links[1].addresses[0].0 = address;
    let me = LocalNode { name: name.into(), address, ..me(Mode::Auto) };
    desired(&catalog, &me, &links)
}

#[test]
fn both_ends_follow_the_node_with_the_higher_range() {
    use Route::{Direct, Vxlan};
    let cases = [
        ("not tested yet", Some("none"), Some("none"), Vxlan),
        ("passed", Some("none"), Some("10.42.0.0/24"), Direct),
        ("among others", Some("none"), Some("10.42.0.0/22"), Direct),
        ("the other list", Some("10.42.1.0/24"), Some("none"), Vxlan),
        ("nonsense", Some("none"), Some("all,/,"), Vxlan),
        ("the lower agent is older", None, Some("none"), Direct),
        ("the higher agent is older", Some("none"), None, Direct),
    ];
    for (case, lower, higher, expected) in cases {
        let nodes = [with_list(A, lower), with_list(B, higher)];
        let of_a = routes_of("a", &nodes).peers["b"];
        let of_b = routes_of("b", &nodes).peers["a"];
        assert_eq!([of_a.route, of_b.route], [expected; 2], "{case}");
        assert!(of_b.is_decided_here && !of_a.is_decided_here, "{case}");
        let are_new = lower.and(higher).is_some();
        assert_eq!(of_b.trial.is_some(), are_new, "{case}");
    }
}

#[test]
fn a_change_of_path_replaces_one_route_and_keeps_those_of_the_trial() {
    let with = |list| routes_of("a", &[with_list(A, Some("none")), with_list(B, Some(list))]);
    let direct = with("10.42.0.0/24");
    let vxlan = with("none");
    let trial = "10.42.1.252/32~10.0.0.2 10.42.1.253/32>10.0.0.2 mtu 1450";
    assert_eq!(short(&direct), format!("10.42.1.0/24>10.0.0.2 {trial}"));
    assert_eq!(short(&vxlan), format!("10.42.1.0/24~10.0.0.2 {trial}"));
    for (from, to) in [(&direct, &vxlan), (&vxlan, &direct)] {
        let changes = diff(to, &as_desired(from));
        assert!(matches!(changes[..], [Change::ReplaceRoute(..)]), "{changes:?}");
    }
}

#[test]
fn a_peer_without_a_probe_keeps_its_route_and_the_device() {
    let mut down = with_list(B, Some("10.42.0.0/24"));
    down["status"]["conditions"][0]["status"] = json!("Unknown");
    let routes = routes_of("a", &[with_list(A, Some("none")), down]);
    assert_eq!(short(&routes), "10.42.1.0/24>10.0.0.2 mtu 1450");
    assert_eq!(routes.peers["b"].trial, None);
}

#[test]
fn a_joining_node_adds_no_direct_route_before_its_first_status() {
    let with = |own| routes_of("a", &[node(own), with_list(B, Some("none"))]);
    assert_eq!(short(&with("a - - -")), "!b");
    assert_eq!(with("a - 10.42.2.0/24 -").peers["b"].route, Route::Vxlan);
}

#[test]
fn one_agent_decides_for_a_machine() {
    for (list, expected) in [("none", Route::Vxlan), ("10.42.1.0/24", Route::Direct)] {
        let nodes = [
            with_list(A, Some("none")),
            with_list(B, Some("10.42.0.0/24")),
            with_list("c 10.0.0.1 10.42.2.0/24 auto", Some(list)),
        ];
        let [a, b, c] = ["a", "b", "c"].map(|name| routes_of(name, &nodes));
        assert_eq!(as_desired(&a), as_desired(&c));
        let routes = [a.peers["b"], b.peers["a"], b.peers["c"]].map(|peer| peer.route);
        assert_eq!(routes, [expected; 3]);
        assert_eq!(a.peers["b"].trial, None);
        assert_eq!(c.peers["b"].trial.map(Into::into), Some(ip("10.42.1.254")));
    }
}
