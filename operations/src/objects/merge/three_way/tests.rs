//! Tests of the three-way merge: tables of last-applied, new and live values with the result on the server, and two
//! property tests.

use proptest::prelude::*;
use skiff_api::Kind;
use skiff_engine::object::patch::{Dialect, apply};

use super::*;

/// Returns the pod spec that the server stores after the three-way patch is applied to `current`.
fn applied(original: &Value, modified: &Value, current: &Value) -> Value {
    let pod = |spec: &Value| json!({"spec": spec});
    let (original, modified, current) = (pod(original), pod(modified), pod(current));
    let patch = patch(Kind::Pod.schema(), Some(&original), &modified, &current);
    let mut after = apply(Dialect::Strategic, Kind::Pod.schema(), current, patch).unwrap();
    after["spec"].take()
}

#[test]
#[expect(clippy::too_many_lines, reason = "one table")]
fn apply_changes_only_current_and_last_applied_fields() {
    let ports = |items: Value| json!({"containers": [{"name": "a", "ports": items}]});
    let cases = [
        (
            "a value changes",
            json!({"hostname": "a"}),
            json!({"hostname": "b"}),
            json!({"hostname": "a"}),
            json!({"hostname": "b"}),
        ),
        (
            "what others changed is set back",
            json!({"hostname": "a"}),
            json!({"hostname": "a"}),
            json!({"hostname": "c"}),
            json!({"hostname": "a"}),
        ),
        (
            "what is no longer said goes, what was never said stays",
            json!({"hostname": "a", "subdomain": "b"}),
            json!({"hostname": "a"}),
            json!({"hostname": "a", "subdomain": "b", "nodeName": "c"}),
            json!({"hostname": "a", "nodeName": "c"}),
        ),
        ("null removes", json!({}), json!({"hostname": null}), json!({"hostname": "a"}), json!({})),
        (
            "maps are merged within",
            json!({"nodeSelector": {"a": "1", "b": "1"}}),
            json!({"nodeSelector": {"a": "2"}}),
            json!({"nodeSelector": {"a": "1", "b": "1", "c": "1"}}),
            json!({"nodeSelector": {"a": "2", "c": "1"}}),
        ),
        (
            "lists without a key are replaced",
            json!({"tolerations": [{"key": "a"}]}),
            json!({"tolerations": [{"key": "a"}, {"key": "b"}]}),
            json!({"tolerations": [{"key": "c"}]}),
            json!({"tolerations": [{"key": "a"}, {"key": "b"}]}),
        ),
        (
            "an item changes and keeps its defaults",
            json!({"containers": [{"name": "a", "image": "x"}]}),
            json!({"containers": [{"name": "a", "image": "y"}]}),
            json!({"containers": [{"name": "a", "image": "x", "imagePullPolicy": "Always"}]}),
            json!({"containers": [{"name": "a", "image": "y", "imagePullPolicy": "Always"}]}),
        ),
        (
            "a container that others added stays in its place, one that was said and is not goes",
            json!({"containers": [{"name": "a"}, {"name": "old"}]}),
            json!({"containers": [{"name": "a"}]}),
            json!({"containers": [{"name": "injected"}, {"name": "a"}, {"name": "old"}]}),
            json!({"containers": [{"name": "injected"}, {"name": "a"}]}),
        ),
        (
            "items stand as the manifest orders them",
            json!({"containers": [{"name": "a"}, {"name": "b"}]}),
            json!({"containers": [{"name": "b"}, {"name": "a"}]}),
            json!({"containers": [{"name": "a"}, {"name": "b"}]}),
            json!({"containers": [{"name": "b"}, {"name": "a"}]}),
        ),
        (
            "a volume of another source loses the old one, whatever the server filled in",
            json!({"volumes": [{"name": "v", "hostPath": {"path": "/x"}}]}),
            json!({"volumes": [{"name": "v", "emptyDir": {}}]}),
            json!({"volumes": [{"name": "v", "hostPath": {"path": "/x", "type": ""}}]}),
            json!({"volumes": [{"name": "v", "emptyDir": {}}]}),
        ),
        (
            "ports with one number and two protocols are replaced as a whole",
            json!({}),
            ports(
                json!([{"containerPort": 53, "protocol": "UDP"}, {"containerPort": 53, "protocol": "TCP"}]),
            ),
            ports(json!([{"containerPort": 53, "protocol": "TCP"}])),
            ports(
                json!([{"containerPort": 53, "protocol": "UDP"}, {"containerPort": 53, "protocol": "TCP"}]),
            ),
        ),
    ];
    for (name, original, modified, current, expected) in cases {
        assert_eq!(applied(&original, &modified, &current), expected, "{name}");
    }
}

