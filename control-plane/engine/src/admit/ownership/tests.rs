//! Tests of server-side apply: conflicts between field managers, shared fields, field removal, and property tests.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use serde_json::json;
use skiff_api::{Kind, Status};

use super::*;

/// An object that several field managers write to.
struct Shared {
    of: Resource,
    seconds: i64,
    value: Option<Value>,
}

impl Shared {
    fn new(kind: Kind) -> Self {
        Self { of: kind.into(), seconds: 0, value: None }
    }

    fn scope<'a>(&mut self, of: &'a Resource) -> Scope<'a> {
        self.seconds += 1;
        Scope { of, part: None, at: Millis(self.seconds * 1000) }
    }

    fn apply(&mut self, manager: &str, config: &Value, force: bool) -> Result<(), Status> {
        let of = self.of.clone();
        let scope = self.scope(&of);
        let request = Apply { manager, force, scope };
        let mut new = apply(self.value.clone(), config, &request)?;
        self.record(Writer::Applier, &mut new);
        self.value = Some(new);
        Ok(())
    }

    fn record(&mut self, writer: Writer<'_>, new: &mut Value) {
        let of = self.of.clone();
        let scope = self.scope(&of);
        let owners = record(writer, &scope, self.value.as_ref(), new);
        if let Some(owners) = owners {
            new["metadata"][MANAGED] = serde_json::from_str(&owners).unwrap();
        }
    }

    fn write(&mut self, writer: Writer<'_>, mut new: Value) {
        self.record(writer, &mut new);
        self.value = Some(new);
    }

    /// Returns a map from each field manager to the fields that it owns, without timestamps.
    fn owners(&self) -> Value {
        let entries = self.value.as_ref().and_then(managed);
        let entries = entries.and_then(Value::as_array).into_iter().flatten();
        let name = |entry: &Value| entry["manager"].as_str().unwrap().to_owned();
        entries.map(|entry| (name(entry), entry["fieldsV1"].clone())).collect()
    }

    fn at(&self, pointer: &str) -> &Value {
        let found = self.value.as_ref().and_then(|value| value.pointer(pointer));
        found.unwrap_or(&Value::Null)
    }
}

fn config_map(data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": data})
}

fn deployment(spec: Value) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec})
}

fn containers(containers: Value) -> Value {
    deployment(json!({"template": {"spec": {"containers": containers}}}))
}

#[test]
fn a_manager_owns_what_it_applies() {
    let mut map = Shared::new(Kind::ConfigMap);
    let mut config = config_map(json!({"key": "some value"}));
    config["metadata"]["labels"] = json!({"test-label": "test"});
    map.apply("kubectl", &config, false).unwrap();
    assert_eq!(
        map.at("/metadata/managedFields"),
        &json!([{"manager": "kubectl", "operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1",
            "time": "1970-01-01T00:00:01Z",
            "fieldsV1": {"f:metadata": {"f:labels": {"f:test-label": {}}}, "f:data": {"f:key": {}}}}])
    );
    // Applying the same configuration at a later time changes nothing.
    let before = map.value.clone();
    map.apply("kubectl", &config, false).unwrap();
    assert_eq!(map.value, before);
    // A client that edits a field becomes the manager of that field.
    let mut edited = map.value.clone().unwrap();
    edited["data"]["key"] = "new value".into();
    map.write(Writer::Client("edit"), edited);
    let owners = json!({"edit": {"f:data": {"f:key": {}}},
        "kubectl": {"f:metadata": {"f:labels": {"f:test-label": {}}}}});
    assert_eq!(map.owners(), owners);
    let refused = map.apply("kubectl", &config, false).unwrap_err();
    let message = "Apply failed with 1 conflict: conflict with \"edit\" using v1: .data.key";
    assert_eq!((refused.code, &*refused.message), (409, message));
    let causes = refused.details.unwrap().causes;
    let cause = causes.first().unwrap();
    assert_eq!(cause.reason, "FieldManagerConflict");
    assert_eq!(cause.message, "conflict with \"edit\" using v1");
    assert_eq!(cause.field, ".data.key");
    map.apply("kubectl", &config, true).unwrap();
    assert_eq!(map.at("/data/key"), "some value");
    assert_eq!(map.owners().as_object().unwrap().len(), 1);
}

