//! Tests of the trash and of the inventory.

use std::time::Duration;

use skiff_api::finding::DiskSpace;
use skiff_api::json::{annotation, name};
use skiff_api::volume::inventory::{Label, Operation, RETENTION, Report, Role};
use skiff_objects::Parse as _;

use super::super::{inventory, trash};
use super::*;

const DAY: Duration = Duration::from_secs(86_400);

fn having(world: &World, role: Role) -> Vec<Value> {
    world
        .state
        .list(Kind::PersistentVolume, None)
        .map(Object::to_value)
        .filter(|volume| Role::of(volume) == role)
        .collect()
}

/// Deletes the claim and its pod. Returns the volume that it had.
fn discard(world: &mut World, pod: &Object) -> Value {
    let volume = bound(world).to_value();
    world.apply(vec![Write::remove(pod)]);
    delete(world, &key());
    world.settle();
    volume
}

fn operate(world: &mut World, operation: &Operation) -> Result<(), String> {
    let mut stamper = world.stamper();
    world.apply(vec![trash::decide(&world.state, operation, &mut stamper)?]);
    world.settle();
    Ok(())
}

fn restore(world: &mut World, volume: &Value) -> Result<(), String> {
    let (volume, namespace, claim) = (name(volume).into(), "d".into(), "c".into());
    operate(world, &Operation::Restore { volume, namespace, claim, restart_pods: true })
}

/// What a node reports if it holds exactly the cluster's volumes.
fn report_of(world: &World, node: &str) -> Report {
    Report {
        directories: inventory::labels(&world.state).remove(node).unwrap_or_default(),
        ..Report::default()
    }
}

fn receive(world: &mut World, node: &str, report: &Report) {
    let mut stamper = world.stamper();
    world.apply(inventory::reconcile(&world.state, &world.state, node, report, &mut stamper));
    world.settle();
}

#[test]
fn data_is_kept_for_its_retention() {
    let cases = [
        ("default", None, None, 7),
        ("class", Some("30d"), None, 30),
        ("claim first", Some("30d"), Some("48h"), 2),
        ("off", None, Some("0"), 0),
    ];
    for (case, of_class, of_claim, days) in cases {
        let (mut world, pod) = in_use();
        for (key, value) in
            [(Key::cluster(Kind::StorageClass, "local"), of_class), (key(), of_claim)]
        {
            if let Some(value) = value {
                world.change(&key, |object| {
                    object["metadata"]["annotations"][RETENTION] = value.into()
                });
            }
        }
        let own = bound(&world);
        discard(&mut world, &pod);
        for _ in 0..days {
            assert!(
                removals(&mut world).is_empty() && world.state.get(own.key()).is_none(),
                "{case}"
            );
            world.now = world.now.after(DAY);
        }
        assert_eq!(removals(&mut world), ["n1"], "{case}");
    }
}

#[test]
fn an_invalid_retention_is_refused() {
    for value in ["", "7", "-1h", "week", "99999999d"] {
        let mut claim = claim("c", &json!({}));
        claim["metadata"]["annotations"] = json!({RETENTION: value});
        let (kind, mut errors) = (Kind::PersistentVolumeClaim, Errors::default());
        crate::kinds::settings::validate(kind, &At::root(&claim), &mut errors);
        assert!(errors.into_result(kind, "c").unwrap_err().message.contains(RETENTION), "{value}");
    }
}

#[test]
fn deleting_the_volume_itself_does_not_bypass_the_trash() {
    for is_claim_removed in [false, true] {
        let (mut world, pod) = in_use();
        let own = bound(&world);
        world.change(own.key(), |object| protect(object, "example.com/other"));
        delete(&mut world, own.key());
        if is_claim_removed {
            world.apply(vec![Write::remove(world.state.get(&key()).unwrap())]);
            assert!(
                tasks::removal(
                    &world.state,
                    skiff_objects::PersistentVolume::of(&world.value(own.key()))
                )
                .is_none()
            );
        } else {
            discard(&mut world, &pod);
        }
        assert!(removals(&mut world).is_empty());
        assert_eq!(having(&world, Role::Deleted).len(), 1);
    }
}

