//! Tests of choosing the route to each node, and of the changes that bring the kernel to the desired routes.

mod fallback;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_client::Event;

use super::desired::{DesiredRoutes, Hop, LocalNode, desired};
use super::diff::{Change, Observed, diff};
use super::{Link, Mac, Mode, Overlay, pods_mtu};
use crate::catalog::{Catalog, Cidr};

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

fn range(text: &str) -> Cidr {
    text.parse().expect("a range")
}

/// Builds a Node from `NAME ADDRESS RANGE MODE`. A `-` leaves a field unset.
fn node(line: &str) -> Value {
    let [name, address, range, mode] = line.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{line:?} is no node");
    };
    let mut node = json!({"metadata": {"name": name, "annotations": {}}, "spec": {}, "status": {}});
    if address != "-" {
        node["status"]["addresses"] = json!([{"type": "InternalIP", "address": address}]);
    }
    if range != "-" {
        node["spec"]["podCIDR"] = json!(range);
    }
    if mode != "-" {
        node["metadata"]["annotations"]["network.skiff.io/mode"] = json!(mode);
        if mode != "direct" {
            let mac = Mac::of(ip(address)).to_string();
            node["metadata"]["annotations"]["network.skiff.io/vtep"] = json!(mac);
        }
    }
    node
}

fn catalog(nodes: &str) -> Catalog {
    let mut catalog = Catalog::default();
    let nodes = nodes.split(", ").filter(|node| !node.is_empty()).map(node).collect();
    catalog.apply(Kind::Node, Event::Restarted(nodes));
    catalog
}

fn me(mode: Mode) -> LocalNode {
    LocalNode {
        name: "a".into(),
        address: ip("10.0.0.1"),
        mode,
        overlay: Overlay { vni: 0x00a1_b2c3 },
        pods: range("10.42.0.0/16"),
        services: range("10.43.0.0/16"),
    }
}

/// The network interfaces of a test machine: loopback and one Ethernet link.
fn links() -> Vec<Link> {
    let link = |index, mtu, address, net: &str| Link {
        index,
        mtu,
        is_loopback: index == 1,
        addresses: vec![(ip(address), range(net))],
    };
    vec![link(1, 65_536, "127.0.0.1", "127.0.0.0/8"), link(2, 1500, "10.0.0.1", "10.0.0.0/24")]
}

/// Summarizes the desired routes: `RANGE>ADDRESS` is a direct route, `RANGE~ADDRESS` a VXLAN route, and `!NODE` an
/// unreachable node.
fn short(desired: &DesiredRoutes) -> String {
    let hosts: BTreeMap<Mac, IpAddr> = desired.forwarding.iter().copied().collect();
    let behind = |gateway: &IpAddr| {
        let found = desired.neighbours.iter().find(|(at, _)| at == gateway);
        found.and_then(|(_, mac)| hosts.get(mac)).copied()
    };
    let routes = desired.routes.iter().map(|(range, hop)| match hop {
        Hop::Direct { link: 2, gateway } => format!("{range}>{gateway}"),
        Hop::Direct { link, .. } => format!("{range} by link {link}"),
        Hop::Tunnel { gateway } => match behind(gateway) {
            Some(host) => format!("{range}~{host}"),
            None => format!("{range} to nobody"),
        },
    });
    let lost = desired.unreachable.keys().map(|node| format!("!{node}"));
    let device = desired.device.as_ref().map(|device| format!("mtu {}", device.mtu));
    routes.chain(lost).chain(device).collect::<Vec<_>>().join(" ")
}