#[test]
fn all_conflicts_are_reported_by_manager() {
    let mut map = Shared::new(Kind::ConfigMap);
    map.apply("one", &config_map(json!({"a": "1", "b": "1"})), false).unwrap();
    map.apply("two", &config_map(json!({"b": "1", "c": "1"})), false).unwrap();
    let third = config_map(json!({"a": "2", "b": "2", "c": "2"}));
    let refused = map.apply("three", &third, false).unwrap_err();
    let expected = "Apply failed with 4 conflicts: conflicts with \"one\":\n- .data.a\n- .data.b\n\
                    conflicts with \"two\":\n- .data.b\n- .data.c";
    assert_eq!(refused.message, expected);
}

#[test]
fn a_released_field_is_removed_unless_another_manager_owns_it() {
    let env = |name: &str| json!({"name": name, "value": "1"});
    let both = containers(json!([
        {"name": "web", "image": "a", "env": [env("A"), env("B")], "livenessProbe": {"httpGet": {"port": 80}}},
        {"name": "log", "image": "b"}]));
    let web = |more: Value| {
        let mut web = json!({"name": "web", "image": "a"});
        web.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        containers(json!([web]))
    };
    let cases = [
        (
            "an item",
            Value::Null,
            web(json!({"env": [env("A")]})),
            json!([{"name": "web", "image": "a", "env": [env("A")]}]),
        ),
        (
            "a list with its last item",
            Value::Null,
            web(json!({})),
            json!([{"name": "web", "image": "a"}]),
        ),
        (
            "but what another one applies too",
            containers(json!([{"name": "web", "env": [env("B")]}, {"name": "log", "image": "b"}])),
            web(json!({})),
            json!([{"name": "web", "image": "a", "env": [env("B")]}, {"name": "log", "image": "b"}]),
        ),
        (
            "and an item of which somebody owns something",
            containers(json!([{"name": "log", "tty": true}])),
            web(json!({})),
            json!([{"name": "web", "image": "a"}, {"name": "log", "tty": true}]),
        ),
    ];
    for (name, other, then, expected) in cases {
        let mut object = Shared::new(Kind::Deployment);
        object.apply("first", &both, false).unwrap();
        if !other.is_null() {
            object.apply("other", &other, false).unwrap();
        }
        // Defaulted fields have no manager. They are removed together with their parent object.
        let mut value = object.value.clone().unwrap();
        let probe = "/spec/template/spec/containers/0/livenessProbe";
        value.pointer_mut(probe).unwrap()["periodSeconds"] = 10.into();
        object.write(Writer::Skiff, value);
        object.apply("first", &then, false).unwrap();
        assert_eq!(object.at("/spec/template/spec/containers"), &expected, "{name}");
    }
}

#[test]
fn fields_written_by_skiff_survive_the_release_of_sibling_fields() {
    let mut object = Shared::new(Kind::Deployment);
    let mut config = deployment(json!({"replicas": 1}));
    config["metadata"]["annotations"] = json!({"mine": "1"});
    object.apply("kubectl", &config, false).unwrap();
    let mut value = object.value.clone().unwrap();
    value["metadata"]["annotations"]["deployment.kubernetes.io/revision"] = "1".into();
    object.write(Writer::Skiff, value);
    assert_eq!(object.owners().as_object().unwrap().len(), 1);
    object.apply("kubectl", &deployment(json!({"replicas": 1})), false).unwrap();
    let left = json!({"deployment.kubernetes.io/revision": "1"});
    assert_eq!(object.at("/metadata/annotations"), &left);
    let bare = json!({"apiVersion": "apps/v1", "kind": "Deployment"});
    object.apply("kubectl", &bare, false).unwrap();
    assert_eq!(object.at("/metadata/name"), "web");
    assert_eq!(object.at("/metadata/managedFields"), &Value::Null);
}

#[test]
fn items_keep_their_order() {
    let cases = [
        ("new ones come last", "ab", "ac", "abc"),
        ("unless they are named first", "ab", "ca", "cab"),
        ("the configuration decides", "abc", "cb", "acb"),
        ("others stay where they were", "axb", "ab", "axb"),
    ];
    let list = |names: &str| {
        let items = names.chars().map(|name| json!({"name": name}));
        containers(items.collect())
    };
    for (name, old, config, expected) in cases {
        let mut object = Shared::new(Kind::Deployment);
        object.apply("one", &list(old), false).unwrap();
        object.apply("two", &list(config), false).unwrap();
        let expected = list(expected);
        let pointer = "/spec/template/spec/containers";
        assert_eq!(Some(object.at(pointer)), expected.pointer(pointer), "{name}");
    }
}

