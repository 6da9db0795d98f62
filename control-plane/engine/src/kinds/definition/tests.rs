use serde_json::json;
use skiff_api::Revision;

use super::*;

fn definition(change: impl FnOnce(&mut Value)) -> Value {
    let mut value = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "gizmos.definition.test", "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"group": "definition.test", "scope": "Namespaced", "names": {"plural": "gizmos", "kind": "Gizmo"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema":
                {"type": "object", "properties": {"spec": {"type": "object"}}}}}]}});
    change(&mut value);
    default(&mut value);
    value
}

fn wrong(value: &Value) -> String {
    let mut errors = Errors::default();
    let other = definition(|value| {
        value["metadata"]["name"] = "others.definition.test".into();
        value["spec"]["names"] = json!({"plural": "others", "kind": "Other"});
    });
    let state = State::restore(Revision(1), [Object::from_value(other).unwrap()]);
    validate(&At::root(value), &mut errors);
    validate_among(&state, None, &At::root(value), &mut errors);
    let status = errors.into_result(Kind::CustomResourceDefinition, "x").err();
    let details = status.and_then(|status| status.details);
    let fields = details.into_iter().flat_map(|details| details.causes);
    fields.map(|cause| cause.field).collect::<Vec<_>>().join(" ")
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table")]
fn a_definition_describes_its_kind() {
    type Wrong = fn(&mut Value);
    let schema = "spec.versions[0].schema.openAPIV3Schema";
    let cases: [(&str, Wrong, String); 13] = [
        ("a good one", |_| {}, String::new()),
        ("another name", |v| v["metadata"]["name"] = "a.b.c".into(), "metadata.name".into()),
        ("a scope of its own", |v| v["spec"]["scope"] = "World".into(), "spec.scope".into()),
        ("no versions", |v| v["spec"]["versions"] = json!([]), "spec.versions".into()),
        (
            "nothing stored",
            |v| v["spec"]["versions"][0]["storage"] = false.into(),
            "spec.versions".into(),
        ),
        ("no schema", |v| v["spec"]["versions"][0]["schema"] = json!({}), schema.into()),
        (
            "a field without a type",
            |v| {
                v["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"] =
                    json!({"minLength": 1})
            },
            format!("{schema}.properties[spec].type"),
        ),
        (
            "a list of anything",
            |v| {
                v["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"] =
                    json!({"type": "array"})
            },
            format!("{schema}.properties[spec].items"),
        ),
        (
            "a pattern that is none",
            |v| {
                let spec = json!({"type": "string", "pattern": "("});
                v["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"] = spec;
            },
            format!("{schema}.properties[spec].pattern"),
        ),
        (
            "the kind of another one",
            |v| v["spec"]["names"]["kind"] = "Other".into(),
            "spec.names.kind".into(),
        ),
        (
            "a group of Kubernetes",
            |v| {
                v["metadata"]["name"] = "gizmos.apps.k8s.io".into();
                v["spec"]["group"] = "apps.k8s.io".into();
            },
            "metadata.annotations[api-approved.kubernetes.io]".into(),
        ),
        (
            "a path that is none",
            |v| {
                v["spec"]["versions"][0]["additionalPrinterColumns"] =
                    json!([{"name": "A", "type": "string", "jsonPath": "spec"}])
            },
            "spec.versions[0].additionalPrinterColumns[0].jsonPath".into(),
        ),
        (
            "a conversion webhook without an address",
            |v| {
                let webhook = json!({"conversionReviewVersions": ["v1"]});
                v["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": webhook});
            },
            "spec.conversion.webhook.clientConfig".into(),
        ),
    ];
    for (name, change, expected) in cases {
        assert_eq!(wrong(&definition(change)), expected, "{name}");
    }
}

#[test]
fn a_definition_is_established_at_once_and_held_by_its_objects() {
    let mut value = definition(|_| {});
    value["metadata"]["finalizers"] = json!([CLEANUP]);
    value["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    value["status"] = first_status(&value);
    assert_eq!(value["status"]["acceptedNames"]["singular"], "gizmo");
    assert_eq!(value["status"]["conditions"][1]["type"], "Established");
    value["spec"]["versions"][0]["name"] = "v2".into();
    let before = value.clone();
    value["metadata"]["finalizers"] = json!([]);
    (RULES.keep)(&before, &mut value);
    default(&mut value);
    assert_eq!(value["status"]["storedVersions"], json!(["v2"]));
    assert_eq!(value["metadata"]["finalizers"], json!([CLEANUP]));
}