#[test]
fn a_restore_brings_the_data_back_and_loses_none() {
    for case in ["gone", "pending", "bound"] {
        let (mut world, pod) = in_use();
        let old = discard(&mut world, &pod);
        let entry = having(&world, Role::Deleted).remove(0);
        if case != "gone" {
            world.put(claim("c", &json!({})));
        }
        if case == "bound" {
            let pod = start_pod(&mut world);
            assert!(restore(&mut world, &entry).unwrap_err().contains("no controller"));
            world.apply(vec![Write::remove(&pod)]);
        }
        restore(&mut world, &entry).unwrap();
        let live = bound(&world).to_value();
        assert_eq!(managed_location(&live), managed_location(&old), "{case}");
        assert!(restore(&mut world, &entry).is_err(), "{case}");
        let refused = operate(&mut world, &Operation::Purge(name(&live).into()));
        assert!(refused.unwrap_err().contains("live data"), "{case}");
        assert_eq!(having(&world, Role::Replaced).len(), usize::from(case == "bound"));
        world.now = world.now.after(DAY * 8);
        assert!(removals(&mut world).is_empty(), "{case}");
    }
}

#[test]
fn a_short_disk_purges_the_oldest_trash_first() {
    let (mut world, pod) = in_use();
    let oldest = discard(&mut world, &pod);
    let mut full = report_of(&world, "n1");
    full.disk = Some(DiskSpace { total_bytes: 100, free_bytes: 0 });
    receive(&mut world, "n1", &full);
    assert!(removals(&mut world).is_empty(), "too recent");
    world.now = world.now.after(DAY);
    world.put(claim("c", &json!({})));
    let pod = start_pod(&mut world);
    discard(&mut world, &pod);
    let cases = [
        ("room", "n1", 50, 9, 0),
        ("a large disk", "n1", 900, 50, 0),
        ("another node", "n2", 50, 1, 0),
        ("short", "n1", 50, 1, 1),
        ("still purging", "n1", 50, 1, 1),
    ];
    for (case, node, total, free, expected) in cases {
        let disk = Some(DiskSpace { total_bytes: total << 30, free_bytes: free << 30 });
        let report = Report { disk, ..report_of(&world, node) };
        receive(&mut world, node, &report);
        assert_eq!(removals(&mut world).len(), expected, "{case}");
    }
    let purged = having(&world, Role::Deleted).iter().find_map(|volume| {
        tasks::removal(&world.state, skiff_objects::PersistentVolume::of(volume))
    });
    assert_eq!(purged, tasks::DataLocation::of(&oldest));
    assert!(world.event_messages("TrashPurged")[0].contains("1024 MiB"));
}

#[test]
fn the_trash_of_a_restored_state_does_not_expire() {
    let (mut world, pod) = in_use();
    discard(&mut world, &pod);
    let held: Vec<_> =
        trash::restored(&world.state).map(|object| trash::expiry(&object.parse())).collect();
    assert_eq!(held, [None]);
}

#[test]
fn after_a_cluster_restore_the_newer_backup_is_found() {
    let (mut world, _) = in_use();
    let (place, taken) =
        (format!("pv/{}", reserve(&mut world, Purpose::Backup).unwrap()), world.now.rfc3339());
    step(&mut world, &Step::Record { place, taken }).unwrap();
    let (_, mut label) = report_of(&world, "n2").directories.pop_first().unwrap();
    let newer =
        Report { directories: [("newer".into(), label.clone())].into(), ..Report::default() };
    world.now = world.now.after(DAY);
    label.taken = world.now.rfc3339();
    let mut elsewhere = report_of(&world, "n1");
    elsewhere.directories.insert("elsewhere".into(), label);
    receive(&mut world, "n1", &elsewhere);
    receive(&mut world, "n2", &newer);
    let last = annotation(&bound(&world).to_value(), volume::LAST_BACKUP).replace("pv/", "");
    assert_eq!(
        volume::directory(&world.value(&Key::cluster(Kind::PersistentVolume, &last))),
        Some("newer")
    );
    world.now = world.now.after(DAY * 999);
    let disk = Some(DiskSpace { total_bytes: 100, free_bytes: 0 });
    receive(&mut world, "n2", &Report { disk, ..newer });
    assert!(removals(&mut world).is_empty());
    operate(&mut world, &Operation::Purge(last)).unwrap();
    assert_eq!(removals(&mut world), ["n2"]);
}