/// Columns: case name, this node's routing mode, the other nodes as `NAME ADDRESS RANGE MODE`, expected route summary.
const ROUTE_CASES: [(&str, Mode, &str, &str); 14] = [
    ("alone", Mode::Auto, "", ""),
    ("on the same link", Mode::Auto, "b 10.0.0.2 10.42.1.0/24 auto", "10.42.1.0/24>10.0.0.2"),
    (
        "behind a router",
        Mode::Auto,
        "b 10.0.0.2 10.42.1.0/24 auto, c 10.9.0.3 10.42.2.0/24 auto",
        "10.42.1.0/24>10.0.0.2 10.42.2.0/24~10.9.0.3 mtu 1450",
    ),
    (
        "told to use VXLAN",
        Mode::Vxlan,
        "b 10.0.0.2 10.42.1.0/24 auto",
        "10.42.1.0/24~10.0.0.2 mtu 1450",
    ),
    (
        "the other one was told so",
        Mode::Auto,
        "b 10.0.0.2 10.42.1.0/24 vxlan",
        "10.42.1.0/24~10.0.0.2 mtu 1450",
    ),
    (
        "direct only, behind a router",
        Mode::Direct,
        "b 10.0.0.2 10.42.1.0/24 direct, c 10.9.0.3 10.42.2.0/24 auto",
        "10.42.1.0/24>10.0.0.2 !c",
    ),
    (
        "the other one direct only, behind a router",
        Mode::Auto,
        "c 10.9.0.3 10.42.2.0/24 direct",
        "!c",
    ),
    ("ends that exclude each other", Mode::Vxlan, "b 10.0.0.2 10.42.1.0/24 direct", "!b"),
    (
        "an older agent on the same link",
        Mode::Auto,
        "b 10.0.0.2 10.42.1.0/24 -",
        "10.42.1.0/24>10.0.0.2",
    ),
    ("an older agent behind a router", Mode::Auto, "c 10.9.0.3 10.42.2.0/24 -", "!c"),
    ("without an address or a range", Mode::Auto, "b - 10.42.1.0/24 -, c 10.0.0.3 - auto", ""),
    ("on the same machine", Mode::Vxlan, "b 10.0.0.1 10.42.1.0/24 vxlan", ""),
    (
        "on the same machine, another address of it",
        Mode::Vxlan,
        "b 127.0.0.1 10.42.1.0/24 vxlan",
        "",
    ),
    (
        "two nodes on one machine far away",
        Mode::Auto,
        "c 10.9.0.3 10.42.2.0/24 auto, d 10.9.0.3 10.42.3.0/24 auto",
        "10.42.2.0/24~10.9.0.3 10.42.3.0/24~10.9.0.3 mtu 1450",
    ),
];

#[test]
fn every_other_node_is_reached_as_both_ends_want() {
    for (case, mode, others, expected) in ROUTE_CASES {
        let nodes = format!("a 10.0.0.1 10.42.0.0/24 -, {others}");
        let routing = desired(&catalog(&nodes), &me(mode), &links());
        assert_eq!(short(&routing), expected, "{case}");
    }
}

