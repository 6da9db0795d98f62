//! Tests of the claims of anonymous volumes.

use super::*;
use crate::controllers::world::deployment;
use crate::policy::anonymous::{CARRIED_FROM, REPLACE, has_files};

/// A Deployment on `n1` with the anonymous claim `c`, and the claim `other` if `has_other`.
fn running(replace: &str, is_empty: bool, has_other: bool) -> World {
    let mut world = world();
    let mut anonymous = claim("c", &json!({}));
    anonymous["metadata"]["annotations"] = json!({REPLACE: replace});
    world.put(anonymous);
    world.put(claim("other", &json!({})));
    let mut wanted = deployment("web", 1, "a");
    let names = [("anonymous-c", "c"), ("other", "other")];
    let names = &names[..=usize::from(has_other)];
    let spec = &mut wanted["spec"]["template"]["spec"];
    let source = |(name, claim): &(&str, &str)| json!({"name": name, "persistentVolumeClaim": {"claimName": claim}});
    spec["volumes"] = names.iter().map(source).collect();
    let mount = |(name, _): &(&str, &str)| json!({"name": name, "mountPath": format!("/{name}")});
    spec["containers"][0]["volumeMounts"] = names.iter().map(mount).collect();
    world.create(Kind::Deployment, wanted).unwrap();
    world.settle();
    world.run_agent();
    let found = tasks::Measurement { is_empty, ..Default::default() };
    world.apply(tasks::measured(&bound(&world), found).into_iter().collect::<Vec<_>>());
    world.settle();
    world
}

#[test]
fn a_lost_service_moves_unless_it_has_files() {
    let rows = [
        ("empty", "if-empty", true, false, true),
        ("with files", "if-empty", false, false, false),
        ("from an earlier version", "always", false, false, true),
        ("beside a named volume", "if-empty", true, true, false),
    ];
    for (name, replace, is_empty, has_other, moves) in rows {
        let mut world = running(replace, is_empty, has_other);
        assert_eq!(has_files(&world.value(&key())), !is_empty, "{name}");
        let before = bound(&world).to_value();
        let lost = world.active()[0].key().clone();
        world.patch(&lost, json!({"status": {"reason": skiff_api::NODE_LOST}}));
        assert_eq!(world.state.get(&lost).is_none(), moves, "{name}");
        if moves {
            world.run(&world.active()[0].key().clone(), "n2", true);
            world.settle();
            let after = bound(&world).to_value();
            assert_eq!(volume::node(&after), Some("n2"), "{name}");
            let mut all = world.state.list(Kind::PersistentVolume, None);
            let trash = all.find(|volume| volume.key().name.starts_with("trash-"));
            let trash = trash.unwrap().to_value();
            assert_eq!(volume::directory(&trash), volume::directory(&before));
            assert_ne!(volume::directory(&after), volume::directory(&before));
        }
    }
}

#[test]
fn two_versions_overlap_only_on_an_empty_volume() {
    for (is_empty, pods) in [(true, 2), (false, 1)] {
        let mut world = running("if-empty", is_empty, false);
        world.set_image(&Key::new(Kind::Deployment, "d", "web"), "b");
        world.settle();
        assert_eq!(world.list(Kind::Pod).len(), pods);
    }
}

#[test]
fn a_claim_takes_over_only_the_directory_of_a_pod_in_its_namespace() {
    for (namespace, is_carried) in [("d", true), ("e", false)] {
        let mut world = world();
        let former = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "old", "namespace": namespace}});
        let uid = world.put(former).meta().uid.clone();
        let mut anonymous = claim("c", &json!({}));
        anonymous["metadata"]["annotations"] = json!({REPLACE: "if-empty", CARRIED_FROM: "old/x"});
        world.put(anonymous);
        start_pod(&mut world);
        let found = bound(&world).to_value();
        assert_eq!(volume::directory(&found) == Some(&format!("{uid}-x")), is_carried);
    }
}