#[test]
fn reports_are_limited_and_checked() {
    let mut world = world();
    let label = Label { claim: "a/\u{1b}".into(), capacity: "-".into(), ..Label::default() };
    let names = (0..300).map(|n| n.to_string()).chain(["../pki".into()]);
    let report = Report {
        directories: names.map(|name| (name, label.clone())).collect(),
        ..Report::default()
    };
    receive(&mut world, "n1", &report);
    receive(&mut world, "n1", &report);
    let found = having(&world, Role::Unknown);
    assert_eq!(found.len(), inventory::UNKNOWN_MAX);
    assert!(found.iter().all(|stored| volume::directory(stored).is_some()
        && annotation(stored, volume::COPY_OF) == "-/-"));
    receive(&mut world, "n1", &Report::default());
    assert!(having(&world, Role::Unknown).is_empty());
}

#[test]
fn a_move_to_the_node_of_the_scheduled_backups_is_refused() {
    let (mut world, pod) = in_use();
    world.apply(vec![Write::remove(&pod)]);
    world.change(bound(&world).key(), |object| {
        object["metadata"]["annotations"][volume::BACKUP_TO] = "node/n2".into()
    });
    assert!(reserve(&mut world, Purpose::Move).unwrap_err().contains("--unschedule"));
}

#[test]
fn a_backup_with_a_warning_does_not_replace_a_good_one() {
    let (mut world, _) = in_use();
    for (warning, replaced) in [("", 0), ("torn", 0), ("torn", 1), ("", 3)] {
        let copy = reserve(&mut world, Purpose::Backup).unwrap();
        world.change(&Key::cluster(Kind::PersistentVolume, &copy), |object| {
            object["metadata"]["annotations"][volume::BACKUP_WARNING] = warning.into()
        });
        let (place, taken) = (format!("pv/{copy}"), world.now.rfc3339());
        step(&mut world, &Step::Record { place, taken }).unwrap();
        assert_eq!(removals(&mut world).len(), replaced);
    }
}

#[test]
fn a_clock_that_jumps_ahead_purges_nothing_for_a_day() {
    let (mut world, pod) = in_use();
    discard(&mut world, &pod);
    world.now = world.now.after(DAY * 300);
    assert!(removals(&mut world).is_empty());
    world.now = world.now.after(DAY);
    assert_eq!(removals(&mut world), ["n1"]);
}

#[test]
fn an_empty_backup_of_a_recreated_claim_does_not_outrank_the_trash() {
    use crate::policy::backup::catalog::{Backup, Data};
    use crate::policy::backup::{NAMESPACE, Run, Stored, points, schedule_key};
    let (mut world, pod) = in_use();
    world.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}));
    let metadata = json!({"namespace": NAMESPACE, "name": schedule_key("s").name});
    world.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"to": "s3://b"}}));
    let advice_after_backup = |world: &mut World, bytes| {
        world.wait(60);
        let mut backup = Backup { time: world.now.rfc3339(), ..Backup::default() };
        backup.add(&backup.labels_of_claim("d/c", false), Data { bytes, ..Data::default() });
        let mut stored = Stored::get(&world.state, "s").unwrap();
        stored.status.last_run = Some(Run { backup: Some(backup), ..Run::default() });
        let mut stamper = world.stamper();
        world.apply(stored.save(&world.state, &mut stamper).into_iter().collect::<Vec<_>>());
        points::advice(&world.state, &key())
    };
    assert!(advice_after_backup(&mut world, 0).contains("the backup of"));
    discard(&mut world, &pod);
    world.put(claim("c", &json!({})));
    start_pod(&mut world);
    assert!(advice_after_backup(&mut world, 0).contains("that was deleted"));
    assert!(advice_after_backup(&mut world, 1).contains("the backup of"));
}
