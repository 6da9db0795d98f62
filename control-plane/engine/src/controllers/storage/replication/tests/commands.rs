//! Tests of what users and administrators do to replicated volumes.

use serde_json::json;
use skiff_api::Kind;
use skiff_api::volume::replicated::Health;
use skiff_api::volume::replicated::{Operation, RECORD, Record};
use skiff_api::volume::{self, Purpose, Step};

use super::move_to;
use super::site::{NODES, Site, claim, claim_key};
use crate::admit::{self, ownership::Writer};
use crate::controllers::storage::copies;
use crate::policy::replicated::restored;
use crate::{Stamp, Write};

pub(super) fn promote(site: &mut Site, node: &str) -> Result<String, String> {
    let (node, version) = (node.into(), site.record("c").placement.version);
    site.operate("c", &Operation::Promote { node, version })
}

fn step(site: &mut Site, step: &Step) -> String {
    let mut stamper = site.world.stamper();
    let write = copies::decide(&site.world.state, &claim_key("c"), step, &mut stamper).unwrap();
    let name = write.key().name.to_string();
    site.world.apply(vec![write]);
    site.run(5);
    name
}

/// Lets `n2` miss writes, and then leaves it as the only reachable copy.
fn leave_only_a_stale_copy(site: &mut Site) {
    site.off.insert("n2");
    site.run(5);
    site.off.insert("n1");
    site.run(5);
    site.power_on("n2");
}

#[test]
fn a_stale_copy_is_promoted_only_by_command() {
    let mut site = Site::running();
    assert!(promote(&mut site, "n2").unwrap_err().contains("no promotion is needed"));
    leave_only_a_stale_copy(&mut site);
    site.run_long();
    assert_eq!(site.show("c"), "unavailable: n1 n2?");
    assert_eq!(site.record("c").health, Health::Unavailable);
    site.assert_says("skiff volume promote c n2 -n d");
    assert!(promote(&mut site, "n3").unwrap_err().contains("has no copy"));
    let outdated = Operation::Promote { node: "n2".into(), version: 1 };
    assert!(site.operate("c", &outdated).unwrap_err().contains("changed"));
    promote(&mut site, "n2").unwrap();
    site.run(10);
    assert_eq!(site.show("c"), "in sync: n2 n3");
    assert_eq!(site.pods(), ["n2"]);
    assert!(site.world.event_messages("StaleCopyPromoted")[0].ends_with("will be lost."));
}

#[test]
fn a_half_overwritten_copy_is_flagged_and_an_empty_one_is_refused() {
    let mut site = Site::running();
    site.off.insert("n2");
    site.run(5);
    site.is_slow = true;
    site.power_on("n2");
    site.run(5);
    leave_only_a_stale_copy(&mut site);
    site.run(5);
    assert!(site.record("c").promotion_loss("n2").unwrap().contains("CORRUPT"));
    site.node("n2").images.clear();
    site.run(5);
    assert!(promote(&mut site, "n2").unwrap_err().contains("never complete"));
}

#[test]
fn a_restored_record_does_not_promote_a_copy_that_became_stale_since() {
    for is_forced in [false, true] {
        let mut site = Site::running();
        let backup = restored(&site.world.state, None).next().unwrap();
        leave_only_a_stale_copy(&mut site);
        site.world.apply(vec![Write::replace(&site.volume("c"), backup)]);
        site.run(10);
        assert_eq!(site.show("c"), "unavailable: n1 n2");
        site.assert_says("waits for n1");
        if is_forced {
            promote(&mut site, "n2").unwrap();
            site.run(5);
        }
        site.power_on("n1");
        site.run(10);
        assert_eq!(site.show("c"), if is_forced { "in sync: n2 n1" } else { "in sync: n1 n2" });
    }
}

#[test]
fn a_copy_that_was_built_after_the_backup_can_be_promoted() {
    let mut site = Site::running();
    let backup = restored(&site.world.state, None).next().unwrap();
    site.operate("c", &move_to("n3", None)).unwrap();
    site.run(6);
    site.off.insert("n1");
    site.run(5);
    site.world.apply(vec![Write::replace(&site.volume("c"), backup)]);
    site.run(3);
    site.assert_says("skiff volume promote c n3");
    promote(&mut site, "n3").unwrap();
    site.run(3);
    assert_eq!(site.show("c"), "degraded: n3 n1?");
}

#[test]
fn clients_cannot_change_or_duplicate_the_record() {
    let mut site = Site::running();
    let old = site.volume("c").to_value();
    site.off.insert("n2");
    site.run(5);
    let (stored, stamp) = (site.volume("c"), Stamp::draw(&mut site.world.stamper()));
    let request = admit::Request {
        state: &site.world.state,
        stamp,
        user: "u",
        writer: Writer::Skiff,
        custom: None,
    };
    for annotations in [old["metadata"]["annotations"].clone(), json!({})] {
        let mut value = stored.to_value();
        value["metadata"]["annotations"] = annotations;
        let updated = admit::update(&stored, value.clone(), &request).unwrap();
        assert_eq!(Record::of(&updated.to_value()), Some(site.record("c")));
        assert!(
            admit::update_status(&stored, value, &request).unwrap_err().message.contains(RECORD)
        );
    }
    let create = |name: &str, annotations| {
        let mut value = old.clone();
        value["metadata"] = json!({"name": name, "annotations": annotations});
        admit::create(Kind::PersistentVolume, "", value, &request).map_err(|status| status.message)
    };
    let annotations = || old["metadata"]["annotations"].clone();
    let again = create(&stored.key().name, annotations()).unwrap();
    assert!(Record::of(&again.to_value()).unwrap().is_unconfirmed);
    assert!(create("twin", annotations()).unwrap_err().contains("same volumeHandle"));
    assert!(create("bare", json!({})).unwrap_err().contains("only Skiff provisions"));
}

