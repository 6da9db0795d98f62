use serde_json::json;
use skiff_api::json::text;
use skiff_api::{Key, Kind};

use super::*;
use crate::admit::ownership::Writer;
use crate::controllers::world::World;
use crate::controllers::{controllers, driver::Pass};
use crate::rbac::Subject;
use crate::write::{self, Operation, Phase, WriteProgress};
use crate::{Stamp, Stamper};

const API: &str = "admissionregistration.k8s.io/v1";

fn rules(operation: &str) -> Value {
    json!([{"apiGroups": [""], "apiVersions": ["v1"], "operations": [operation], "resources": ["pods"], "scope": "*"}])
}

/// A JSON patch if the expression starts with a bracket.
fn mutation(expression: &str) -> Value {
    if expression.starts_with('[') {
        json!({"patchType": "JSONPatch", "jsonPatch": {"expression": expression}})
    } else {
        json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}})
    }
}

fn policy(name: &str, expressions: &[&str], more: Value) -> Value {
    let mutations: Vec<_> = expressions.iter().map(|expression| mutation(expression)).collect();
    let policy = json!({"apiVersion": API, "kind": "MutatingAdmissionPolicy", "metadata": {"name": name},
        "spec": {"matchConstraints": {"resourceRules": rules("*")}, "reinvocationPolicy": "Never", "mutations": mutations}});
    patch::apply(Dialect::Merge, Type::any(), policy, json!({"spec": more})).unwrap()
}

fn bind(world: &mut World, policy: Value) {
    let name = skiff_api::json::name(&policy).to_owned();
    world.put(policy);
    let params = json!({"name": "settings", "parameterNotFoundAction": "Deny"});
    world.put(json!({"apiVersion": API, "kind": "MutatingAdmissionPolicyBinding", "metadata": {"name": name},
        "spec": {"policyName": name, "paramRef": params}}));
}

fn pod() -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "labels": {"trace": "0"}},
        "spec": {"containers": [{"name": "c", "image": "one", "args": ["a"]}]}})
}

fn label(value: &str) -> String {
    format!("Object{{metadata: Object.metadata{{labels: {{'trace': {value}}}}}}}")
}

fn append(letter: char) -> String {
    label(&format!("object.metadata.labels.trace + '{letter}'"))
}

fn container(fields: &str) -> String {
    format!("Object{{spec: Object.spec{{containers: [Object.spec.containers{{{fields}}}]}}}}")
}

/// The stored pod, or the refusal.
fn outcome(expressions: &[&str], more: Value) -> String {
    let mut world = World::new(1);
    world.put(json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"namespace": "d", "name": "settings"}, "data": {"team": "blue"}}));
    bind(&mut world, policy("a", expressions, more));
    match world.create(Kind::Pod, pod()) {
        Ok(key) => world.value(&key).to_string(),
        Err(message) => message,
    }
}