#[test]
fn the_default_of_a_key_counts() {
    let service = |port: Value| json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s"}, "spec": {"ports": [port]}});
    let mut object = Shared::new(Kind::Service);
    let full = service(json!({"port": 53, "protocol": "TCP", "targetPort": 1}));
    object.write(Writer::Client("create"), full);
    let short = service(json!({"port": 53, "name": "dns"}));
    object.apply("kubectl", &short, false).unwrap();
    let single = json!([{"port": 53, "protocol": "TCP", "targetPort": 1, "name": "dns"}]);
    assert_eq!(object.at("/spec/ports"), &single);
    let udp = service(json!({"port": 53, "protocol": "UDP"}));
    object.apply("other", &udp, false).unwrap();
    assert_eq!(object.at("/spec/ports").as_array().unwrap().len(), 2);
}

#[test]
fn an_invalid_apply_configuration_is_refused() {
    let twice = containers(json!([{"name": "a"}, {"name": "a"}]));
    let nameless = containers(json!([{"image": "a"}]));
    let mut managed = config_map(json!({}));
    managed["metadata"]["managedFields"] = json!([]);
    let cases = [
        (Kind::Deployment, twice, "containers: duplicate entries for key [name=\"a\"]"),
        (Kind::Deployment, nameless, ".spec.template.spec.containers: element 0: "),
        (Kind::ConfigMap, managed, "metadata.managedFields must be nil"),
        (Kind::ConfigMap, json!({"kind": "ConfigMap"}), "invalid object type: /, Kind=ConfigMap"),
        (Kind::ConfigMap, deployment(json!({})), "invalid object type: apps/v1, Kind=Deployment"),
    ];
    for (kind, config, words) in cases {
        let refused = Shared::new(kind).apply("a", &config, true).unwrap_err();
        assert_eq!(refused.code, 400, "{words}");
        assert!(refused.message.contains(words), "{}", refused.message);
    }
}

#[test]
fn managed_fields_are_kept_set_and_cleared() {
    let mut map = Shared::new(Kind::ConfigMap);
    map.write(Writer::Client("create"), config_map(json!({"a": "1"})));
    assert_eq!(map.owners(), json!({"create": {"f:data": {".": {}, "f:a": {}}}}));
    // A client that does not support server-side apply sends no `managedFields`.
    map.write(Writer::Client("put"), config_map(json!({"a": "1", "b": "1"})));
    let both = json!({"create": {"f:data": {".": {}, "f:a": {}}}, "put": {"f:data": {"f:b": {}}}});
    assert_eq!(map.owners(), both);
    // Malformed `managedFields` in a request are ignored.
    let mut junk = map.value.clone().unwrap();
    junk["metadata"]["managedFields"] = json!([{"manager": "x"}, 7]);
    map.write(Writer::Client("put"), junk);
    assert_eq!(map.owners(), both);
    // This is how kubectl transfers fields from the manager `create` to a server-side apply manager.
    let mut told = map.value.clone().unwrap();
    told["metadata"]["managedFields"][0]["manager"] = "kubectl".into();
    told["metadata"]["managedFields"][0]["operation"] = "Apply".into();
    map.write(Writer::Client("kubectl"), told);
    map.apply("kubectl", &config_map(json!({"a": "2"})), false).unwrap();
    let mut reset = map.value.clone().unwrap();
    reset["metadata"]["managedFields"] = json!([{}]);
    map.write(Writer::Client("put"), reset);
    assert_eq!(map.at("/metadata/managedFields"), &Value::Null);
    map.write(Writer::Client("put"), config_map(json!({"c": "1"})));
    assert_eq!(map.owners(), json!({}), "an object without owners stays so until it is applied to");
    let refused = map.apply("kubectl", &config_map(json!({"c": "2"})), false);
    let words = "conflict with \"before-first-apply\" using v1: .data.c";
    assert!(refused.unwrap_err().message.ends_with(words));
}

