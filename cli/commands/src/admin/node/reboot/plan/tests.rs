//! Table-driven tests of the order of reboots, and of the waits before and after each.

use serde_json::json;
use skiff_api::volume::replicated::RECORD;
use skiff_api::volume::replication::Placement;
use skiff_objects::{Node, PersistentVolume, Pod};
use skiff_upgrade::wire::Report;

use super::*;

/// Three machines `a`, `b` and `c`, of which `a` leads. Each has a pod, and a budget needs two of those. `facts` are
/// the deviations, such as `down:server/b`.
fn cluster(facts: &str) -> Snapshot {
    let has = |fact: &str, of: &str| {
        facts.split(' ').any(|part| part.split_once(':') == Some((fact, of)))
    };
    let names = || ["a", "b", "c"].into_iter().filter(|name| !has("absent", name));
    let process = |id: String| Process {
        voter: id.starts_with("server/") && !has("standby", &id),
        leader: id == "server/a",
        ready: !has("down", &id) && !has("unready", &id),
        report: (!has("down", &id)).then(|| Report {
            refusal: has("manual", &id).then(String::new),
            switching: has("switching", &id),
            ..Report::default()
        }),
        error: String::new(),
        id,
    };
    let node = |name: &str| json!({"metadata": {"name": name}, "status": {"nodeInfo": {"bootID": has("booted", name).to_string()}}});
    let volume = |name: &str| {
        let mut record = Record::new(Placement::new(name, 1));
        if !has("rebuilding", name) {
            record.health = Health::InSync;
        }
        json!({"metadata": {"name": name, "annotations": {RECORD: json!(record).to_string()}}})
    };
    let pod = |name: &str| {
        let node = if has("on-b", name) { "b" } else { name };
        let ready = if has("unready", name) { "False" } else { "True" };
        json!({"metadata": {"namespace": "shop", "name": name, "uid": name,
                "ownerReferences": [{"controller": true, "kind": "ReplicaSet", "name": "web"}]},
            "spec": {"nodeName": node},
            "status": {"conditions": [{"type": "Ready", "status": ready}],
                "containerStatuses": [{"state": {"running": {"startedAt": has("started", name).to_string()}}}]}})
    };
    let pods = names().chain(has("added", "x").then_some("x")).filter(|name| !has("deleted", name));
    let ids = names().flat_map(|name| [format!("server/{name}"), format!("agent/{name}")]);

    let budget = json!({"metadata": {"namespace": "shop", "name": "web"}, "spec": {"selector": {}},
        "status": {"desiredHealthy": 2, "expectedPods": 3}});
    Snapshot {
        nodes: names().map(node).map(Node).collect(),
        status: json!({"members": names().map(|name| json!({"name": name})).collect::<Vec<_>>()}),
        view: View { pending: None, processes: ids.map(process).collect() },
        volumes: names().map(volume).map(PersistentVolume).collect(),
        budgets: vec![skiff_objects::PodDisruptionBudget(budget)],
        pods: pods.map(pod).map(Pod).collect(),
    }
}

fn rebuilding(volume: &str) -> Obstacle {
    Obstacle::Volume { volume: volume.into(), summary: "rebuilding 0%".into() }
}

#[test]
fn a_machine_reboots_only_when_the_cluster_can_spare_it() {
    let budget = || Obstacle::Budget { budget: "shop/web".into(), node: "b".into() };
    let crowded = Refusal::Budget { budget: "shop/web".into(), node: "b".into() };
    let never = |refusal| Err(Obstacle::Permanent(refusal));
    // Columns: case, facts, the remaining nodes, the local node, the decision.
    #[rustfmt::skip]
    let cases = [
        ("the leader goes last", "", "a b c", None, Ok("b")),
        ("this machine goes after it", "", "a b", Some("b"), Ok("a")),
        ("a failed server goes first", "down:server/c", "a b c", None, Ok("c")),
        ("an unready node", "unready:agent/b", "b", None, Ok("b")),
        ("another voter is down", "down:server/c", "b", None, Err(Obstacle::Server("server/c".into()))),
        ("an upgrade", "switching:server/c", "b", None, Err(Obstacle::Switching("server/c".into()))),
        ("a later node is down", "down:agent/c", "b c", None, Err(Obstacle::Unreachable("c".into()))),
        ("its volume", "rebuilding:b", "b", None, Err(rebuilding("b"))),
        ("another node's volume", "rebuilding:c", "b", None, Ok("b")),
        ("the budget is used up", "unready:c", "b", None, Err(budget())),
        ("its own pod is unready", "unready:b unready:c", "b", None, Ok("b")),
        ("a surplus pod", "added:x on-b:x unready:c", "b", None, Err(budget())),
        ("too many pods on a later node", "on-b:c", "c b", None, never(crowded)),
        ("one node", "absent:b absent:c rebuilding:a", "a", None, never(Refusal::OnlyCopy("a".into()))),
        ("started by hand", "manual:agent/b", "b", None, never(Refusal::NotInstalled("b".into()))),
        ("no such node", "", "z", None, never(Refusal::Unknown("z".into()))),
    ];
    for (case, facts, left, local, expected) in cases {
        let left: Vec<&str> = left.split(' ').collect();
        assert_eq!(cluster(facts).next(&left, local), expected, "{case}");
    }
}

#[test]
fn a_machine_is_back_with_its_server_volumes_and_pods() {
    // Columns: case, the facts before the reboot of `b`, the facts now, the obstacle.
    #[rustfmt::skip]
    let cases = [
        ("still up", "", "", Some(Obstacle::SameBoot("b".into()))),
        ("its node", "", "booted:b unready:agent/b", Some(Obstacle::Node("b".into()))),
        ("its server", "", "booted:b down:server/b", Some(Obstacle::Server("server/b".into()))),
        ("its volume", "", "booted:b rebuilding:b", Some(rebuilding("b"))),
        ("a stale pod status", "", "booted:b", Some(Obstacle::Pod("shop/b".into()))),
        ("its pod", "", "booted:b started:b unready:b", Some(Obstacle::Pod("shop/b".into()))),
        ("its replacement", "", "booted:b deleted:b added:x unready:x", Some(Obstacle::Pod("shop/x".into()))),
        ("a ready replacement", "", "booted:b deleted:b added:x unready:c", None),
        ("an unneeded replacement", "", "booted:b started:b added:x unready:x", None),
        ("a pod that was unready", "unready:b", "booted:b unready:b", None),
    ];
    for (case, before, now, expected) in cases {
        let found = cluster(now).check_back("b", &cluster(before));
        assert_eq!(found.err(), expected, "{case}");
    }
}

#[test]
fn the_api_is_down_with_fewer_than_three_servers() {
    for (facts, expected) in [("", false), ("absent:c", true), ("absent:b absent:c", true)] {
        assert_eq!(cluster(facts).interrupts_api("a"), expected, "{facts}");
    }
}

#[test]
fn the_only_voter_reboots_first_and_only_its_reboot_interrupts_the_api() {
    let mut two = cluster("absent:c standby:server/b");
    two.budgets.clear();
    assert_eq!(two.next(&["b", "a"], None), Ok("a"));
    assert_eq!(["a", "b"].map(|node| two.interrupts_api(node)), [true, false]);
}