#[test]
fn a_mutation_changes_the_object_or_names_its_fault() {
    let shared = format!("[1]{}", ".map(x, [x, x, x])".repeat(25));
    #[rustfmt::skip]
    let cases = [
        (container("name: 'c', workingDir: '/w'"), r#""workingDir":"/w""#),
        (container("name: 'side', image: 'two', args: ['b']"), r#"{"args":["b"],"image":"two","imagePullPolicy":"Always""#),
        (label("object.spec.dnsPolicy + '.' + namespaceObject.metadata.name"), r#""trace":"ClusterFirst.d""#),
        ("Object{spec: Object.spec{activeDeadlineSeconds: 2.0, ?hostname: object.spec.?absent}}".into(), r#""activeDeadlineSeconds":2,"#),
        ("[JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('a.test/b'), value: 'c'}]".into(), r#""a.test/b":"c""#),
        ("[JSONPatch{op: 'add', path: '/spec/containers/0/args/-', value: 'b'}]".into(), r#""args":["a","b"]"#),
        ("[JSONPatch{op: 'remove', path: '/metadata/labels'}, JSONPatch{op: 'test', path: '/kind', value: 'Job'}]".into(), r#""trace":"0""#),
        (container("name: 'c', args: ['b']"), r#"may not mutate atomic arrays, maps or structs: .spec.containers[name="c"].args"#),
        (container("image: 'two'"), "none of the list's key fields"),
        (container("name: 'c', imagee: 'two'"), r#"unknown field "spec.containers[0].imagee""#),
        (container("name: 'c', image: 2"), "cannot unmarshal number"),
        (container("name: 'c', image: quantity('1')"), "cannot be converted to JSON"),
        (container("name: 'c', workingDir: object.typo"), "no such key: typo"),
        (label("'no spaces'"), "metadata.labels: Invalid value"),
        ("dyn(1)".into(), "may not mutate atomic"),
        ("[JSONPatch{op: 'remove', path: '/absent'}]".into(), "'a' with binding 'a' denied request: JSON Patch:"),
        ("[JSONPatch{op: 'replace', path: '', value: 1}]".into(), "not an object"),
        (format!("[JSONPatch{{op: 'add', path: '/a', value: {shared}}}]"), "cost limit"),
    ];
    for (expression, words) in cases {
        let found = outcome(&[&expression], json!({}));
        assert!(found.contains(words), "{expression}: {found}");
    }
}

#[test]
fn conditions_variables_parameters_and_the_failure_policy_apply() {
    let condition = |source| json!({"matchConditions": [{"name": "a", "expression": source}]});
    let variable =
        json!({"variables": [{"name": "trace", "expression": "object.metadata.labels.trace"}]});
    let params = |kind| json!({"paramKind": {"apiVersion": "v1", "kind": kind}});
    let doubled = label("variables.trace + variables.trace");
    #[rustfmt::skip]
    let cases = [
        (vec![append('a'), append('b')], condition("request.name == 'p'"), r#""trace":"0ab""#),
        (vec![append('a')], condition("false"), r#""trace":"0""#),
        (vec![append('a')], condition("object.typo"), "match condition 'a' resulted in error"),
        (vec![doubled.clone(), doubled], variable, r#""trace":"0000""#),
        (vec![label("params.data.team")], params("ConfigMap"), r#""trace":"blue""#),
        (vec![label("params.data.team")], params("Secret"), "no params found"),
        (vec![label("object.typo"), append('b')], json!({"failurePolicy": "Ignore"}), r#""trace":"0b""#),
    ];
    for (expressions, more, words) in cases {
        let found = outcome(&expressions.iter().map(String::as_str).collect::<Vec<_>>(), more);
        assert!(found.contains(words), "{expressions:?}: {found}");
    }
}

/// Creates the pod. Returns its label `trace`, to which a mutating webhook appends a `w`.
fn trace(world: &World) -> Value {
    let request = write::Request {
        state: &world.state,
        stamp: Stamp::draw(&mut Stamper::new(world.now, 1)),
        requester: &Subject { user: "u", groups: &[] },
        writer: Writer::Skiff,
        of: &Kind::Pod.into(),
        part: None,
        dry_run: false,
    };
    let mut step = write::begin(&request, Operation::Create("d", pod())).unwrap();
    while let WriteProgress::Webhooks(mut call) = step {
        if call.phase == Phase::Mutate {
            let trace = &mut call.new["metadata"]["labels"]["trace"];
            *trace = format!("{}w", text(trace, "")).into();
        }
        step = call.resume(Vec::new()).unwrap();
    }
    let object = step.without_webhooks().unwrap().object().to_value();
    object["metadata"]["labels"]["trace"].clone()
}

#[test]
fn a_policy_is_reinvoked_once_after_a_later_change() {
    let repeatable = || json!({"reinvocationPolicy": "IfNeeded"});
    let mut world = World::new(1);
    bind(&mut world, policy("b", &[&append('b')], repeatable()));
    assert_eq!(trace(&world), "0b", "its own change");
    bind(&mut world, policy("a", &[&append('a')], json!({})));
    assert_eq!(trace(&world), "0ab", "an earlier change");

    let hook = json!({"name": "a.b.c", "rules": rules("*"), "sideEffects": "None",
        "admissionReviewVersions": ["v1"], "clientConfig": {"url": "https://127.0.0.1:1/"}});
    let webhook = world.put(json!({"apiVersion": API, "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": "m"}, "webhooks": [hook]}));
    assert_eq!(trace(&world), "0abwb", "a webhook's change");
    world.apply(vec![crate::Write::remove(&webhook)]);

    bind(&mut world, policy("c", &[&append('c')], repeatable()));
    assert_eq!(trace(&world), "0abcbc", "a later policy's change");
    let binding = Key::cluster(Kind::MutatingAdmissionPolicyBinding, "b");
    world.change(&binding, |binding| binding["spec"]["policyName"] = "absent".into());
    assert_eq!(trace(&world), "0ac", "an unbound policy");
}

#[test]
fn a_controllers_pod_is_held_back_for_a_policy() {
    let mut world = World::new(1);
    let key = world.admit(Kind::ReplicaSet, json!({"replicas": 0})).unwrap();
    world.change(&key, |set| set["spec"]["replicas"] = 1.into());
    bind(&mut world, policy("a", &[&label("'a'")], json!({})));
    let mut stamper = world.stamper();
    let held = controllers().into_iter().any(|controller| {
        let keys = (controller.resync)(&world.state);
        Pass::run(&controller, &world.state, keys, &mut stamper).for_review.contains_key(&key)
    });
    assert!(held);
}

#[test]
fn an_invalid_policy_is_refused() {
    let state = State::default();
    let request = admit::Request {
        state: &state,
        stamp: Stamp::draw(&mut Stamper::new(skiff_api::Millis(0), 1)),
        user: "u",
        writer: Writer::Skiff,
        custom: None,
    };
    let mut both = mutation("[]");
    both["applyConfiguration"] = json!({"expression": "Object{}"});
    #[rustfmt::skip]
    let cases = [
        ("Object{}", json!({}), "admitted"),
        ("[]", json!({}), "admitted"),
        ("{'a': 1}", json!({}), "must evaluate to Object"),
        ("Object.spec{}", json!({}), "must evaluate to Object"),
        ("Pod{}", json!({}), "undeclared reference to 'Pod'"),
        ("[Object{}]", json!({}), "must evaluate to list(JSONPatch)"),
        ("[JSONPatch{to: 'a'}]", json!({}), "undefined field 'to'"),
        ("[JSONPatch{op: 1}]", json!({}), "expected type of field 'op' is 'string'"),
        ("[]", json!({"mutations": null}), "spec.mutations: Required"),
        ("[]", json!({"mutations": [both]}), "requires the patchType ApplyConfiguration"),
        ("[]", json!({"mutations": [{"patchType": "JSONPatch"}]}), "jsonPatch.expression: Required"),
        ("[]", json!({"mutations": [{"patchType": "Merge"}]}), "patchType: Unsupported"),
        ("[]", json!({"reinvocationPolicy": null}), "reinvocationPolicy: Required"),
        ("[]", json!({"matchConstraints": {"resourceRules": rules("DELETE")}}), r#"Unsupported value: "DELETE""#),
    ];
    for (expression, more, words) in cases {
        let value = policy("a", &[expression], more);
        let created = admit::create(Kind::MutatingAdmissionPolicy, "", value, &request);
        let found = created.map_or_else(|status| status.message, |_| "admitted".into());
        assert!(found.contains(words), "{expression}: {found}");
    }
}