#[test]
fn a_claim_for_many_nodes_or_with_a_bad_delay_is_refused() {
    let (mut world, mut shared) = (Site::new().world, claim("c", "replicated"));
    shared["spec"]["accessModes"] = json!(["ReadWriteMany"]);
    shared["metadata"]["annotations"] = json!({"skiff.io/rebuild-after": "soon"});
    let set = world.admit(Kind::StatefulSet, json!({"volumeClaimTemplates": [shared]}));
    for refusal in [set, world.create(Kind::PersistentVolumeClaim, shared)].map(Result::unwrap_err)
    {
        assert!(
            refusal.contains("cannot be ReadWriteMany") && refusal.contains("rebuild-after"),
            "{refusal}"
        );
    }
}

#[test]
fn a_move_keeps_both_copies_until_the_third_is_in_sync() {
    let mut site = Site::running();
    for (to, from, why) in [
        ("n9", None, "does not exist"),
        ("n3", Some("n1"), "pod w-0 uses"),
        ("n1", Some("n2"), "already has"),
    ] {
        assert!(site.operate("c", &move_to(to, from)).unwrap_err().contains(why));
    }
    site.is_slow = true;
    site.operate("c", &move_to("n3", None)).unwrap();
    site.run(10);
    assert_eq!(site.show("c"), "in sync, moving to n3 50%: n1 n2 n3?");
    site.node("n3").images.values_mut().for_each(|report| report.is_failed = true);
    site.scale(0);
    assert_eq!(site.show("c"), "in sync: n1 n2");
    assert_eq!(site.world.event_messages("MoveFailed").len(), 1);
    site.is_slow = false;
    site.operate("c", &move_to("n3", Some("n1"))).unwrap();
    site.run(10);
    assert_eq!(site.show("c"), "in sync: n2 n3");
}

#[test]
fn a_move_fails_if_a_failover_brings_the_pod_to_the_copy_that_should_go() {
    let mut site = Site::running();
    site.is_slow = true;
    site.operate("c", &move_to("n3", Some("n2"))).unwrap();
    site.run(2);
    site.off.insert("n1");
    site.run(10);
    assert_eq!(site.pods(), ["n2"]);
    site.is_slow = false;
    site.power_on("n1");
    site.run(20);
    assert_eq!(site.record("c").moving_to, None);
    assert_eq!(site.record("c").copies.len(), 2);
    assert!(site.world.event_messages("MoveFailed").concat().contains("n2 stays"));
}

#[test]
fn a_volume_grows_once_both_nodes_have_room() {
    let mut site = Site::running();
    site.node("n2").free_bytes = Some(1 << 29);
    site.world
        .patch(&claim_key("c"), json!({"spec": {"resources": {"requests": {"storage": "2G"}}}}));
    site.run(5);
    site.assert_says("n2 lacks the disk space");
    assert_eq!(volume::capacity(&site.volume("c").to_value()), 1 << 30);
    site.node("n2").free_bytes = Some(1 << 30);
    site.run(5);
    assert_eq!(site.record("c").placement.size_bytes, 1908 << 20);
    assert_eq!(site.world.value(&claim_key("c"))["status"]["capacity"]["storage"], "2G");
}

#[test]
fn a_converted_claim_keeps_its_spec_and_is_restored_into_new_images() {
    let (mut site, convert) = (Site::new(), Operation::Convert { node: None });
    site.start(Kind::StatefulSet, &[("c", "local")], json!({}));
    assert!(site.operate("c", &convert).unwrap_err().contains("pod w-0 uses"));
    site.scale(0);
    let before = site.world.value(&claim_key("c"));
    let copy = site.operate("c", &convert).unwrap();
    step(&mut site, &Step::Switch(copy));
    assert_eq!(site.show("c"), "in sync: n1 n2");
    assert_eq!(site.world.value(&claim_key("c"))["spec"], before["spec"]);
    let (node, purpose) = (Some("n3".into()), Purpose::Restore);
    let copy = step(&mut site, &Step::Reserve { node, purpose });
    step(&mut site, &Step::Switch(copy.clone()));
    let images = |site: &mut Site| NODES.map(|node| site.node(node).images.len());
    assert_eq!(images(&mut site), [2, 1, 1]);
    // The previous images are deleted from a node that returns later, too.
    site.off.insert("n2");
    site.run(5);
    step(&mut site, &Step::Discard(copy));
    assert_eq!(images(&mut site), [1, 1, 1]);
    site.power_on("n2");
    site.run(5);
    assert_eq!(images(&mut site), [1, 0, 1]);
    assert_eq!(site.world.state.list(Kind::PersistentVolume, None).count(), 2);
    assert_eq!(site.show("c"), "in sync: n3 n1");
}
