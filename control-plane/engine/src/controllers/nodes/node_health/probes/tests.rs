use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{BACK_WITHIN, Key};

use super::*;
use crate::controllers::node_health;
use crate::controllers::world::World;

/// A simulated network: given the number of a probing node and an address, returns whether that node reaches the
/// address. `None` means that the probing node does not reply.
type Network = fn(u8, [u8; 4]) -> Option<bool>;

const POD: [u8; 4] = [10, 42, 1, 7];
const HOST: [u8; 4] = [192, 0, 2, 1];

fn is_n1(address: [u8; 4]) -> bool {
    address == HOST || address[..3] == [10, 42, 1]
}

fn is_own(witness: u8, address: [u8; 4]) -> bool {
    address == [10, 42, witness, 1]
}

const WELL: Network = |_, _| Some(true);
const POWER_OFF: Network = |_, address| Some(!is_n1(address));
const NO_PODS: Network = |_, address| Some(address != POD);
const NO_OVERLAY: Network = |witness, address| Some(address == HOST || is_own(witness, address));
const NO_PINGS: Network = |_, _| Some(false);

fn n1() -> Key {
    Key::cluster(Kind::Node, "n1")
}

fn annotate(world: &mut World, annotations: Value) {
    world.patch(&n1(), json!({"metadata": {"annotations": annotations}}));
}

/// A cluster with nodes `n1`, `n2`, …, where the agent of `n1` is about to stop. `n1` runs a pod that does not tolerate
/// an unreachable node.
fn stopping(nodes: u8) -> World {
    let mut world = World::new(1);
    for n in 1..=nodes {
        world.put(
            json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": format!("n{n}")},
            "spec": {"podCIDR": format!("10.42.{n}.0/24")},
            "status": {"conditions": [{"type": "Ready", "status": "True"}],
                "addresses": [{"type": "InternalIP", "address": format!("192.0.2.{n}")}]}}),
        );
    }
    let hasty = json!({"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0});
    world.put(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "d"},
        "spec": {"nodeName": "n1", "tolerations": [hasty]},
        "status": {"phase": "Running", "podIP": "10.42.1.7", "conditions": [{"type": "Ready", "status": "True"}]}}));
    annotate(&mut world, json!({STOPPING: "a"}));
    world
}

fn heartbeats(silence: u64) -> Heartbeats {
    let silence = |n| Duration::from_secs(if n == 1 { silence } else { 0 });
    Heartbeats {
        without_heartbeat: (1..=9).map(|n| (format!("n{n}"), silence(n))).collect(),
        ..Heartbeats::default()
    }
}

/// Runs probe rounds with a fresh monitor, as a newly elected leader would.
fn probe(world: &mut World, rounds: u32, network: Network) {
    let mut monitor = GraceMonitor::default();
    for _ in 0..rounds {
        let (rounds, mut writes) = monitor.reconcile(&world.state, &heartbeats(0), world.now);
        for round in rounds {
            assert!(round.requests.len() <= WITNESSES);
            let reply = |(witness, asked): (&String, &BTreeSet<Ipv4Addr>)| {
                let reaches = |address| network(witness[1..].parse().unwrap(), address);
                reaches(POD)?;
                let answered = asked.iter().filter(|address| reaches(address.octets()).unwrap());
                Some((witness.clone(), answered.copied().collect()))
            };
            let replies = round.requests.iter().filter_map(reply).collect();
            writes.extend(monitor.conclude(round, &replies));
        }
        world.apply(writes);
    }
}

fn in_grace(nodes: u8, before: Network) -> World {
    let mut world = stopping(nodes);
    probe(&mut world, 1, before);
    assert!(Probes::of(&world.value(&n1())).is_some(), "the agent waits for it");
    annotate(&mut world, json!({BACK_WITHIN: "300s"}));
    world
}

fn has_failed(world: &World) -> bool {
    Probes::of(&world.value(&n1())).is_some_and(|probes| probes.failed)
}

