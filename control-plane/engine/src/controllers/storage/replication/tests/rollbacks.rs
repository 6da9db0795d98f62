//! Tests of nodes that boot from a snapshot of their disk.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_api::volume::history::History;
use skiff_api::volume::replicated::Health;
use skiff_api::volume::replication::{Report, RunId};

use super::commands::promote;
use super::site::Site;

type Disk = BTreeMap<String, Report>;

/// Takes a snapshot of a node, and lets the pod write some more.
fn snapshot(site: &mut Site, node: &str) -> Disk {
    let disk = site.node(node).images.clone();
    site.run(5);
    disk
}

fn boot_from(site: &mut Site, node: &str, mut disk: Disk) {
    for report in disk.values_mut() {
        report.run = Some(RunId(1000));
        report.proposal = None;
    }
    site.node(node).images = disk;
    site.power_on(node);
}

/// Forgets what the leader has heard from a node that is off.
fn elect_without(site: &mut Site, node: &'static str) -> Disk {
    site.off.insert(node);
    site.seen.age = Duration::ZERO;
    site.node(node).age = Duration::from_secs(10);
    std::mem::take(&mut site.node(node).images)
}

fn history(site: &mut Site, node: &str) -> Option<History> {
    site.node(node).images.values().next()?.history.clone()
}

fn steps(site: &mut Site, node: &str) -> Option<u64> {
    history(site, node).as_ref().map(History::steps)
}

/// Asserts that the volume is in sync, and has all writes of an earlier history.
#[track_caller]
fn assert_continues(site: &mut Site, newer: &History) {
    let record = site.record("c");
    assert_eq!(record.health, Health::InSync);
    for node in record.nodes() {
        assert!(!newer.is_ahead_of(&history(site, node).unwrap()), "{node}");
    }
    let events = site.world.event_messages("Failover").concat();
    assert!(events.contains("n1 has gone back"), "{events}");
}

#[test]
fn the_newer_copy_serves_whether_the_volume_was_open_or_closed() {
    for replicas in [1, 0] {
        let mut site = Site::running();
        let disk = snapshot(&mut site, "n1");
        site.scale(replicas);
        let newer = history(&mut site, "n2").unwrap();
        boot_from(&mut site, "n1", disk);
        site.run(10);
        assert_continues(&mut site, &newer);
    }
}

#[test]
fn a_primary_waits_a_moment_for_a_copy_that_boots_later() {
    let mut site = Site::running();
    let disk = snapshot(&mut site, "n1");
    let newer = history(&mut site, "n2").unwrap();
    let images = elect_without(&mut site, "n2");
    boot_from(&mut site, "n1", disk);
    site.run(8);
    site.node("n2").images = images;
    site.power_on("n2");
    site.run(10);
    assert_continues(&mut site, &newer);
}

#[test]
fn the_claim_waits_for_a_copy_that_is_known_to_be_newer() {
    for (old, newer) in [("n1", "n2"), ("n2", "n1")] {
        let mut site = Site::running();
        let disk = snapshot(&mut site, old);
        site.off.insert(newer);
        boot_from(&mut site, old, disk);
        site.run_long();
        assert_eq!(site.record("c").health, Health::Unavailable, "{old}");
        site.assert_says(&format!("{old} has gone back to an earlier state"));
        site.assert_says(&format!("skiff volume promote c {old}"));
        let loss = site.record("c").promotion_loss(old).unwrap();
        assert!(loss.contains("after the snapshot"), "{loss}");
        site.power_on(newer);
        site.run(10);
        assert_eq!(site.record("c").placement.primary, newer);
    }
}

#[test]
fn a_newer_copy_that_returns_late_is_kept_until_one_is_chosen() {
    for (chosen, other) in [("n1", "n2"), ("n2", "n1")] {
        for is_replaced_meanwhile in [false, true] {
            let mut site = Site::running();
            let disk = snapshot(&mut site, "n1");
            let newer_steps = steps(&mut site, "n2");
            let newer = elect_without(&mut site, "n2");
            boot_from(&mut site, "n1", disk);
            site.run(30);
            assert_eq!(site.show("c"), "degraded: n1 n2?");
            if is_replaced_meanwhile {
                site.run_long();
            }
            site.node("n2").images = newer;
            site.power_on("n2");
            site.run(10);
            site.run_long();
            assert_eq!(site.show("c"), "in sync: n1 n3");
            assert_eq!(site.record("c").kept().collect::<Vec<_>>(), ["n2"]);
            assert_eq!(steps(&mut site, "n2"), newer_steps);

            promote(&mut site, chosen).unwrap();
            site.run(60);
            let record = site.record("c");
            assert_eq!(record.placement.primary, chosen);
            assert_eq!(site.pods(), [chosen]);
            assert_eq!(record.health, Health::InSync);
            assert_eq!(record.kept().count() + record.given_up.len(), 0);
            let left = steps(&mut site, other);
            assert!(left.is_none() || left == steps(&mut site, chosen), "{record:?}");
        }
    }
}

#[test]
fn an_only_copy_does_not_serve_while_a_stale_one_is_newer() {
    let mut site = Site::running();
    let disk = snapshot(&mut site, "n1");
    site.off.insert("n2");
    site.run(10);
    site.off.insert("n1");
    site.power_on("n2");
    site.run(5);
    boot_from(&mut site, "n1", disk);
    site.run(30);
    assert_eq!(site.record("c").health, Health::Unavailable);
    assert_ne!(site.record("c").placement.writer, Some(RunId(1000)));
    site.assert_says("until you choose a copy");
    promote(&mut site, "n2").unwrap();
    site.run(60);
    assert_eq!(site.pods(), ["n2"]);
    assert_eq!(site.record("c").health, Health::InSync);
}
