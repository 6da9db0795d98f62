//! Tests of the schemas and CEL rules of custom resources.

use super::*;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const DEFINITION: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/boats.rules.test";
const BOATS: &str = "/apis/rules.test/v1/boats";
const BOAT: &str = "/apis/rules.test/v1/boats/a";
const RULES: &str = "x-kubernetes-validations";

fn definition(spec: Value) -> Value {
    let schema =
        json!({"type": "object", "properties": {"spec": spec, "status": {"type": "object"}}});
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "boats.rules.test"},
        "spec": {"group": "rules.test", "scope": "Cluster", "names": {"plural": "boats", "kind": "Boat"},
            "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": schema}}]}})
}

fn boat(spec: Value) -> Value {
    json!({"apiVersion": "rules.test/v1", "kind": "Boat", "metadata": {"name": "a"}, "spec": spec})
}

fn sized(rules: Value) -> Value {
    json!({"type": "object", "required": ["name"], RULES: rules,
        "properties": {"name": {"type": "string"}, "size": {"type": "integer"}}})
}

fn keyed(items: Value) -> Value {
    json!({"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"], "items": items})
}

#[tokio::test]
async fn a_broken_rule_gives_its_message_reason_and_path() {
    let server = Server::new().await;
    let rules = json!([
        {"rule": "self.size != 1"},
        {"rule": "self.size != 2", "messageExpression": "'not ' + string(self.size)",
            "reason": "FieldValueForbidden", "fieldPath": ".size"},
        {"rule": "self.size != 3", "messageExpression": "string(1 / 0)", "message": "fallback"},
        {"rule": "oldSelf.hasValue() || self.size != 4", "optionalOldSelf": true, "message": "not at first"},
    ]);
    server.post(DEFINITIONS, definition(sized(rules))).await.is(201);
    for (size, words) in [
        (Some(1), "failed rule: self.size != 1"),
        (Some(2), "spec.size: Forbidden: not 2"),
        (Some(3), "fallback"),
        (Some(4), "not at first"),
        (None, "no such key: size"),
    ] {
        server.post(BOATS, boat(json!({"name": "a", "size": size}))).await.fails(422, words);
    }
    server.post(BOATS, boat(json!({"name": "a", "size": 0}))).await.is(201);
    server.patch(BOAT, "merge-patch", json!({"spec": {"size": 4}})).await.is(200);
}

#[tokio::test]
async fn items_are_paired_by_key_and_unchanged_values_pass_new_rules() {
    let server = Server::new().await;
    server.post(DEFINITIONS, definition(keyed(sized(json!([]))))).await.is(201);
    server
        .post(BOATS, boat(json!([{"name": "a", "size": 9}, {"name": "b", "size": 1}])))
        .await
        .is(201);
    let rules = json!([{"rule": "self.size < 5"}, {"rule": "self.size >= oldSelf.size"}]);
    let mut stricter = definition(keyed(sized(rules)));
    server.patch(DEFINITION, "merge-patch", stricter.clone()).await.is(200);
    let resize = |a, b| {
        server.patch(
            BOAT,
            "merge-patch",
            json!({"spec": [{"name": "b", "size": b}, {"name": "a", "size": a}]}),
        )
    };
    resize(9, 2).await.is(200);
    resize(9, 1).await.fails(422, "oldSelf");
    resize(10, 2).await.fails(422, "self.size < 5");

    stricter["spec"]["versions"][0]["schema"]["openAPIV3Schema"][RULES] =
        json!([{"rule": "self.metadata.name == 'b'"}]);
    server.patch(DEFINITION, "merge-patch", stricter).await.is(200);
    resize(9, 3).await.fails(422, "self.metadata.name");
    server.patch(BOAT, "merge-patch", json!({"metadata": {"finalizers": ["a.b/c"]}})).await.is(200);
    server.patch(&format!("{BOAT}/status"), "merge-patch", json!({"status": {}})).await.is(200);
}

#[tokio::test]
async fn a_schema_that_cannot_work_is_refused() {
    let server = Server::new().await;
    let cases = [
        (sized(json!([{"rule": "self.sise > 1"}])), "undefined field 'sise'"),
        (sized(json!([{"rule": "true", "fieldPath": ".x"}])), "valid path"),
        (sized(json!([{"rule": "true", "messageExpression": "1"}])), "must evaluate to string"),
        (
            json!({"type": "array", "items": sized(json!([{"rule": "self == oldSelf"}]))}),
            "uncorrelatable",
        ),
        (json!({"type": "integer", "default": "x"}), "must be of type integer"),
        (json!({"type": "integer", "default": 0, RULES: [{"rule": "self > 0"}]}), "failed rule"),
        (json!({"type": "object", "default": {"a": 1}}), "unknown fields"),
        (json!({"type": "array", "x-kubernetes-list-type": "bag"}), "Unsupported value"),
        (
            keyed(json!({"type": "object", "properties": {"name": {"type": "string"}}})),
            "required property",
        ),
        (json!({"type": "string", "anyOf": [{RULES: [{"rule": "false"}]}]}), "structural"),
    ];
    for (spec, words) in cases {
        server.post(DEFINITIONS, definition(spec)).await.fails(422, words);
    }
}

#[tokio::test]
async fn a_definition_loses_empty_keywords_and_keeps_stored_versions() {
    let server = Server::new().await;
    let spec =
        json!({"type": "string", "nullable": false, "enum": [], "default": "", "maxlength": 1});
    let created = server.post(DEFINITIONS, definition(spec)).await;
    assert!(created.warnings()[0].contains("maxlength: unknown field"));
    let mut stored = created.is(201);
    let version = &mut stored["spec"]["versions"][0];
    assert_eq!(
        version["schema"]["openAPIV3Schema"]["properties"]["spec"],
        json!({"type": "string", "default": ""})
    );
    version["name"] = "v2".into();
    server.put(DEFINITION, stored).await.fails(422, "status.storedVersions[0]");
}

#[tokio::test]
async fn a_stored_rule_that_does_not_compile_is_named_and_the_others_are_enforced() {
    let server = Server::new().await;
    let stored = definition(sized(json!([{"rule": "self.nope()"}, {"rule": "self.name != 'b'"}])));
    let write = Write::create(Object::from_value(stored).unwrap());
    server.api.store.propose(vec![write]).await.unwrap();
    server.post(BOATS, boat(json!({"name": "b"}))).await.is(422);
    let created = server.post(BOATS, boat(json!({"name": "a"}))).await;
    assert!(created.warnings()[0].contains("boats.rules.test is not enforced"));
    created.is(201);
    server
        .patch(DEFINITION, "merge-patch", json!({"metadata": {"labels": {"a": "b"}}}))
        .await
        .is(200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_expensive_rule_gets_the_full_budget_and_no_more() {
    let server = Server::new().await;
    let rules = json!([{"rule": "self.all(a, self.all(b, a == b))"}]);
    let spec = json!({"type": "array", "items": {"type": "integer"}, RULES: rules});
    server.post(DEFINITIONS, definition(spec)).await.is(201);
    for count in [5000, 50_000] {
        server.post(BOATS, boat(json!(vec![1; count]))).await.fails(422, "cost limit exceeded");
    }
    server.post(BOATS, boat(json!(vec![1; 200]))).await.is(201);
}
