//! Scheduler tests for priorities, preemption and gang scheduling.

use skiff_api::json::int;

use super::*;

/// Columns: case name, pods, expected placement. The cluster has two nodes with four cores each. A disruption budget
/// requires one `app=w` pod, and the gang `g` needs two pods.
const PLACEMENTS: &str = "
the higher goes first   | a cpu=4, b cpu=4 prio=1 polite, x cpu=4 on=n1                   | a→? b→n2 x→n1
the lowest is taken     | a cpu=4 prio=9, x cpu=4 prio=2 on=n1, y cpu=4 prio=1 on=n2      | a→?n2 x→n1 y→n2†
the fewest are taken    | a cpu=4 prio=9, x cpu=2 on=n1, y cpu=2 on=n1, z cpu=4 on=n2     | a→?n2 x→n1 y→n1 z→n2†
one large for two small | a cpu=2 prio=9 h=1, x cpu=2 on=n1, y cpu=1 on=n1, z cpu=1 on=n1 | a→?n1 x→n1† y→n1 z→n1
one victim serves two   | a cpu=2 prio=9, b cpu=2 prio=9, x cpu=4 on=n1, y cpu=4 on=n2    | a→?n1 b→?n1 x→n1† y→n2
never an equal          | a cpu=4 prio=1 h=1, x cpu=4 prio=1 on=n1                        | a→? x→n1
never by a polite pod   | a cpu=4 prio=9 h=1 polite, x cpu=4 on=n1                        | a→? x→n1
never in vain           | a cpu=5 prio=9, x cpu=4 on=n1                                   | a→? x→n1
also for anti-affinity  | a far=v:h prio=9 h=1, x app=v on=n1, y on=n1                    | a→?n1 x→n1† y→n1
a budget is kept        | a cpu=2 prio=9 h=1, x cpu=2 app=w ready on=n1, y cpu=2 prio=5 on=n1 | a→?n1 x→n1 y→n1†
a gang starts whole     | a cpu=4 group=g, b cpu=3 group=g, c cpu=3 group=g               | a→n1 b→n2 c→?
or takes no room        | a cpu=4 group=g, b cpu=4 group=g, c cpu=4, x cpu=1 on=n1        | a→? b→? c→n2 x→n1
it waits for members    | a group=g                                                       | a→?
and for its group       | a group=other                                                   | a→?
bound members count     | a group=g, b group=g on=n1                                      | a→n2 b→n1
so do succeeded ones    | a group=g of=j, b group=g of=j on=n1 done                       | a→n1 b→n1
members find each other | a group=g near=v:h, b group=g app=v h=2                         | a→n2 b→n2
a gang preempts         | a cpu=4 group=g prio=1, b cpu=4 group=g prio=1, x cpu=1 on=n1   | a→?n2 b→?n1 x→n1†
only for all of it      | a cpu=4 group=g prio=1 h=1, b cpu=5 group=g prio=1, x cpu=1 on=n1 | a→? b→? x→n1
";

fn world(pods: &str) -> World {
    let mut world = World::new("n1 h=1, n2 h=2", pods);
    world.budget("w", 1);
    world.add(
        Kind::PodGroup,
        "g",
        json!({"spec": {"schedulingPolicy": {"gang": {"minCount": 2}}}}),
    );
    world
}

#[test]
fn preemption_picks_the_cheapest_victims_and_then_binds() {
    for batch in [1, 100] {
        for [name, pods, expected] in world::rows(PLACEMENTS) {
            let mut world = world(pods);
            world.batch = batch;
            assert_eq!(world.settle(), expected, "{name}");
            world.bury();
            let left: Vec<_> = expected.split(' ').filter(|pod| !pod.ends_with('†')).collect();
            assert_eq!(world.settle(), left.join(" ").replace("?n", "n"), "{name}");
        }
    }
}

#[test]
fn freed_capacity_is_reserved_except_against_higher_priority_pods() {
    let mut world = world("p cpu=4 prio=5 h=1, x cpu=2 on=n1");
    world.settle();
    world.assert_says(Kind::Pod, "x", "PreemptionByScheduler");
    world.put(pod("a cpu=1 prio=5 h=1"));
    assert_eq!(world.settle(), "a→? p→?n1 x→n1†");
    world.put(pod("b cpu=1 prio=6 h=1"));
    assert_eq!(world.settle(), "a→n1 b→n1 p→? x→n1†");
}

