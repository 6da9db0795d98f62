use serde_json::json;

use super::*;
use crate::controllers::world::{World, with};

/// The spec of a workload whose pods are fenced, with the default lease or one of this length.
fn fenced(length: Option<&str>) -> serde_json::Value {
    let mut annotations = json!({"skiff.io/fenced": "true"});
    if let Some(length) = length {
        annotations["skiff.io/fencing-lease"] = length.into();
    }
    json!({"template": {"metadata": {"annotations": annotations}}})
}

/// Runs a scenario with one letter per second: `b` heartbeat, `a` the node announces a five-second shutdown, `r` it
/// withdraws that notice, `l` new leader, `s` the pod is marked as stranded.
///
/// Returns one character per second: `g` if a lease was granted, `X` if the pod was removed, otherwise `.`.
fn play(story: &str, length: Option<&str>) -> String {
    let (mut world, _) = with(Kind::StatefulSet, fenced(length));
    world.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n2"},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
    world.run_agent();
    let (mut grantor, mut sent) = (LeaseGrantor::default(), BTreeMap::new());
    let seconds = (0..).map(Duration::from_secs).zip(story.chars());
    seconds
        .map(|(now, letter)| {
            match letter {
                'b' => drop(sent.insert("n1".to_owned(), now)),
                'l' => (grantor, sent) = Default::default(),
                'a' | 'r' => {
                    let word = json!({skiff_api::BACK_WITHIN: (letter == 'a').then_some("5s")});
                    world.patch(
                        &Key::cluster(Kind::Node, "n1"),
                        json!({"metadata": {"annotations": word}}),
                    );
                }
                's' => {
                    let pod = world.state.list(Kind::Pod, None).next().unwrap().key().clone();
                    let ready =
                        json!({"type": "Ready", "status": "False", "reason": skiff_api::STRANDED});
                    world.patch(&pod, json!({"status": {"conditions": [ready]}}));
                }
                _ => {}
            }
            let mut stamper = world.stamper();
            let FencingPass { grants, writes } =
                grantor.reconcile(&world.state, &sent, now, &mut stamper);
            let done = [(writes.len(), 'X'), (grants.len(), 'g')]
                .into_iter()
                .find(|(count, _)| *count > 0);
            world.apply(writes);
            done.map_or('.', |(_, letter)| letter)
        })
        .collect()
}

#[test]
fn a_pod_is_removed_only_after_every_lease_that_it_may_have() {
    let rows = [
        ("bb.......b", "gg......X."),
        ("b.....b...", "g.....g..."),
        ("bsbbbbbbb", "g......X."),
        ("b..l.......", "g.........X"),
        ("ba...........", "g...........X"),
        ("ba.......r.......", "g........g......X"),
    ];
    for (story, outcome) in rows {
        assert_eq!(play(story, None), outcome, "{story}");
    }
}

#[test]
fn every_leader_waits_for_a_longer_lease() {
    let rows = [
        ("b..............", "g.............X"),
        ("b..l..............", "g................X"),
        ("ba..................", "g..................X"),
    ];
    for (story, outcome) in rows {
        assert_eq!(play(story, Some("12s")), outcome, "{story}");
    }
}

#[test]
fn a_longer_lease_is_granted_only_if_all_servers_support_it() {
    let (mut world, _) = with(Kind::StatefulSet, fenced(Some("30s")));
    world.run_agent();
    let sent = BTreeMap::from([("n1".to_owned(), Duration::ZERO)]);
    let mut stamper = world.stamper();
    let pass = LeaseGrantor::default().reconcile(&world.state, &sent, Duration::ZERO, &mut stamper);
    let longest = pass.grants["n1"].leases().map(|(_, length)| length.as_secs()).max();
    assert_eq!(longest, Some(30));
}

#[test]
fn a_lease_outside_the_range_is_refused() {
    for length in ["5s", "121s", "long", ""] {
        let refused = World::new(1).admit(Kind::StatefulSet, fenced(Some(length)));
        assert!(refused.unwrap_err().contains("from 6s to 120s"), "{length}");
    }
}