/// A node cannot attract traffic for anything but its own pods by reporting a false address or pod CIDR.
#[test]
fn nobody_is_sent_packets_that_belong_to_others() {
    let good = "b 10.0.0.2 10.42.1.0/24 auto";
    let cases = [
        (
            "half of the Internet",
            "x 10.0.0.9 0.0.0.0/1 auto",
            "the node's pod CIDR 0.0.0.0/1 is outside the cluster's pod CIDR",
        ),
        (
            "somebody's machine",
            "x 10.0.0.9 100.66.77.7/32 auto",
            "is outside the cluster's pod CIDR",
        ),
        (
            "more than the cluster",
            "x 10.0.0.9 10.42.0.0/15 auto",
            "is outside the cluster's pod CIDR",
        ),
        ("a service", "x 10.43.0.1 10.42.9.0/24 auto", "10.43.0.1 is not a valid node address"),
        ("a pod", "x 10.42.1.7 10.42.9.0/24 auto", "is not a valid node address"),
        ("everybody", "x 224.0.0.1 10.42.9.0/24 auto", "is not a valid node address"),
    ];
    for (case, other, expected) in cases {
        let routing = desired(&catalog(&format!("{good}, {other}")), &me(Mode::Auto), &links());
        assert_eq!(short(&routing), "10.42.1.0/24>10.0.0.2 !x", "{case}");
        let why = &routing.unreachable["x"];
        assert!(why.contains(expected), "{case}: {why}");
    }
    let within = format!("{good}, c 10.0.0.3 10.42.2.0/24 auto, x 10.0.0.9 10.42.1.128/25 auto");
    let routing = |nodes: &Catalog| super::desired::desired(nodes, &me(Mode::Auto), &links());
    assert_eq!(short(&routing(&catalog(&within))), "10.42.2.0/24>10.0.0.3 !b !x");

    let mut thief = node("x 10.9.0.9 10.42.9.0/24 auto");
    let mac = Mac::of(ip("10.9.0.3")).to_string();
    thief["metadata"]["annotations"]["network.skiff.io/vtep"] = json!(mac);
    let mut nodes = catalog("a 10.0.0.1 10.42.0.0/24 auto, c 10.9.0.3 10.42.2.0/24 auto");
    nodes.apply(Kind::Node, Event::Applied(thief));
    assert_eq!(short(&routing(&nodes)), "10.42.2.0/24~10.9.0.3 !x mtu 1450");
}

#[test]
fn agents_that_share_a_machine_want_the_same_routes() {
    let nodes = catalog(
        "a 10.0.0.1 10.42.0.0/24 auto, b 10.0.0.1 10.42.1.0/24 auto, c 10.9.0.3 10.42.2.0/24 auto",
    );
    let other = LocalNode { name: "b".into(), ..me(Mode::Auto) };
    let mine = desired(&nodes, &me(Mode::Auto), &links());
    let theirs = desired(&nodes, &other, &links());
    assert_eq!(as_desired(&mine), as_desired(&theirs));
    assert_eq!(mine.device.map(|device| device.address), Some(ip("10.42.0.0")));
}

/// Applies a change to the simulated kernel state.
fn apply(kernel: &mut Observed, change: Change) {
    let exists = |there: bool| assert!(there, "{change}");
    match change.clone() {
        Change::RemoveRoute(range, hop) => exists(kernel.routes.remove(&range) == Some(hop)),
        Change::RemoveDevice => {
            exists(kernel.has_device);
            kernel.routes.retain(|_, hop| matches!(hop, Hop::Direct { .. }));
            let routes = std::mem::take(&mut kernel.routes);
            *kernel = Observed { routes, ..Observed::default() };
        }
        Change::CreateDevice(device) => {
            exists(!kernel.has_device);
            (kernel.device, kernel.has_device) = (Some(device), true);
        }
        Change::RemoveNeighbour(at, mac) => exists(kernel.neighbours.remove(&(at, mac))),
        Change::RemoveForwarding(mac, to) => exists(kernel.forwarding.remove(&(mac, to))),
        Change::AddForwarding(mac, to) => {
            exists(kernel.has_device && kernel.forwarding.insert((mac, to)));
        }
        Change::SetNeighbour(at, mac) => {
            exists(kernel.has_device);
            kernel.neighbours.retain(|(old, _)| *old != at);
            kernel.neighbours.insert((at, mac));
        }
        Change::AddRoute(range, hop) => {
            exists(kernel.has_device || matches!(hop, Hop::Direct { .. }));
            exists(kernel.routes.insert(range, hop).is_none());
        }
        Change::ReplaceRoute(range, hop) => {
            exists(kernel.has_device || matches!(hop, Hop::Direct { .. }));
            exists(kernel.routes.insert(range, hop).is_some());
        }
    }
}

fn as_desired(desired: &DesiredRoutes) -> Observed {
    Observed {
        routes: desired.routes.clone(),
        device: desired.device.clone(),
        has_device: desired.device.is_some(),
        neighbours: desired.neighbours.clone(),
        forwarding: desired.forwarding.clone(),
    }
}