#[test]
fn a_blocking_budget_is_named_and_waited_for() {
    let mut world = world("a cpu=4 prio=9 h=1, x cpu=4 app=w ready on=n1");
    assert_eq!(world.settle(), "a→? x→n1");
    world.assert_says(Kind::Pod, "a", "No preemption: The disruption budget w");
    world.budget("w", 0);
    assert_eq!(world.settle(), "a→?n1 x→n1†");
}

#[test]
fn a_gang_that_loses_a_member_before_the_write_is_not_bound() {
    let mut world = world("a cpu=4 group=g, b cpu=4 group=g");
    let writes = world.decide().unwrap();
    world.remove("b");
    world.apply(writes);
    assert_eq!(world.settle(), "a→?");
    world.assert_says(Kind::PodGroup, "g", "not enough have been created");
    world.put(pod("c cpu=4 group=g"));
    assert_eq!(world.settle(), "a→n1 c→n2");
    world.assert_says(Kind::PodGroup, "g", "True");
}

#[test]
fn a_gang_that_is_too_large_for_one_write_says_so() {
    let mut world = world("a group=g");
    let mut large = pod("b group=g");
    large["metadata"]["annotations"]["a"] = "x".repeat(4 << 20).into();
    world.put(large);
    assert_eq!(world.settle(), "a→? b→?");
    world.assert_says(Kind::PodGroup, "g", "exceed 4 MiB");
}

#[test]
fn members_beyond_the_first_write_follow() {
    let pods: Vec<_> = (0..150).map(|n| format!("p{n} group=g")).collect();
    assert!(!world(&pods.join(",")).settle().contains('?'));
}

fn priority(pod: &Object) -> i64 {
    int(&pod.to_value(), "/spec/priority")
}

fn cores<'a>(pods: impl Iterator<Item = &'a Object>) -> i64 {
    pods.map(|pod| pod.pod().unwrap().requests.cpu_millicores / 1000).sum()
}

fn is_live(pod: &&Object) -> bool {
    pod.meta().deletion.is_none()
}

/// Asserts that each preempted pod was evicted for a higher-priority pod that would not otherwise fit on the node.
fn check_victims(state: &State, changes: &[crate::Change]) {
    for victim in changes.iter().map(crate::Change::object).filter(|pod| !is_live(pod)) {
        let node = &victim.pod().unwrap().node;
        let higher: Vec<_> = waiting(state)
            .filter(|pod| pod.pod().unwrap().nominated == *node && priority(pod) > priority(victim))
            .collect();
        assert!(!higher.is_empty(), "{victim:?} in {}", placements(state));
        assert!(cores(state.pods_on(node.as_ref().unwrap()).chain(higher)) > 4);
    }
}

proptest! {
    #[test]
    fn preemption_takes_only_lower_pods_keeps_budgets_and_ends(
        running in proptest::collection::vec((1..3u8, 0..4u8, any::<bool>()), 8),
        coming in proptest::collection::vec((1..5u8, 0..5u8, 0..8usize), 1..9),
        spare in 0..3usize,
        batch in 1..9usize,
    ) {
        let mut world = world("");
        world.batch = batch;
        for (n, (cpu, prio, is_guarded)) in running.iter().enumerate() {
            let (on, app) = (n / 2 + 1, if *is_guarded { "w" } else { "v" });
            world.put(node(&format!("n{on} h={on}")));
            world.put(pod(&format!("x{n} cpu={cpu} prio={prio} app={app} on=n{on} ready")));
        }
        let guarded = |state: &State| {
            let live = state.list(Kind::Pod, None).filter(is_live);
            live.filter(|pod| pod.meta().labels.get("app") == Some("w")).count()
        };
        let least = guarded(&world.state).saturating_sub(spare);
        world.budget("w", least);
        for (n, (cpu, prio, flag)) in coming.into_iter().enumerate() {
            let flag = [" group=g", " group=g", " polite", " h=1"].get(flag).unwrap_or(&"");
            world.put(pod(&format!("p{n} cpu={cpu} prio={prio}{flag}")));
        }
        for pass in 0..100 {
            let Some(writes) = world.decide() else {
                world.bury();
                continue;
            };
            prop_assert!(pass < 90, "no rest: {}", placements(&world.state));
            for write in writes {
                let changes = world.apply(vec![write]);
                check_victims(&world.state, &changes);
            }
            prop_assert!(guarded(&world.state) >= least);
            prop_assert!(["n1", "n2", "n3", "n4"].iter().all(|n| cores(world.state.pods_on(n)) <= 4));
        }
        prop_assert!(!placements(&world.state).contains("?n"), "every nomination ends");
    }
}