#[test]
fn the_grace_ends_only_when_responsive_pods_stop_responding() {
    let one_broken: Network = |witness, _| Some(witness != 2);
    let one_old: Network = |witness, _| (witness != 2).then_some(true);
    let one_old_power_off: Network = |witness, address| (witness != 2).then_some(!is_n1(address));
    let one_lies: Network = |witness, address| Some(witness != 2 || !is_n1(address));
    let one_lies_one_slow: Network = |witness, address| (witness == 2).then_some(!is_n1(address));
    let one_claims_the_pod: Network = |witness, address| Some(witness == 2 || address != POD);
    let only_itself: Network = |witness, address| Some(is_own(witness, address));
    #[rustfmt::skip]
    let cases = [
        ("an agent restart", 3, WELL, WELL, false),
        ("a power-off", 3, WELL, POWER_OFF, true),
        ("a power-off among many", 9, WELL, POWER_OFF, true),
        ("a power-off among two", 2, WELL, POWER_OFF, true),
        ("Docker is stopped", 3, WELL, NO_PODS, true),
        ("Docker is stopped among two", 2, WELL, NO_PODS, true),
        ("the only node", 1, WELL, POWER_OFF, false),
        ("a policy isolates the pod", 3, NO_PODS, NO_PODS, false),
        ("a power-off with an isolated pod", 3, NO_PODS, POWER_OFF, true),
        ("the node is behind NAT", 3, POWER_OFF, POWER_OFF, false),
        ("firewalls drop all pings", 3, NO_PINGS, NO_PINGS, false),
        ("firewalls begin to drop pings", 3, WELL, NO_PINGS, false),
        ("the network of one witness breaks", 3, WELL, one_broken, false),
        ("the networks of all witnesses break", 3, WELL, only_itself, false),
        ("the only witness loses its pod network", 2, WELL, NO_OVERLAY, false),
        ("the only witness cannot ping any more", 2, WELL, NO_PINGS, false),
        ("an old agent cannot ping", 3, one_old, one_old, false),
        ("a power-off with an old agent", 3, one_old, one_old_power_off, true),
        ("the only witness is an old agent", 2, one_old, one_old_power_off, false),
        ("a witness lies", 3, WELL, one_lies, false),
        ("a witness lies while the other is slow", 3, WELL, one_lies_one_slow, false),
        ("a witness lies about an isolated pod", 3, one_claims_the_pod, NO_PODS, false),
    ];
    for (name, nodes, before, after, expected) in cases {
        let mut world = in_grace(nodes, before);
        probe(&mut world, 2 * FAILURE_THRESHOLD, after);
        assert_eq!(has_failed(&world), expected, "{name}");
    }
}

#[test]
fn brief_packet_loss_does_not_end_the_grace() {
    let mut world = in_grace(3, WELL);
    probe(&mut world, FAILURE_THRESHOLD - 1, POWER_OFF);
    assert!(!has_failed(&world));
}

#[test]
fn an_old_agent_that_announces_nothing_is_probed_too() {
    let mut world = stopping(3);
    annotate(&mut world, json!({STOPPING: null, BACK_WITHIN: "300s"}));
    probe(&mut world, 1, WELL);
    probe(&mut world, FAILURE_THRESHOLD, POWER_OFF);
    assert!(has_failed(&world));
}

#[test]
fn a_probe_verdict_is_cleared_when_the_stop_annotation_changes() {
    let mut world = in_grace(3, WELL);
    probe(&mut world, FAILURE_THRESHOLD, POWER_OFF);
    annotate(&mut world, json!({STOPPING: "b"}));
    assert!(!has_failed(&world));
    annotate(&mut world, json!({STOPPING: null, BACK_WITHIN: null}));
    probe(&mut world, 1, WELL);
    assert_eq!(annotation(&world.value(&n1()), PROBES), "");
}

#[test]
fn witnesses_get_pods_replaced_but_not_stopped_and_shorten_no_lease() {
    let mut world = in_grace(3, WELL);
    let after = |world: &mut World, silence: u64| {
        world.wait(silence.try_into().unwrap());
        let mut stamper = world.stamper();
        let result = node_health(&world.state, &heartbeats(silence), &mut stamper);
        world.apply(result.writes);
        let pod = world.list(Kind::Pod).remove(0);
        (pod.pod().unwrap().lost, pod.meta().deletion.is_some())
    };
    assert_eq!(after(&mut world, 3), (false, false));
    probe(&mut world, FAILURE_THRESHOLD, POWER_OFF);
    assert_eq!(after(&mut world, 4), (true, false));
    assert!(world.event_messages("NodeNotReady")[0].contains("no longer respond"));
    assert_eq!(after(&mut world, 200), (true, false));
    let node = world.state.get(&n1()).unwrap().node().unwrap();
    assert_eq!(node.back_within, Some(Duration::from_secs(300)));
    assert_eq!(after(&mut world, 301), (true, true));
}
