//! Tests of a cluster with one voter: where the primary goes, and what a recovery without that machine promotes.

use std::time::Duration;

use serde_json::json;
use skiff_api::{Key, Kind};

use super::site::Site;
use crate::Write;
use crate::policy::replicated::restored;
use crate::policy::servers::set_voter_node;

fn set_voter(site: &mut Site, node: &str) {
    let mut stamper = site.world.stamper();
    let write = set_voter_node(&site.world.state, Some(node), &mut stamper).unwrap();
    site.world.apply(vec![write]);
}

#[test]
fn a_new_volume_and_a_restarted_pod_go_to_the_only_voter() {
    for voter in ["n1", "n2", "n3"] {
        let mut site = Site::new();
        set_voter(&mut site, voter);
        site.start(Kind::StatefulSet, &[("c", "replicated")], json!({}));
        assert_eq!(site.record("c").placement.primary, voter);
    }
    for (voter, expected) in [("n2", "in sync: n2 n1"), ("n3", "in sync: n1 n2")] {
        let mut site = Site::running();
        set_voter(&mut site, voter);
        site.run(10);
        assert_eq!(site.pods(), ["n1"], "a running pod stays");
        site.scale(0);
        site.scale(1);
        assert_eq!(site.show("c"), expected);
    }
}

/// What the second machine has gone through before the first is lost.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Second {
    InSync,
    /// It was off, so its record still has its copy in sync.
    Off,
    Stale,
    HalfResynced,
}

/// Recovers on `n2` without `n1`, and returns before the new leader's first pass.
fn recovered(second: Second) -> Site {
    let mut site = Site::running();
    site.world
        .apply(vec![Write::remove(site.world.state.get(&Key::cluster(Kind::Node, "n3")).unwrap())]);
    site.off.insert("n3");
    let mut known = site.world.state.clone();
    if second != Second::InSync {
        site.off.insert("n2");
        site.run(8);
    }
    if second == Second::HalfResynced {
        site.is_slow = true;
        site.power_on("n2");
        site.run(5);
    }
    if second != Second::Off {
        known = site.world.state.clone();
    }
    let record = restored(&known, Some("n1")).next().unwrap();
    site.world.apply(vec![Write::replace(&site.volume("c"), record)]);
    site.off.insert("n1");
    site.node("n1").age = Duration::from_secs(10);
    site.power_on("n2");
    (site.seen.age, site.is_slow) = (Duration::ZERO, false);
    site
}

#[test]
fn a_recovery_promotes_every_whole_copy_and_keeps_newer_writes_of_the_lost_machine() {
    let cases = [
        (Second::InSync, "degraded: n2 n1?", "in sync: n2 n1", None),
        (Second::Off, "degraded: n2 n1?", "degraded: n2", Some("n1")),
        (Second::Stale, "degraded: n2 n1?", "degraded: n2", Some("n1")),
        (Second::HalfResynced, "unavailable: n1 n2?", "in sync: n1 n2", None),
    ];
    for (second, alone, reunited, kept) in cases {
        let mut site = recovered(second);
        site.run(10);
        assert_eq!(site.show("c"), alone, "{second:?}");
        assert_eq!(site.pods(), [site.record("c").placement.primary], "{second:?}");
        site.power_on("n1");
        site.run_long();
        assert_eq!(site.show("c"), reunited, "{second:?}");
        assert_eq!(site.record("c").kept().next(), kept, "{second:?}");
        assert_eq!(site.record("c").lost_node, None, "{second:?}");
    }
}

#[test]
fn a_recovery_promotes_nothing_if_only_the_server_was_lost() {
    let mut site = recovered(Second::Stale);
    site.run(1);
    site.power_on("n1");
    site.run(10);
    assert_eq!(site.show("c"), "in sync: n1 n2");
}

#[test]
fn one_machine_has_one_copy_until_a_second_joins() {
    let mut site = Site::new();
    let node = |site: &Site, name| site.world.state.get(&Key::cluster(Kind::Node, name)).cloned();
    let second = node(&site, "n2").unwrap().to_value();
    let remove = |site: &mut Site, name| {
        site.world.apply(vec![Write::remove(&node(site, name).unwrap())]);
        site.off.insert(name);
    };
    remove(&mut site, "n2");
    remove(&mut site, "n3");
    site.start(Kind::StatefulSet, &[("c", "replicated")], json!({}));
    site.run_long();
    assert_eq!(site.show("c"), "in sync: n1");

    site.world.put(second);
    site.power_on("n2");
    site.run(10);
    assert_eq!(site.show("c"), "in sync: n1 n2");

    remove(&mut site, "n2");
    site.run(10);
    assert_eq!(site.show("c"), "degraded: n1", "a lost copy stays missing");
}
