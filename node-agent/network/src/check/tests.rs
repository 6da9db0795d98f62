//! Tests of the network check: diagnosing faults from probe replies, deciding when to report a fault, and choosing the
//! peers to probe.

mod paths;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skiff_api::{BACK_WITHIN, Kind};
use skiff_client::Event;

use super::*;
use crate::catalog::ADDRESS_TYPE;
use crate::routes::Route;
use crate::{Catalog, icmp};

fn context() -> Context {
    Context {
        pods: "10.42.0.0/16".parse().unwrap(),
        bridge: "sk1".into(),
        mtu: 1500,
        dns: [10, 42, 0, 1].into(),
    }
}

fn node(number: u8) -> Value {
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": format!("n{number:03}")},
        "spec": {"podCIDR": format!("10.42.{number}.0/24")},
        "status": {"conditions": [{"type": "Ready", "status": "True"}], "addresses": [
            {"type": "InternalIP", "address": format!("192.0.2.{number}")},
            {"type": ADDRESS_TYPE, "address": format!("10.42.{number}.254")}]}})
}

fn catalog(nodes: impl IntoIterator<Item = Value>) -> Catalog {
    let mut catalog = Catalog::default();
    catalog.apply(Kind::Node, Event::Restarted(nodes.into_iter().collect()));
    catalog
}

#[test]
fn replies_point_to_a_cause() {
    use PeerFault::*;
    use Route::*;
    let cases = [
        ("small large host pods", Direct, None),
        // The peer's host sends no ICMP errors, or has reached its ICMP rate limit.
        ("small large", Direct, None),
        ("small large pods", Vxlan, None),
        ("large host pods", Direct, None),
        ("", Direct, Some(Unreachable)),
        ("", Vxlan, Some(VxlanBlocked)),
        ("", SameHost, Some(ForwardingBlocked)),
        ("host pods", Vxlan, Some(ForwardingBlocked)),
        ("small large host", Direct, Some(ContainersBlocked)),
        ("small host", Direct, Some(ContainersBlocked)),
        ("small host pods", Vxlan, Some(LargePacketsDropped)),
        ("small", Direct, Some(LargePacketsDropped)),
    ];
    for (answered, route, expected) in cases {
        let replies = PeerReplies {
            small: answered.contains("small"),
            large: answered.contains("large"),
            host: answered.contains("host"),
            pods: answered.contains("pods"),
        };
        assert_eq!(diagnose_peer(replies, route, None), expected, "{answered:?}");
    }
    let cases = [
        (Direct, false, false, NoPath),
        (Vxlan, false, false, NoPath),
        (Direct, false, true, Unreachable),
        (Vxlan, true, false, VxlanBlocked),
    ];
    for (route, direct, vxlan, expected) in cases {
        let trial = Some(TrialReplies { direct, vxlan });
        let fault = diagnose_peer(PeerReplies::default(), route, trial);
        assert_eq!(fault, Some(expected), "{trial:?}");
    }
    let cases = [
        (true, false, false, None),
        (true, false, true, Some(DnsFault::UpstreamDown)),
        (false, true, false, Some(DnsFault::Blocked)),
        (false, false, false, Some(DnsFault::ServerDown)),
    ];
    for (probe, host, is_upstream_down, expected) in cases {
        assert_eq!(diagnose_dns(DnsReplies { probe, host, is_upstream_down }), expected);
    }
}

/// Each case has one letter per check round. The input is `u` (unreachable), `l` (large packets lost), `d` (DNS
/// failure) or `.` (no fault). The expected verdicts use the same letters, plus `?` for pending.
#[test]
fn faults_are_reported_and_cleared_only_when_they_last() {
    let cases = [
        ("healthy", "....", "...."),
        ("a short outage", ".uuu.uuu.", "........."),
        ("a fault and its end", ".uuuuu....", "....uuuu.."),
        ("the same for DNS", ".dddd...", "....ddd."),
        ("a short recovery", ".uuuu..u..u", "....uuuuuuu"),
        ("a changing cause", ".ulululul", "....lllll"),
        ("a new cause", ".uuuullll", "....uuuul"),
        ("a restarted agent clears nothing", "uuuu", "???u"),
        ("a peer that is still joining", "uu..", "??.."),
    ];
    for (case, rounds, expected) in cases {
        let mut monitor = Monitor::new("n000".into());
        let verdicts = rounds.chars().map(|round| {
            let peer = match round {
                'u' => Some(PeerFault::Unreachable),
                'l' => Some(PeerFault::LargePacketsDropped),
                _ => None,
            };
            let peers = peer.map(|fault| ("n001".into(), fault)).into_iter();
            let dns = (round == 'd').then_some(DnsFault::Blocked);
            monitor.record(&peers.collect(), dns);
            match monitor.verdict(&context()) {
                Verdict::Pending | Verdict::Unavailable(_) => '?',
                Verdict::Passed => '.',
                Verdict::Failed { reason, .. } => match reason {
                    "PeerUnreachable" => 'u',
                    "LargePacketsDropped" => 'l',
                    _ => 'd',
                },
            }
        });
        assert_eq!(verdicts.collect::<String>(), expected, "{case}");
    }
}

