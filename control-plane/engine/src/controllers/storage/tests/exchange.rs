//! Tests of the restore of claims that are in use.

use skiff_records::lease::{Hold, LEASE_DURATION, LeaseId};

use super::*;
use crate::controllers::storage::copies::exchange::{Exchange, Pods, Refused};
use crate::controllers::storage::copies::staging::{self, Goal, stage};
use crate::controllers::storage::writers;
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
    let mut exchange = Exchange { namespace: "d".into(), pods: Pods::Users, ..Exchange::default() };
    for name in CLAIMS {
        let key = Key::new(Kind::PersistentVolumeClaim, "d", name);
        let mut stamper = world.stamper();
        let write = stage(&world.state, &key, None, Goal::Restore, &mut stamper).unwrap();
        let copy = write.key().clone();
        world.apply(vec![write]);
        exchange.copies.insert(name.into(), CopyContents::of(&world.value(&copy)));
    }
    (world, exchange)
}

fn decide(world: &mut World, exchange: &Exchange) -> Result<Option<Write>, Refused> {
    let mut stamper = world.stamper();
    exchange.decide(&world.state, &mut stamper).map(|(write, _)| write)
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
    assert!(exchange.is_done(&world.state), "a repetition");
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

#[test]
fn a_staged_copy_goes_with_the_next_one_unless_the_cluster_was_restored() {
    for is_restored in [false, true] {
        let (mut world, exchange) = staged();
        if is_restored {
            for copy in staging::restored(&world.state.clone()) {
                world.apply(vec![Write::replace(world.state.get(copy.key()).unwrap(), copy)]);
            }
        }
        let mut stamper = world.stamper();
        let next = stage(&world.state, &key(), None, Goal::Restore, &mut stamper).unwrap();
        world.apply(vec![next]);
        let stays = |claim: &str| {
            let copy = Key::cluster(Kind::PersistentVolume, &exchange.copies[claim].volume);
            world.state.get(&copy).is_some_and(|copy| copy.meta().deletion.is_none())
        };
        assert_eq!(CLAIMS.map(stays), [is_restored, true]);
    }
}

#[test]
fn held_pods_start_again_when_the_lease_expires_and_the_exchange_is_then_refused() {
    let (mut world, mut exchange) = staged();
    let id = LeaseId { namespace: "d".into(), name: "lease".into(), holder: "me".into() };
    world.put(json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": id.name, "namespace": "d"},
        "spec": {"holderIdentity": id.holder, "renewTime": world.now.rfc3339_micro()}}));
    let hold = Hold { claims: ["c".to_owned()].into(), ..Hold::default() };
    let mut stamper = world.stamper();
    let (write, stopping) = writers::stop(&world.state, &id, &hold, &mut stamper).unwrap();
    assert_eq!(stopping.pods.len(), 1);
    world.apply(vec![write]);
    exchange.hold = Some((id, hold));
    assert!(decide(&mut world, &exchange).is_err(), "the pod still stops");
    let may_start = |world: &mut World| {
        world.reap();
        world.settle();
        crate::schedule::explain(&world.state, &world.active()[0]).is_ok()
    };
    assert!(!may_start(&mut world));
    assert!(decide(&mut world, &exchange).is_ok());
    world.now = world.now.after(LEASE_DURATION);
    assert!(may_start(&mut world));
    assert!(matches!(decide(&mut world, &exchange), Err(Refused::HoldEnded)));
}
