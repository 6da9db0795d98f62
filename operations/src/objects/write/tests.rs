//! Tests patches by their effect on the stored object.

use skiff_engine::object::patch::{Dialect, apply};

use super::*;

fn deployment(strategy: &Value, variables: &Value) -> Value {
    let container = json!({"name": "web", "image": "a", "env": variables});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {"strategy": strategy, "template": {"spec": {"containers": [container]}}}})
}

fn written(form: Form, wanted: Value, live: &Value) -> Value {
    let desired = Desired::new(Key::new(Kind::Deployment, "d", "web"), wanted, form);
    let patch = desired.patch(live).unwrap();
    let dialect = Dialect::Strategic;
    apply(dialect, Kind::Deployment.schema(), live.clone(), patch).unwrap()
}

fn variables(object: &mut Value) -> &mut Value {
    &mut object["spec"]["template"]["spec"]["containers"][0]["env"]
}

#[test]
fn a_generated_variable_replaces_one_that_was_set_by_hand() {
    let secret = |name| json!({"name": "A", "valueFrom": {"secretKeyRef": {"name": name}}});
    let added = json!({"name": "B", "value": "added"});
    let recreate = json!({"type": "Recreate"});
    let mut live = merge::to_create(&deployment(&recreate, &json!([secret("old")])));
    *variables(&mut live) = json!([{"name": "A", "value": "by hand"}, added]);
    live["spec"]["strategy"] = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}});
    let wanted = deployment(&recreate, &json!([secret("new")]));
    let mut after = written(Form::Generated, wanted, &live);
    assert_eq!(*variables(&mut after), json!([secret("new"), added]));
    assert_eq!(after["spec"]["strategy"], recreate);
}

#[test]
fn a_copy_removes_what_was_added_but_keeps_the_scale() {
    let earlier = deployment(&json!({"type": "Recreate"}), &json!([{"name": "A"}]));
    let earlier = merge::to_create(&earlier);
    let mut live = earlier.clone();
    *variables(&mut live) = json!([{"name": "A", "value": "1"}, {"name": "B"}]);
    live["spec"]["replicas"] = json!(5);
    live["metadata"]["annotations"][FIRST_ANSWER] = json!("{}");
    let after = written(Form::Copy, copy(Kind::Deployment, &earlier), &live);
    assert_eq!(copy(Kind::Deployment, &after), earlier);
    assert_eq!(after["spec"]["replicas"], 5);
    assert_eq!(annotation(&after, FIRST_ANSWER), "");
}
