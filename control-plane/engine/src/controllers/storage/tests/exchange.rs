//! Tests of the restore of claims that are in use.

use super::*;
use crate::controllers::storage::copies::exchange::{Exchange, Refused, stage};
use crate::controllers::world::deployment;
use crate::policy::backup::release_points::CopyContents;

const CLAIMS: [&str; 2] = ["c", "other"];

/// A running Deployment with two claims, and an exchange of both for staged copies.
fn staged() -> (World, Exchange) {
    let mut world = world();
    let mut wanted = deployment("web", 1, "a");
    let source = |name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
    wanted["spec"]["template"]["spec"]["volumes"] = CLAIMS.map(source).into();
    for name in CLAIMS {
        world.put(claim(name, &json!({})));
    }
    world.create(Kind::Deployment, wanted).unwrap();
    world.settle();
    world.run_agent();
    world.settle();
    let mut exchange = Exchange { namespace: "d".into(), ..Exchange::default() };
    for name in CLAIMS {
        let key = Key::new(Kind::PersistentVolumeClaim, "d", name);
        let mut stamper = world.stamper();
        let write = stage(&world.state, &key, None, &mut stamper).unwrap();
        let copy = write.key().clone();
        world.apply(vec![write]);
        exchange.copies.insert(name.into(), CopyContents::of(&world.value(&copy)));
    }
    (world, exchange)
}

fn decide(world: &mut World, exchange: &Exchange) -> Result<Option<Write>, Refused> {
    let mut stamper = world.stamper();
    exchange.decide(&world.state, &mut stamper)
}

#[test]
fn one_write_gives_all_claims_their_data_and_only_the_present_template_starts() {
    let (mut world, exchange) = staged();
    let former = world.active()[0].clone();
    world.set_image(&Key::new(Kind::Deployment, "d", "web"), "b");
    let write = decide(&mut world, &exchange).unwrap().unwrap();
    world.apply(vec![write]);
    for (name, held) in &exchange.copies {
        let claim = world.value(&Key::new(Kind::PersistentVolumeClaim, "d", name));
        let bound = bound_volume(&world.state, &claim).unwrap().to_value();
        assert_eq!(CopyContents::of(&bound).data, held.data);
    }
    assert!(decide(&mut world, &exchange).unwrap().is_none(), "a repetition");
    world.settle();
    let active = world.active();
    assert!(!active.is_empty());
    for pod in active {
        assert_ne!(pod.key(), former.key());
        assert_eq!(pod.to_value()["spec"]["containers"][0]["image"], "b");
    }
}

#[test]
fn no_claim_changes_if_one_copy_is_gone() {
    let (mut world, exchange) = staged();
    let copy = &exchange.copies["other"].volume;
    delete(&mut world, &Key::cluster(Kind::PersistentVolume, copy));
    assert!(matches!(decide(&mut world, &exchange), Err(Refused::Claim(_))));
}
