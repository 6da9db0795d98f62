//! When volumes are scrubbed, what is recorded of it, and volumes with three copies.

use serde_json::json;
use skiff_api::Kind;
use skiff_api::volume::replicated::Operation;

use super::site::{Site, claim, claim_key};

const DAY: i64 = 24 * 3600;

fn annotate(site: &mut Site, name: &str, value: &str) {
    let patch = json!({"metadata": {"annotations": {name: value}}});
    site.world.patch(&claim_key("c"), patch);
}

fn scrub(site: &mut Site, keep: Option<&str>) -> bool {
    let keep = keep.map(Into::into);
    let is_accepted = site.operate("c", &Operation::Scrub { keep }).is_ok();
    site.run(5);
    is_accepted
}

#[test]
fn a_scrub_follows_each_resync_and_repeats_at_its_interval() {
    let mut site = Site::running();
    assert_eq!(site.scrubs.len(), 1);
    site.off.insert("n2");
    site.run(10);
    site.power_on("n2");
    site.run(10);
    assert_eq!(site.scrubs.len(), 2);
    for (every, days, expected) in
        [(None, 6, 2), (None, 1, 3), (Some("1d"), 1, 4), (Some("0"), 30, 4)]
    {
        if let Some(every) = every {
            annotate(&mut site, "skiff.io/scrub-every", every);
        }
        site.world.wait(days * DAY);
        site.run(5);
        assert_eq!(site.scrubs.len(), expected, "{every:?} after {days} days");
    }
}

#[test]
fn damage_stays_recorded_across_a_failover_until_a_copy_is_chosen() {
    let mut site = Site::running();
    assert!(!scrub(&mut site, Some("n1")), "nothing is damaged");
    site.damaged_bytes = 4096;
    assert!(scrub(&mut site, None));
    assert_eq!(site.show("c"), "damaged: n1 n2");
    assert_eq!(
        site.world.event_messages("VolumeDamaged"),
        ["No copy can repair 4.0 KiB of the volume"]
    );

    site.off.insert("n1");
    for _ in 0..30 {
        site.tick();
        assert_eq!(site.record("c").scrub.damaged_bytes, 4096);
    }
    assert!(!scrub(&mut site, Some("n1")), "that copy is away");
    assert!(!scrub(&mut site, Some("n2")), "the copy that is away may be intact");
    assert_eq!(site.show("c"), "damaged, degraded: n2 n1?");
    site.power_on("n1");
    site.run(10);
    assert!(!scrub(&mut site, Some("n3")), "that node has no copy");
    assert!(scrub(&mut site, Some("n1")));
    assert_eq!(site.show("c"), "in sync: n2 n1");
}

#[test]
fn a_third_copy_is_built_on_request_and_given_up_only_after_a_clean_scrub() {
    let mut site = Site::running();
    annotate(&mut site, "skiff.io/copies", "3");
    site.run(10);
    assert_eq!(site.show("c"), "in sync: n1 n2 n3");
    site.off.insert("n3");
    site.run(10);
    assert_eq!(site.show("c"), "degraded: n1 n2 n3?");
    site.assert_says("Only the copies on n1 and n2 are usable");
    site.power_on("n3");
    site.run(10);

    site.is_slow = true;
    annotate(&mut site, "skiff.io/copies", "2");
    site.run(10);
    assert_eq!(site.show("c"), "in sync: n1 n2 n3");
    site.damaged_bytes = 4096;
    site.is_slow = false;
    site.run(10);
    site.assert_says("is kept while the volume is damaged");
    assert!(scrub(&mut site, Some("n3")));
    assert_eq!(site.record("c").summary(), "in sync");
    assert_eq!(site.record("c").nodes().count(), 2);
}

#[test]
fn a_copy_that_is_away_is_not_given_up_while_the_others_are_damaged() {
    let mut site = Site::running();
    annotate(&mut site, "skiff.io/copies", "3");
    site.run(10);
    site.off.insert("n3");
    site.run(10);
    site.damaged_bytes = 4096;
    annotate(&mut site, "skiff.io/copies", "2");
    site.run_long();
    assert_eq!(site.show("c"), "damaged: n1 n2 n3?");
}

#[test]
fn a_class_can_ask_for_three_copies_and_other_settings_are_refused() {
    let mut site = Site::new();
    let class = skiff_api::Key::cluster(Kind::StorageClass, "replicated");
    site.world.patch(&class, json!({"metadata": {"annotations": {"skiff.io/copies": "3"}}}));
    site.start(Kind::StatefulSet, &[("c", "replicated")], json!({}));
    assert_eq!(site.show("c"), "in sync: n1 n2 n3");
    for (name, value) in [
        ("copies", "1"),
        ("copies", "4"),
        ("copies", "three"),
        ("scrub-every", "weekly"),
        ("scrub-every", "-1h"),
    ] {
        let mut claim = claim("other", "replicated");
        claim["metadata"]["annotations"] = json!({format!("skiff.io/{name}"): value});
        assert!(site.world.create(Kind::PersistentVolumeClaim, claim).is_err(), "{name}: {value}");
    }
}