/// From any kernel state, applying the diff produces the desired routes, and a second diff is empty.
#[test]
fn applying_the_diff_gives_the_desired_routes() {
    let own = "a 10.0.0.1 10.42.0.0/24 auto";
    let near = "b 10.0.0.2 10.42.1.0/24";
    let far = "c 10.9.0.3 10.42.2.0/24 auto";
    let worlds = [
        own.to_owned(),
        format!("{own}, {near} auto"),
        format!("{own}, {near} vxlan"),
        format!("{own}, {far}"),
        format!("{own}, {near} auto, {far}"),
        format!("{own}, b 10.0.0.3 10.42.1.0/24 vxlan, {far}"),
        format!("{own}, b 10.9.0.3 10.42.2.0/24 vxlan, c 10.0.0.2 10.42.1.0/24 vxlan"),
        "a 10.0.0.1 10.42.9.0/24 auto, c 10.9.0.3 10.42.2.0/24 auto".to_owned(),
    ];
    let routings: Vec<DesiredRoutes> = worlds
        .iter()
        .flat_map(|nodes| {
            [Mode::Auto, Mode::Vxlan].map(|mode| desired(&catalog(nodes), &me(mode), &links()))
        })
        .collect();
    let mut starts: Vec<Observed> = routings.iter().map(as_desired).collect();
    // Also start from a device that has our VXLAN device's name but was created by another program.
    starts.push(Observed {
        has_device: true,
        neighbours: BTreeSet::from([(ip("10.42.2.0"), Mac([2; 6]))]),
        ..Observed::default()
    });
    for start in &starts {
        for routing in &routings {
            let mut kernel = start.clone();
            for change in diff(routing, &kernel) {
                apply(&mut kernel, change);
            }
            assert_eq!(kernel, as_desired(routing), "from {start:?}");
            assert_eq!(diff(routing, &kernel), [], "a second pass does nothing");
        }
    }
}

#[test]
fn the_pod_mtu_allows_for_encapsulation() {
    let cases = [
        ("straight", Mode::Direct, Some("10.0.0.1"), 1500),
        ("either way", Mode::Auto, Some("10.0.0.1"), 1500),
        ("through VXLAN", Mode::Vxlan, Some("10.0.0.1"), 1450),
        ("only on this machine", Mode::Auto, Some("127.0.0.1"), 1500),
        ("no link has the address", Mode::Vxlan, Some("10.7.7.7"), 1450),
        ("no address at all", Mode::Auto, None, 1500),
        ("through VXLAN over IPv6", Mode::Vxlan, Some("fd00::1"), 1430),
    ];
    for (case, mode, address, expected) in cases {
        assert_eq!(pods_mtu(&links(), address.map(ip), mode), expected, "{case}");
    }
}

#[test]
fn a_clusters_device_has_its_number_and_a_name_that_fits() {
    let cases = [
        ("skiff-a1b2c3", 0x00a1_b2c3, "skvxa1b2c3"),
        ("skiff-000000", 1, "skvx000001"),
        ("skiff-odd", 1, "skvx000001"),
    ];
    for (instance, vni, device) in cases {
        let overlay = Overlay::of(instance);
        assert_eq!((overlay.vni, &*overlay.device()), (vni, device), "{instance}");
        assert!(overlay.device().len() <= 15);
    }
}

#[test]
fn modes_and_mac_addresses_round_trip() {
    for mode in [Mode::Auto, Mode::Direct, Mode::Vxlan] {
        assert_eq!(mode.as_str().parse(), Ok(mode));
    }
    let mac = Mac::of(ip("10.0.0.1"));
    assert_eq!(mac.to_string(), "0a:5b:0a:00:00:01");
    assert_eq!(mac.to_string().parse(), Ok(mac));
    for odd in ["", "0a:5b", "0a:5b:0a:00:00:01:02", "zz:5b:0a:00:00:01"] {
        assert!(odd.parse::<Mac>().is_err(), "{odd}");
    }
}
