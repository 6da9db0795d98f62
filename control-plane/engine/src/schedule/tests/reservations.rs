//! Scheduler tests for the room that is reserved for the oldest waiting gang.

use super::*;
use crate::policy::queue::place;

/// The gang `g` needs both nodes, each with four cores. It arrives at second 10.
const GANG: &str = "a cpu=3 group=g batch at=10, b cpu=3 group=g batch at=10";

/// Columns: case name, the pods that run before the gang arrives, a pod that arrives later, its placement.
const ARRIVALS: &str = "
a younger Job waits              | x cpu=2 batch on=n1            | p cpu=2 batch at=20            | p→?
unless it fits beside the room   | x cpu=2 batch on=n1            | p cpu=1 batch at=20            | p→n2
a service does not wait          | x cpu=2 batch on=n1            | p cpu=2 at=20                  | p→n2
nor does an older Job            | x cpu=2 batch on=n1            | p cpu=2 batch at=5             | p→n2
nor a higher priority            | x cpu=2 batch on=n1            | p cpu=2 batch at=20 prio=1     | p→n2
nor a Job that is running        | x cpu=2 batch on=n1 of=j       | p cpu=2 batch at=20 of=j       | p→n2
nor a running driver's executor  | x cpu=2 batch on=n1            | p cpu=2 batch at=20 of=x       | p→n2
nor a running gang's replacement | x cpu=2 batch on=n1 group=h    | p cpu=2 batch at=20 group=h    | p→n2
no room if a service is in the way | x cpu=2 on=n1                | p cpu=2 batch at=20            | p→n2
";

fn world(nodes: &str, pods: &str) -> World {
    let mut world = World::new(nodes, pods);
    for name in ["g", "h"] {
        let spec = json!({"schedulingPolicy": {"gang": {"minCount": 2}}});
        world.add(Kind::PodGroup, name, json!({"spec": spec}));
    }
    world
}

fn place_of(world: &World, group: &str) -> Option<usize> {
    place(&world.get(Kind::PodGroup, group).to_value())
}

#[test]
fn reserved_room_delays_only_younger_batch_work() {
    for [name, running, later, expected] in world::rows(ARRIVALS) {
        let mut world = world("n1, n2", &format!("{running}, {GANG}"));
        world.settle();
        world.put(pod(later));
        assert_eq!(world.settle(), format!("a→? b→? {expected} x→n1"), "{name}");
    }
}

#[test]
fn a_gang_gets_its_reservation_once_a_service_has_left() {
    let running = "s cpu=2 on=n1, x cpu=2 batch on=n2";
    let mut world = world("n1, n2", &format!("{running}, {GANG}"));
    world.settle();
    assert_eq!(place_of(&world, "g"), None);
    world.remove("s");
    world.settle();
    assert_eq!(place_of(&world, "g"), Some(1));
}

#[test]
fn a_younger_pod_does_not_pass_with_an_identical_older_one() {
    let pods = "o cpu=1 batch at=5, p cpu=1 batch at=20";
    let mut world = world("n1, n2", &format!("x cpu=2 batch on=n1, {GANG}, {pods}"));
    assert_eq!(world.settle(), "a→? b→? o→n2 p→? x→n1");
}

#[test]
fn gangs_run_in_the_order_of_their_age() {
    for batch in [1, 100] {
        let others = "c cpu=3 group=h batch at=5, d cpu=3 group=h batch at=5, p cpu=2 batch at=20";
        let mut world = world("n1, n2", &format!("x cpu=2 batch on=n1, {GANG}, {others}"));
        world.batch = batch;
        assert_eq!(world.settle(), "a→? b→? c→? d→? p→? x→n1");
        assert_eq!(["h", "g"].map(|group| place_of(&world, group)), [Some(1), Some(2)]);
        world.assert_says(Kind::Pod, "p", "reserved for a PodGroup");
        world.remove("x");
        assert_eq!(world.settle(), "a→? b→? c→n2 d→n1 p→?");
        assert_eq!(["h", "g"].map(|group| place_of(&world, group)), [None, Some(1)]);
        world.remove("c");
        assert_eq!(world.settle(), "a→? b→? d→n1 p→?");
        world.remove("d");
        assert_eq!(world.settle().matches('?').count(), 1);
        assert!(placements(&world.state).ends_with("p→?"));
    }
}

#[test]
fn a_reservation_ends_with_its_gang_or_with_its_chance_to_run() {
    type End = fn(&mut World);
    let rows: [(&str, End); 4] = [
        ("a member is deleted", |world| world.remove("a")),
        ("all are deleted", |world| ["a", "b"].into_iter().for_each(|pod| world.remove(pod))),
        ("a node is cordoned", |world| world.put(node("n1 cordon"))),
        ("a service takes the room", |world| world.put(pod("s cpu=2 on=n1"))),
    ];
    for (name, end) in rows {
        let mut world =
            world("n1, n2", &format!("x cpu=2 batch on=n1, {GANG}, p cpu=2 batch at=20"));
        assert!(world.settle().contains("p→?"), "{name}");
        end(&mut world);
        assert!(world.settle().contains("p→n2"), "{name}");
        assert_eq!(place_of(&world, "g"), None, "{name}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// In each step the oldest small pod ends, and new ones fill whatever they may.
    #[test]
    fn a_gang_runs_once_the_pods_that_preceded_it_have_ended(
        sizes in proptest::collection::vec(1..3u8, 40),
        members in proptest::collection::vec(1..5u8, 2),
        batch in 1..9usize,
    ) {
        let mut world = world("n1, n2, n3", "");
        world.batch = batch;
        let mut small = sizes.iter().enumerate().map(|(n, cpu)| {
            let second = if n < 12 { 0 } else { 20 };
            pod(&format!("p{n:02} cpu={cpu} batch at={second}"))
        });
        small.by_ref().take(12).for_each(|pod| world.put(pod));
        world.settle();
        for (name, cpu) in ["a", "b"].iter().zip(&members) {
            world.put(pod(&format!("{name} cpu={cpu} group=g batch at=10")));
        }
        for n in 0..12 {
            small.by_ref().take(2).for_each(|pod| world.put(pod));
            world.settle();
            world.remove(&format!("p{n:02}"));
        }
        let placed = world.settle();
        prop_assert!(placed.starts_with("a→n"), "{placed}");
        for node in ["n1", "n2", "n3"] {
            let requests = world.state.pods_on(node).map(|pod| pod.pod().unwrap().requests.cpu_millicores);
            prop_assert!(requests.sum::<i64>() <= 4000, "{placed}");
        }
    }
}
