//! Tests of what a claim does after a restore of the cluster, and of the restore that it advises.

use skiff_api::volume::health::{Hold, Inventory};
use skiff_api::volume::inventory::{Label, Role};

use super::super::{holds, inventory};
use super::*;
use crate::policy::backup::points::{self, Standing};

fn label(role: Role) -> Label {
    Label { role, claim: "d/c".into(), ..Label::default() }
}

/// A restored cluster, and the answer of `n1`, on which the claim's directory has this role.
fn restored(role: Role) -> (World, Inventory) {
    let (mut world, _) = in_use();
    let volume = bound(&world);
    let held = holds::restored(&world.state).next().unwrap();
    world.apply(vec![Write::replace(&volume, held)]);
    assert!(inventory::labels(&world.state).is_empty());
    let mut answer = Inventory::default();
    let directory = volume::directory(&volume.to_value()).unwrap().to_owned();
    answer.report.directories.insert(directory, label(role));
    (world, answer)
}

fn receive(world: &mut World, node: &str, answer: &Inventory) {
    let mut stamper = world.stamper();
    world.apply(inventory::reconcile(
        &world.state,
        &world.state,
        node,
        &answer.report,
        &mut stamper,
    ));
    world.apply(holds::reconcile(&world.state, node, answer));
    world.settle();
}

#[test]
fn a_claim_waits_only_if_it_had_other_data() {
    let cases = [
        ("unchanged", Role::Live, false, false),
        ("without a label", Role::Unknown, false, false),
        ("deleted", Role::Deleted, false, false),
        ("deleted and created again", Role::Deleted, true, true),
        ("converted or restored", Role::Copy, true, true),
        ("restored to a node that is down", Role::Copy, false, true),
        ("restored from the trash", Role::Replaced, false, true),
    ];
    for (case, role, has_rival, waits) in cases {
        let (mut world, mut answer) = restored(role);
        if has_rival {
            answer.report.directories.insert("newer".into(), label(Role::Live));
        }
        receive(&mut world, "n1", &answer);
        assert_eq!(
            Hold::of(&bound(&world).to_value()),
            waits.then_some(Hold::Superseded),
            "{case}"
        );
        assert_eq!(
            points::advice(&world.state, &key()).contains("pv/unknown-"),
            has_rival,
            "{case}"
        );
        // A pod that waits does not block the restore, which ends the hold.
        let reserved = reserve(&mut world, Purpose::Restore);
        assert_eq!(reserved.is_ok(), waits, "{case}");
        if let Ok(copy) = reserved {
            step(&mut world, &Step::Switch(copy)).unwrap();
        }
        assert_eq!(Hold::of(&bound(&world).to_value()), None, "{case}");
    }
}

#[test]
fn a_pod_that_waits_for_a_missing_directory_does_not_block_the_restore() {
    let cases = [
        ("the directory exists", false, "waiting", false),
        ("the pod still runs", true, "running", false),
        ("the pod waits", true, "waiting", true),
    ];
    for (case, is_missing, container, is_allowed) in cases {
        let (mut world, pod) = in_use();
        let mut volume = crate::Draft::of(&bound(&world));
        let directory = volume::directory(&volume.value).unwrap().to_owned();
        let missing = is_missing.then_some(directory.as_str());
        volume.annotate(volume::inventory::MISSING, missing);
        let mut reported = crate::Draft::of(world.state.get(pod.key()).unwrap());
        reported.value["status"]["containerStatuses"] = json!([{"state": {container: {}}}]);
        world.apply(volume.write().into_iter().chain(reported.write()).collect());

        assert!(reserve(&mut world, Purpose::Move).is_err(), "{case}");
        let reserved = reserve(&mut world, Purpose::Restore);
        assert_eq!(reserved.is_ok(), is_allowed, "{case}: {reserved:?}");
        if let Ok(copy) = reserved {
            step(&mut world, &Step::Switch(copy)).unwrap();
        }
        assert_eq!(world.state.get(pod.key()).is_none(), is_allowed, "{case}");
    }
}

#[test]
fn of_two_unknown_images_only_the_newer_is_eligible() {
    for (versions, expected) in [([4, 7], "n2"), ([7, 4], "n1"), ([0, 7], "n2")] {
        let (mut world, first) = restored(Role::Copy);
        let answers = [("n1", first), ("n2", Inventory::default())];
        for ((node, mut answer), version) in answers.into_iter().zip(versions) {
            answer.report.images.insert("image".into(), label(Role::Live));
            answer.versions.insert("image".into(), version);
            receive(&mut world, node, &answer);
        }
        let mut found = points::in_namespace(&world.state, "d");
        found.retain(|point| point.standing == Standing::Eligible);
        assert_eq!(found.into_iter().flat_map(|point| point.node).collect::<Vec<_>>(), [expected]);
    }
}