#[test]
fn kubectl_migrates_from_client_side_apply() {
    let noted = |data: Value| {
        let mut value = config_map(data.clone());
        let note = config_map(data).to_string();
        value["metadata"]["annotations"] =
            json!({"kubectl.kubernetes.io/last-applied-configuration": note});
        value
    };
    let new = config_map(json!({"a": "2", "b": "1"}));
    let start = || {
        let mut map = Shared::new(Kind::ConfigMap);
        map.write(Writer::Client("kubectl-client-side-apply"), noted(json!({"a": "1", "b": "1"})));
        map
    };
    let mut map = start();
    assert!(map.apply("helm", &new, false).is_err(), "another one does not");
    map.apply("kubectl", &new, false).unwrap();
    let note = map.at("/metadata/annotations/kubectl.kubernetes.io~1last-applied-configuration");
    assert_eq!(serde_json::from_str::<Value>(note.as_str().unwrap()).unwrap(), new);
    let mut map = start();
    let mut edited = map.value.clone().unwrap();
    edited["data"]["a"] = "3".into();
    map.write(Writer::Client("edit"), edited);
    let refused = map.apply("kubectl", &new, false).unwrap_err();
    assert!(refused.message.contains("1 conflict: conflict with \"edit\""), "{refused}");
}

#[test]
fn the_oldest_update_entries_are_merged() {
    let mut map = Shared::new(Kind::ConfigMap);
    map.write(Writer::Client("m0"), config_map(json!({"k0": "1"})));
    for number in 1..14 {
        let mut value = map.value.clone().unwrap();
        value["data"][format!("k{number}")] = "1".into();
        map.write(Writer::Client(&format!("m{number}")), value);
    }
    let owners = map.owners();
    assert_eq!(owners.as_object().unwrap().len(), 10);
    let ancient =
        json!({"f:data": {".": {}, "f:k0": {}, "f:k1": {}, "f:k2": {}, "f:k3": {}, "f:k4": {}}});
    assert_eq!(owners["ancient-changes"], ancient);
}

/// Environment variables of one container, by name. Ownership is tracked per variable.
type Variables = BTreeMap<String, String>;

fn environment(variables: &Variables) -> Value {
    let env: Vec<Value> =
        variables.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
    containers(json!([{"name": "web", "env": env}]))
}

fn variables(names: &'static str) -> impl Strategy<Value = Variables> {
    proptest::collection::btree_map(names, "[12]", 0..5)
}

fn found(object: &Shared) -> Variables {
    let env = object.at("/spec/template/spec/containers/0/env");
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let env = env.as_array().into_iter().flatten();
    env.map(|variable| (text(&variable["name"]), text(&variable["value"]))).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn apply_is_idempotent(first in variables("[a-f]"), second in variables("[a-f]")) {
        let mut object = Shared::new(Kind::Deployment);
        object.apply("one", &environment(&first), true).unwrap();
        object.apply("two", &environment(&second), true).unwrap();
        let once = object.value.clone();
        object.apply("two", &environment(&second), false).unwrap();
        prop_assert_eq!(once, object.value);
    }

    #[test]
    fn managers_of_different_fields_never_conflict(
        steps in proptest::collection::vec((variables("[a-c]"), variables("[d-f]")), 1..5),
    ) {
        let mut object = Shared::new(Kind::Deployment);
        for (mut first, second) in steps {
            object.apply("one", &environment(&first), false).unwrap();
            object.apply("two", &environment(&second), false).unwrap();
            first.extend(second);
            prop_assert_eq!(found(&object), first);
        }
    }

    #[test]
    fn a_field_is_there_as_long_as_somebody_owns_it(
        steps in proptest::collection::vec((0_usize..3, variables("[a-d]")), 1..12),
    ) {
        let mut object = Shared::new(Kind::ConfigMap);
        let mut owned: [BTreeSet<String>; 3] = Default::default();
        let mut live = Variables::new();
        for (manager, config) in steps {
            object.apply(&format!("m{manager}"), &config_map(json!(config)), true).unwrap();
            for (name, value) in &config {
                if live.insert(name.clone(), value.clone()).as_ref() != Some(value) {
                    for owned in &mut owned {
                        owned.remove(name);
                    }
                }
            }
            owned[manager] = config.into_keys().collect();
            live.retain(|name, _| owned.iter().any(|owned| owned.contains(name)));
            prop_assert_eq!(object.at("/data"), &json!(live));
        }
    }
}