#[test]
fn a_deployment_can_change_to_recreate() {
    let deployment = |strategy: Value| json!({"spec": {"strategy": strategy}});
    let filled_in = deployment(json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}}));
    let wanted = deployment(json!({"type": "Recreate"}));
    let patch = patch(Kind::Deployment.schema(), Some(&json!({"spec": {}})), &wanted, &filled_in);
    let after = apply(Dialect::Strategic, Kind::Deployment.schema(), filled_in, patch);
    assert_eq!(after, Ok(wanted));
}

#[test]
fn finalizers_of_others_stay() {
    let with = |names: &[&str]| json!({"metadata": {"finalizers": names}});
    let current = with(&["mine/a", "theirs/b", "mine/old"]);
    let patch = patch(
        Kind::ConfigMap.schema(),
        Some(&with(&["mine/a", "mine/old"])),
        &with(&["mine/a", "mine/new"]),
        &current,
    );
    let after = apply(Dialect::Strategic, Kind::ConfigMap.schema(), current, patch).unwrap();
    let mut names: Vec<Value> = after["metadata"]["finalizers"].as_array().unwrap().clone();
    names.sort_by_key(Value::to_string);
    assert_eq!(names, ["mine/a", "mine/new", "theirs/b"]);
}

#[test]
fn an_object_made_by_other_means_is_taken_over() {
    let modified = json!({"data": {"a": "1"}});
    let current = json!({"data": {"a": "0", "b": "2"}});
    let patch = patch(Kind::ConfigMap.schema(), None, &modified, &current);
    assert_eq!(patch, json!({"data": {"a": "1"}}));
}

/// Generates pod specs from a small set of names, so that two specs often share entries.
fn specs() -> impl Strategy<Value = Value> {
    let text = || prop::sample::select(vec!["x", "y"]);
    let map = || prop::collection::btree_map("[ab]", text(), 0..3);
    let env = prop::collection::btree_map("[AB]", text(), 0..3).prop_map(|all| {
        all.into_iter()
            .map(|(name, value)| json!({"name": name, "value": value}))
            .collect::<Value>()
    });
    let container = (env, prop::collection::vec(text(), 0..3));
    let containers = prop::collection::btree_map("[ab]", container, 0..3).prop_map(|all| {
        all.into_iter()
            .map(|(name, (env, args))| json!({"name": name, "env": env, "args": args}))
            .collect::<Value>()
    });
    let source = prop::sample::select(vec!["emptyDir", "secret", "hostPath"]);
    let volumes = prop::collection::btree_map("[ab]", (source, map()), 0..3).prop_map(|all| {
        all.into_iter()
            .map(|(name, (source, map))| json!({"name": name, source: map}))
            .collect::<Value>()
    });
    let selector = map().prop_map(|map| json!(map));
    let field = |name: &'static str, value: BoxedStrategy<Value>| {
        prop::option::of(value).prop_map(move |value| value.map(|value| (name.to_owned(), value)))
    };
    let fields = (
        field("containers", containers.boxed()),
        field("volumes", volumes.boxed()),
        field("nodeSelector", selector.boxed()),
    );
    fields.prop_map(|(a, b, c)| Value::Object([a, b, c].into_iter().flatten().collect()))
}

proptest! {
    #[test]
    fn a_second_apply_changes_nothing(original in specs(), said in specs(), is in specs()) {
        let after = applied(&original, &said, &is);
        let again = patch(
            Kind::Pod.schema(),
            Some(&json!({"spec": said})),
            &json!({"spec": said}),
            &json!({"spec": after}),
        );
        prop_assert_eq!(again, json!({}), "{}", after);
    }

    #[test]
    fn a_new_object_equals_its_manifest(said in specs()) {
        prop_assert_eq!(applied(&json!({}), &said, &json!({})), said);
    }
}
