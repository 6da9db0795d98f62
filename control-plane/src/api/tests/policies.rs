//! Tests of admission policies.

use super::*;

const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
const BINDINGS: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings";

fn rule(operation: &str, resource: &str) -> Value {
    json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": [operation], "resources": [resource]})
}

fn object(mut spec: Value, more: Value) -> Value {
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    json!({"metadata": {"name": "p"}, "spec": spec})
}

fn policy(expression: &str, more: Value) -> Value {
    object(
        json!({"matchConstraints": {"resourceRules": [rule("*", "*/*")]}, "validations": [{"expression": expression}]}),
        more,
    )
}

fn binding(more: Value) -> Value {
    object(json!({"policyName": "p", "validationActions": ["Deny"]}), more)
}

#[tokio::test]
async fn a_bound_policy_decides_a_create() {
    let server = Server::new().await;
    server.post(CONFIG_MAPS, config_map("limits")).await.is(201);
    let none = || json!({});
    let kind = || json!({"paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}});
    let params =
        |name, action| json!({"paramRef": {"name": name, "parameterNotFoundAction": action}});
    let only = |field: &str, value: Value| json!({"matchResources": {field: value}});
    let mut named = rule("CREATE", "configmaps");
    named["resourceNames"] = json!(["a"]);
    let variables = json!({"variables": [{"name": "unused", "expression": "1 / 0"},
        {"name": "key", "expression": "object.data.key"}],
        "validations": [{"expression": "false", "reason": "Forbidden", "messageExpression": "'no ' + variables.key"}]});
    let context = "oldObject == null && request.userInfo.username == 'admin' && namespaceObject.metadata.name == 'shop' \
        && authorizer.requestResource.check('get').allowed() \
        && !authorizer.serviceAccount('shop', 'a').group('').resource('pods').check('get').allowed()";
    #[rustfmt::skip]
    let cases = [
        ("false", none(), none(), 422, "binding 'p' denied request: failed expression: false"),
        ("false", none(), json!({"validationActions": ["Warn"]}), 201, "Validation failed for"),
        ("false", none(), json!({"validationActions": ["Audit"]}), 201, ""),
        ("false", none(), json!({"policyName": "other"}), 201, ""),
        ("false", variables, none(), 403, "no value"),
        ("false", json!({"matchConditions": [{"name": "a", "expression": "!request.dryRun"}]}), none(), 201, ""),
        ("false", none(), only("namespaceSelector", json!({"matchLabels": {"a": "b"}})), 201, ""),
        ("false", none(), only("excludeResourceRules", json!([named])), 201, ""),
        ("false", none(), only("resourceRules", json!([named])), 422, ""),
        (context, none(), none(), 201, ""),
        ("object.typo == 1", none(), none(), 422, "no such key: typo"),
        ("object.typo == 1", json!({"failurePolicy": "Ignore"}), none(), 201, ""),
        ("lists.range(99999999) != []", none(), none(), 422, "cost limit"),
        ("object.data != params.data", kind(), params("limits", "Deny"), 422, "failed expression"),
        ("true", kind(), params("absent", "Deny"), 422, "no params found"),
        ("false", kind(), params("absent", "Allow"), 201, ""),
    ];
    for (index, (expression, spec, bound, code, words)) in cases.into_iter().enumerate() {
        server.post(POLICIES, policy(expression, spec)).await.is(201);
        server.post(BINDINGS, binding(bound)).await.is(201);
        let answer = server.post(&format!("{CONFIG_MAPS}?dryRun=All"), config_map("a")).await;
        let said = format!("{} {:?}", answer.body, answer.warnings());
        assert!(answer.code == code && said.contains(words), "{index}: {said}");
        for all in [POLICIES, BINDINGS] {
            server.delete(&format!("{all}/p"), Value::Null).await.is(200);
        }
    }
}

#[tokio::test]
async fn a_policy_sees_every_operation() {
    let server = Server::new().await;
    server.post(PODS, pod("a")).await.is(201);
    let message = "request.operation + ' ' + (object == null ? oldObject : object).kind";
    let spec = json!({"validations": [{"expression": "false", "messageExpression": message}]});
    server.post(POLICIES, policy("", spec)).await.is(201);
    server.post(BINDINGS, binding(json!({}))).await.is(201);
    let path = format!("{PODS}/a");
    server.patch(&path, "merge-patch", json!({})).await.fails(422, "UPDATE Pod");
    server.delete(&path, Value::Null).await.fails(422, "DELETE Pod");
    server
        .get(&format!("{path}/exec?command=ls&stdout=1"))
        .await
        .fails(422, "CONNECT PodExecOptions");
    let eviction =
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "a"}});
    server.post(&format!("{path}/eviction"), eviction).await.fails(422, "CREATE Eviction");
}

