//! Tests the keys of `x-skiff`, and the selection of services.

use super::convert::extension::{OF_PROJECT, OF_SERVICE, OF_VOLUME};
use super::*;

fn up(file: &str, target: Destination) -> (Conversion, Vec<String>) {
    let target = Destination { is_up: true, ..target };
    converted_for(&[("compose.yaml", file), ("f", "text")], &[], target)
}

fn service(keys: &str) -> String {
    format!("services: {{web: {{image: a, expose: [80], x-skiff: {{{keys}}}}}}}")
}

#[test]
fn the_schema_has_exactly_the_known_keys() {
    let schema: Value =
        serde_json::from_str(include_str!("../../../../../docs/x-skiff.schema.json")).unwrap();
    let places = [("project", &OF_PROJECT[..]), ("service", &OF_SERVICE), ("volume", &OF_VOLUME)];
    for (place, known) in places {
        let described = schema["definitions"][place]["properties"].as_object().unwrap();
        assert_eq!(described.len(), known.len(), "{place}");
        assert!(known.iter().all(|key| described.contains_key(*key)), "{place}");
    }
}

#[test]
fn a_wrong_key_or_value_is_an_error() {
    let volume = |fields: &str| {
        format!(
            "{{services: {{a: {{image: a, volumes: ['v:/v']}}}}, volumes: {{v: {{{fields}}}}}}}"
        )
    };
    for (file, expected) in [
        (service("") + "\nx-skiff: {namespaces: a}", "has only namespace"),
        (service("") + "\nx-skiff: {namespace: My_Shop}", "lowercase letters"),
        (service("") + "\nx-skiff: {daily-points: 5}", "true or false"),
        (service("redirect-from: a.org"), "needs a host"),
        (service("host: a.org, redirect-from: A.org"), "in both"),
        (service("host: a.org, max-body: large"), "not a size"),
        (service("allow: 10.0.0.1"), "needs a host"),
        (service("host: a.org, allow: office"), "not an address"),
        (service("host: a.org, allow: []"), "allow is empty"),
        (service("host: a.org, auth: "), "auth is empty"),
        (service("host: a.org, auth: 'ann:${NONE:-}'"), "USER:PASSWORD"),
        (service("host: a.org, auth: 'ann:pa$word'"), "word"),
        (service("host: a.org, auth: ['ann:a', 'ann:b']"), "two passwords"),
        (service("host: a.org, auth: 'a:b'").replace("expose: [80]", "ports: ['81:80']"), "do not apply"),
        (service("host: a.org, response-timeout: long"), "not a time"),
        (service("time-zone: UTC"), "needs a schedule"),
        (service("host: a.org, schedule: '@daily'"), "has no host"),
        (
            "services: {a: {image: a, x-skiff: {schedule: '@daily'}}, b: {image: a, depends_on: [a]}}".to_owned(),
            "can depend on",
        ),
        (
            "services: {a: {image: a, scale: 0, x-skiff: {schedule: '@daily'}}}".to_owned(),
            "remove its replicas",
        ),
        (volume("x-skiff: {replicas: 2}"), "has only copies, size"),
        (volume("x-skiff: {copies: 4}"), "1, 2 or 3"),
        (volume("x-skiff: {size: 0}"), "not a size"),
        (volume("x-skiff: {copies: 2}, driver_opts: {o: bind, device: /d}"), "needs a volume that Skiff stores"),
    ] {
        let (_, remarks) = up(&file, Destination::default());
        let is_it = |remark: &String| remark.starts_with('!') && remark.contains(expected);
        assert!(remarks.iter().any(is_it), "{file}: {remarks:?}");
    }
}

#[test]
fn only_a_new_site_redirects_to_https_by_itself() {
    for (keys, has_served_http, expected) in [
        ("host: a.org", false, true),
        ("host: a.org", true, false),
        ("host: a.org, https-only: true", true, true),
        ("host: a.org, https-only: false", false, false),
        ("host: a.test", false, false),
    ] {
        let target = Destination {
            serving_http: has_served_http.then(|| "web".to_owned()).into_iter().collect(),
            ..Destination::default()
        };
        let (converted, _) = up(&service(keys), target);
        let ingress = converted.steps[0].unit.objects.last().unwrap();
        let redirects = ingress["metadata"]["annotations"][convert::HTTPS_ONLY] == "true";
        assert_eq!(redirects, expected, "{keys}");
    }
}

#[test]
fn a_volume_with_copies_is_a_replicated_claim() {
    let file = "{services: {a: {image: a, volumes: ['v:/v']}}, volumes: {v: {x-skiff: {copies: 3, size: 20Gi}}}}";
    let claim = &up(file, Destination::default()).0.shared[0];
    assert_eq!(claim["spec"]["storageClassName"], "replicated");
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "20Gi");
    assert_eq!(claim["metadata"]["annotations"]["skiff.io/copies"], "3");
}

#[test]
fn a_named_service_brings_its_dependencies_and_only_its_own_files() {
    let file = "services: {db: {image: a}, other: {image: a, volumes: ['./f:/f:ro']},
        tool: {image: a, profiles: [tools], depends_on: [db], pre_start: [{command: a}]}}";
    let select = |name: &str| {
        let selected = [name.to_owned()].into();
        up(file, Destination { selected, ..Destination::default() })
    };
    let (converted, _) = select("tool");
    let names: Vec<_> = converted.steps.iter().map(|step| &step.unit.name).collect();
    assert_eq!(names, ["db", "tool-pre-start-1", "tool"]);
    assert_eq!(converted.shared.len(), 0);
    assert_eq!(select("other").0.shared.len(), 1);
    assert_eq!(select("none").1, ["! services: there is no service none"]);
}
