//! Scheduler tests for the node resources that pods use in addition to their containers' CPU and memory.

use super::*;

#[test]
fn nodes_of_one_machine_share_its_ports() {
    let nodes = "n1 skiff.io/machine=x, n2 skiff.io/machine=x";
    let cases = [
        ("a successor waits", "a port=80 on=n1, b port=80", "a→n1 b→?"),
        ("two in one batch", "a port=80 of=w, b port=80 of=w", "a→n1 b→?"),
        ("an ended pod holds none", "a port=80 on=n2 done, b port=80", "a→n2 b→n1"),
    ];
    for (name, pods, expected) in cases {
        assert_eq!(placed(&mut state(nodes, pods)), expected, "{name}");
    }
    let mut state =
        state(&format!("{nodes}, n3 skiff.io/machine=y"), "a port=80, b port=80, c port=80");
    assert_eq!(placed(&mut state), "a→n1 b→n3 c→?");
    let last = waiting(&state).next().unwrap().to_value().to_string();
    assert!(last.contains("3 node(s) didn't have free ports"), "{last}");
}

#[test]
fn a_port_is_taken_at_its_address() {
    let cases = [
        ("127.0.0.1", "10.0.0.1", "n1"),
        ("fd00::1", "fd00::2", "n1"),
        ("fd00::1", "fd00:0::1", "?"),
        ("0.0.0.0", "10.0.0.1", "?"),
        ("fd00::1", "::", "?"),
    ];
    for (first, other, node) in cases {
        let pods = format!("a port=80@{first} on=n1, b port=80@{other}");
        assert_eq!(placed(&mut state("n1", &pods)), format!("a→n1 b→{node}"), "{pods}");
    }
}

#[test]
fn overhead_comes_on_top_of_the_containers() {
    let pods = "a cpu=1 overhead=500m on=n1, b overhead=600m, c cpu=500m";
    assert_eq!(placed(&mut state("n1 cpu=2", pods)), "a→n1 b→? c→n1");
}

#[test]
fn pending_pods_wait_briefly_for_all_pods_that_are_stopping() {
    let cases: [(&str, &[&str], i64, &str); 5] = [
        ("both stop", &["x", "y"], 100, "a→n1 b→n2"),
        ("in the other order", &["y", "x"], 100, "a→n1 b→n2"),
        ("one is still stopping", &["x"], 1999, "a→? b→? y→n2†"),
        ("it takes too long", &["x"], 2000, "a→n1 b→n1 y→n2†"),
        ("the clock is set back", &["x"], -1, "a→n1 b→n1 y→n2†"),
    ];
    for (name, stopped, after_millis, expected) in cases {
        let mut world =
            World::new("n1, n2", "x cpu=4 on=n1, y cpu=4 on=n2, a cpu=1 of=w, b cpu=1 of=w");
        world.delete("x");
        world.delete("y");
        world.run_after(0);
        for pod in stopped {
            world.remove(pod);
            world.run_after(after_millis);
        }
        assert_eq!(placements(&world.state), expected, "{name}");
    }
}

#[test]
fn a_pod_waits_briefly_for_a_node_with_fewer_of_its_siblings() {
    let cases = [
        ("the node is about to have room", "n2", "x cpu=4 on=n2", "?"),
        ("it has room already", "n2", "x cpu=1 on=n2", "n2"),
        ("it stays full", "n2", "x on=n2, y cpu=4 on=n2", "n1"),
        ("it is down", "n2 down", "x cpu=4 on=n2", "n1"),
        ("it has as many siblings", "n2", "x cpu=4 on=n2, y of=w on=n2", "n1"),
    ];
    for (name, node, pods, expected) in cases {
        let mut world = World::new(&format!("n1, {node}"), &format!("b of=w on=n1, {pods}"));
        world.delete("x");
        world.put(pod("a cpu=1 of=w"));
        world.run_after(0);
        assert!(placements(&world.state).starts_with(&format!("a→{expected} ")), "{name}");
        world.run_after(2000);
        assert!(!placements(&world.state).contains('?'), "{name}");
    }
}