#[test]
fn only_peers_whose_probe_should_answer_are_checked() {
    type Change = fn(&mut Value);
    let cases: [(&str, Change, Option<&str>); 7] = [
        ("healthy", |_| {}, Some("10.42.1.254")),
        ("down", |node| node["status"]["conditions"][0]["status"] = json!("Unknown"), None),
        (
            "its agent restarts",
            |node| node["metadata"]["annotations"] = json!({BACK_WITHIN: "300s"}),
            None,
        ),
        (
            "an older agent, or one that is not root",
            |node| node["status"]["addresses"][1]["type"] = json!("Hostname"),
            None,
        ),
        ("just joined", |node| node["spec"] = json!({}), None),
        ("a tiny range", |node| node["spec"]["podCIDR"] = json!("10.42.1.0/32"), None),
        (
            "it announces a foreign address",
            |node| node["status"]["addresses"][1]["address"] = json!("192.0.2.99"),
            Some("10.42.1.254"),
        ),
    ];
    for (case, change, expected) in cases {
        let mut peer = node(1);
        change(&mut peer);
        let targets = Monitor::new("n000".into()).targets(&catalog([node(0), peer]));
        let probes: Vec<String> = targets.iter().map(|node| node.probe.to_string()).collect();
        assert_eq!(probes, expected.into_iter().collect::<Vec<_>>(), "{case}");
    }
}

#[test]
fn a_target_includes_a_pod_behind_a_service() {
    let mut catalog = catalog([node(0), node(1), node(2)]);
    let addresses = ["10.42.0.9", "10.42.1.2", "192.0.2.1", "10.42.1.17"];
    let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "web-1", "namespace": "shop", "labels": {"kubernetes.io/service-name": "web"}},
        "endpoints": addresses.map(|address| json!({"addresses": [address]}))});
    catalog.apply(Kind::EndpointSlice, Event::Applied(slice));
    let targets = Monitor::new("n000".into()).targets(&catalog);
    let pods = targets.iter().map(|node| format!("{:?}", node.pods));
    let expected = ["[10.42.1.2, 10.42.1.17]", "[10.42.2.2, 10.42.2.128]"];
    assert_eq!(pods.collect::<Vec<_>>(), expected);
}

#[test]
fn a_round_costs_the_same_in_any_cluster_and_every_peer_gets_its_turn() {
    let catalog = catalog((0..201).map(node));
    for (all_fail, most) in [(false, 8), (true, 16)] {
        let mut monitor = Monitor::new("n100".into());
        let mut checked = BTreeSet::new();
        for _ in 0..25 {
            let targets = monitor.targets(&catalog);
            let names: BTreeSet<_> = targets.iter().map(|node| node.node.clone()).collect();
            assert!(targets.len() <= most && names.len() == targets.len());
            assert!(!all_fail || names.contains("n101"), "it is rechecked");
            let failed = names
                .iter()
                .filter(|_| all_fail)
                .map(|name| (name.clone(), PeerFault::VxlanBlocked));
            monitor.record(&failed.collect::<BTreeMap<_, _>>(), None);
            checked.extend(names);
        }
        assert!(checked.len() == 200 && !checked.contains("n100"));
        let verdict = format!("{:?}", monitor.verdict(&context()));
        let named =
            verdict.contains("n101, n102, n103 and other nodes") && verdict.contains("8472/udp");
        assert_eq!(named, all_fail, "{verdict}");
    }
}

#[test]
fn icmp_packets_are_built_and_parsed() {
    let request = icmp::request(0xfffe, 3, 1500);
    assert_eq!(request.len(), 1480);
    assert_eq!(request[..8], [8, 0, 0xf7, 0xfd, 0xff, 0xfe, 0, 3]);
    let ip = |payload: &[u8]| [&[0x45][..], &[0; 19], payload].concat();
    let error = |kind| ip(&[&[kind, 0, 0, 0, 0, 0, 0, 0][..], &ip(&request[..8])].concat());
    let cases = [
        ("a reply", ip(&[0, 0, 0, 0, 0xff, 0xfe, 0, 3]), Some(false)),
        ("time exceeded", error(11), Some(true)),
        ("unreachable", error(3), None),
        ("another node's request", ip(&request), None),
    ];
    for (case, packet, expired) in cases {
        let expected = expired.map(|expired| icmp::Reply { id: 0xfffe, sequence: 3, expired });
        assert_eq!(icmp::reply(&packet), expected, "{case}");
        for end in 0..packet.len() {
            assert_eq!(icmp::reply(&packet[..end]), None, "{case}, cut at {end}");
        }
    }
}