#[tokio::test]
async fn an_expression_that_does_not_compile_is_refused() {
    let server = Server::new().await;
    for expression in ["1 +", "1", "params.a", "variables.a", "request.nme == ''", "object.nope()"]
    {
        server.post(POLICIES, policy(expression, json!({}))).await.fails(422, "compilation failed");
    }
    server.post(BINDINGS, binding(json!({"validationActions": ["Deny", "Warn"]}))).await.is(422);
}

/// Creates and binds a mutating policy for all writes of a resource.
async fn mutate(server: &Server, name: &str, resource: &str, expression: &str) {
    const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
    let mutation = json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}});
    let policy = json!({"matchConstraints": {"resourceRules": [rule("*", resource)]},
        "reinvocationPolicy": "Never", "mutations": [mutation]});
    for (plural, spec) in [("policies", policy), ("policybindings", json!({"policyName": name}))] {
        let object = json!({"metadata": {"name": name}, "spec": spec});
        server.post(&format!("{GROUP}/mutatingadmission{plural}"), object).await.is(201);
    }
}

#[tokio::test]
async fn a_mutating_policy_changes_creates_updates_and_scales() {
    let server = Server::new().await;
    let replicas = |count| format!("Object{{spec: Object.spec{{replicas: {count}}}}}");
    mutate(&server, "whole", "deployments", &replicas(7)).await;
    mutate(&server, "scale", "deployments/scale", &replicas(9)).await;
    let created = server.post(DEPLOYMENTS, deployment("a")).await.is(201);
    assert_eq!(created["spec"]["replicas"], 7);
    let path = format!("{DEPLOYMENTS}/a");
    for (path, expected) in [(format!("{path}/scale"), 9), (path.clone(), 7)] {
        let patch = json!({"spec": {"replicas": 1}});
        let patched = server.patch(&path, "merge-patch", patch).await.is(200);
        assert_eq!(patched["spec"]["replicas"], expected, "{path}");
    }

    mutate(&server, "broken", "*/*", &replicas(1).replace('1', "object.typo")).await;
    server.post(PODS, pod("a")).await.fails(403, "no such key: typo");
    let eviction =
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "a"}});
    server.post(&format!("{PODS}/a/eviction"), eviction).await.fails(403, "no such key: typo");
    server.delete(&path, Value::Null).await.is(200);
}

#[tokio::test]
async fn a_mutating_policy_merges_by_the_schema_of_a_custom_resource() {
    let server = Server::new().await;
    let item = json!({"type": "object", "required": ["name"],
        "properties": {"name": {"type": "string"}, "size": {"type": "integer", "default": 3}}});
    let sails = json!({"type": "array", "items": item, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]});
    let schema = json!({"type": "object", "properties": {"sails": sails}});
    let definition = json!({"metadata": {"name": "sloops.mutation.test"},
        "spec": {"group": "mutation.test", "scope": "Cluster", "names": {"plural": "sloops", "kind": "Sloop"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]}});
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    server.post(definitions, definition).await.is(201);
    mutate(&server, "jib", "sloops", "Object{sails: [Object.sails{name: 'jib'}]}").await;
    let sloop = json!({"apiVersion": "mutation.test/v1", "kind": "Sloop", "metadata": {"name": "a"},
        "sails": [{"name": "main", "size": 9}]});
    let created = server.post("/apis/mutation.test/v1/sloops", sloop).await.is(201);
    assert_eq!(created["sails"], json!([{"name": "main", "size": 9}, {"name": "jib", "size": 3}]));
}
