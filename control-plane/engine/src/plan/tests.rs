use serde_json::{Value, json};
use skiff_api::{Key, Kind};

use super::*;
use crate::Draft;
use crate::controllers::world::World;
use crate::object::patch;

/// Four ready pods of one Deployment, all on `n1`.
fn cluster() -> (World, Key) {
    let mut world = World::new(1);
    for name in ["n1", "n2"] {
        world.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
            "status": {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "20"}, "conditions": [{"type": "Ready", "status": "True"}]}}));
    }
    let key = world
        .admit(Kind::Deployment, json!({"replicas": 4}))
        .unwrap();
    world.run_agent();
    (world, key)
}

fn patched(world: &World, key: &Key, spec: Value) -> Fork {
    let (mut fork, mut draft) = (
        Fork::new(world.state.clone()),
        Draft::of(world.state.get(key).unwrap()),
    );
    draft.value = patch::apply(
        patch::Dialect::Merge,
        key.kind.schema(),
        draft.value,
        json!({"spec": spec}),
    )
    .unwrap();
    fork.apply(draft.write().into_iter().collect());
    fork
}

#[test]
fn a_plan_tells_availability_and_what_would_not_run() {
    let template = |more: Value| json!({"spec": {"containers": [{"name": "c", "image": "two", "envFrom": more}]}});
    let budget = |count| Some((Kind::PodDisruptionBudget, json!({"minAvailable": count})));
    let quota = Some((Kind::ResourceQuota, json!({"hard": {"pods": "5"}})));
    let cordon = json!({"unschedulable": true});
    #[rustfmt::skip]
    let rows = [
        ("a rolling update", None, json!({"template": template(json!([])), "minReadySeconds": 30}), false, "4 now, 3 at the lowest, 4 afterwards"),
        ("recreation", None, json!({"template": template(json!([])), "strategy": {"type": "Recreate"}}), false, "4 now, 0 at the lowest, 4 afterwards"),
        ("a missing Secret", None, json!({"template": template(json!([{"secretRef": {"name": "s"}}]))}), true, "pending: Secret s does not exist"),
        ("a quota", quota, json!({"replicas": 6}), true, "exceeded quota"),
        ("a drain within a budget", budget(3), cordon.clone(), false, "4 now, 3 at the lowest, 4 afterwards"),
        ("a drain against a budget", budget(4), cordon.clone(), true, "cannot be evicted"),
    ];
    for (case, other, spec, has_problems, words) in rows {
        let ((mut world, mut key), mut scenario) = (cluster(), Scenario::default());
        if let Some((kind, spec)) = other {
            world.admit(kind, spec).unwrap();
        }
        if spec == cordon {
            (key, scenario.drain) = (Key::cluster(Kind::Node, "n1"), vec!["n1".into()]);
        }
        let plan = forecast(
            &patched(&world, &key, spec),
            &scenario,
            &Viewer::admin(world.state.clone()),
            world.stamper(),
            &|| false,
        );
        let text = format!("{:#?}", plan.sections());
        assert!(
            plan.has_problems() == has_problems && text.contains(words),
            "{case}: {text}"
        );
    }
}

#[test]
fn a_plan_ends_at_its_limit_and_shows_a_stranger_nothing() {
    let (mut world, key) = cluster();
    let (fork, checks) = (
        patched(&world, &key, json!({"replicas": 100_000})),
        std::cell::Cell::new(0),
    );
    let stranger = Viewer {
        groups: [].into(),
        ..Viewer::admin(world.state.clone())
    };
    let plan = forecast(
        &fork,
        &Scenario::default(),
        &stranger,
        world.stamper(),
        &|| checks.replace(checks.get() + 1) > 2,
    );
    assert!(plan.has_problems() && plan.headline().contains("did not settle"));
    assert!(
        plan.changes.is_empty() && plan.sections().is_empty(),
        "{plan:?}"
    );
}
