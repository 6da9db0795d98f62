//! Nodes that come and go, or send heartbeats without making progress.

use super::*;

fn wait(world: &mut World, seconds: u64) {
    world.now = world.now.after(Duration::from_secs(seconds));
}

fn outage(world: &mut World, seconds: u64) {
    pass(world, &["n3"]);
    wait(world, seconds);
    come_back(world, "n3");
}

#[test]
fn a_node_that_fails_again_is_avoided_until_it_has_been_steady() {
    // The seconds of two outages and of the time between them, and for how long the node is then avoided.
    let rows = [
        ("a link that flaps", 40, 15, 60),
        ("short outages", 5, 4, 36),
        ("a late heartbeat now and then", 1, 10, 0),
        ("two outages far apart", 300, 70, 0),
    ];
    for (name, down, up, expected) in rows {
        let mut world = world(3);
        outage(&mut world, down);
        assert_eq!(taints(&world, "n3"), [""; 0], "{name}");
        wait(&mut world, up);
        outage(&mut world, down);
        let mut avoided = 0;
        while taints(&world, "n3") == ["skiff.io/unsteady:PreferNoSchedule"] {
            assert!(unsettled_until(&world.state, "n3", world.now).is_some());
            wait(&mut world, 1);
            pass(&mut world, &[]);
            avoided += 1;
        }
        assert_eq!(taints(&world, "n3"), [""; 0], "{name}");
        assert_eq!(avoided, expected, "{name}");
    }
}

#[test]
fn only_more_than_a_moment_of_not_being_ready_is_another_failure() {
    for (seconds, is_unsteady) in [(1, false), (5, true)] {
        let mut world = world(3);
        outage(&mut world, 40);
        world.change(&Key::cluster(Kind::Node, "n3"), |node| {
            node["status"]["conditions"][0]["status"] = "False".into();
        });
        pass(&mut world, &[]);
        wait(&mut world, seconds);
        pass(&mut world, &[]);
        come_back(&mut world, "n3");
        assert_eq!(taints(&world, "n3").len(), usize::from(is_unsteady));
    }
}

#[test]
fn a_node_that_does_not_follow_the_state_gets_no_pods_and_then_loses_its_own() {
    let mut world = world(3);
    let stalled = Heartbeats { stalled: ["n3".to_owned()].into(), ..Heartbeats::default() };
    converge(&mut world, &stalled);
    let ready = &node(&world, "n3")["status"]["conditions"][0];
    assert_eq!(ready["status"], "False");
    assert_eq!(ready["reason"], "StateNotFollowed");
    assert_eq!(taints(&world, "n3"), ["not-ready:NoSchedule"]);
    assert_eq!(lost(&world), [""; 0]);
    wait(&mut world, 30);
    converge(&mut world, &stalled);
    assert_eq!(lost(&world), ["p3"]);
    come_back(&mut world, "n3");
    assert_eq!(taints(&world, "n3"), [""; 0]);
}
