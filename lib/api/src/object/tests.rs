use super::*;
use crate::kind::{CustomKind, Scope};
use serde_json::json;

fn config_map() -> Value {
    json!({
        "kind": "ConfigMap", "apiVersion": "v1", "data": {"metadata": "{\"x\":1}"},
        "metadata": {"namespace": "shop", "name": "a", "resourceVersion": "7", "uid": "u"},
    })
}

#[test]
fn the_revision_is_spliced_into_the_stored_bytes() {
    let object = Object::from_value(config_map()).unwrap();
    assert!(object.to_value()["metadata"].get("resourceVersion").is_none());
    let object = object.with_revision(Revision(41));
    assert_eq!(object.to_value()["metadata"]["resourceVersion"], "41");
    assert_eq!(object.to_value()["data"], config_map()["data"]);
    assert_eq!(Object::from_body(object.body()).unwrap().body(), object.body());
}

#[test]
fn owners_are_written_where_they_belong() {
    let owners = json!([{"fieldsV1": {"f:data": {}}, "manager": "m"}]);
    for name in ["a", "zone"] {
        let mut whole = config_map();
        whole["metadata"] = json!({ "name": "x", "labels": {}, name: "other" });
        let owners = owners.to_string();
        let apart = Object::new(Kind::ConfigMap, whole.clone(), Some(&owners)).unwrap();
        whole["metadata"]["managedFields"] = serde_json::from_str(&owners).unwrap();
        assert!(apart.same_content(&Object::from_value(whole).unwrap()), "{name}");
    }
}

#[test]
fn stored_bytes_are_taken_as_they_are() {
    // This float would change if it were parsed and serialized again.
    let body = br#"{"apiVersion":"v1","data":{"a":"\u00e9"},"kind":"ConfigMap","metadata":{"managedFields":[{"fieldsV1":{"x":5.777727685858154e+49}}],"name":"a","namespace":"d"}}"#;
    let object = Object::from_body(body).unwrap();
    assert_eq!(object.body(), body);
    assert_eq!(object.key(), &Key::new(Kind::ConfigMap, "d", "a"));
    let json = String::from_utf8(object.with_revision(Revision(3)).to_json()).unwrap();
    assert!(json.contains(r#""metadata":{"resourceVersion":"3","managedFields""#));
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"},
        "spec": {"nodeName": "n1"}});
    let pod = Object::from_value(pod).unwrap();
    let again = Object::from_body(pod.body()).unwrap();
    assert_eq!((again.pod(), again.meta()), (pod.pod(), pod.meta()));
    for wrong in ["", "[]", "{}", r#"{"apiVersion":"v1","kind":"Pod","metadata":{}}"#] {
        assert!(Object::from_body(wrong.as_bytes()).is_err(), "{wrong}");
    }
    let versioned = serde_json::to_vec(&config_map()).unwrap();
    let object = Object::from_body(&versioned).unwrap();
    assert!(object.to_value()["metadata"].get("resourceVersion").is_none());
}

#[test]
fn a_custom_resource_is_read_without_its_definition() {
    let words = CustomKind::new("object.test", "gears", "Gear", Scope::Namespaced);
    let kind = Kind::custom(&words).unwrap();
    for first in ["size", "a"] {
        let value = json!({first: 3, "apiVersion": "object.test/v1", "kind": "Gear",
            "metadata": {"name": "g", "namespace": "d"}});
        let gear = Object::new(kind, value.clone(), None).unwrap();
        let again = Object::from_body(gear.body()).unwrap();
        assert_eq!((again.key(), again.body()), (gear.key(), gear.body()));
        assert_eq!(again.to_value(), value);
        assert_eq!(again.api_version(), "object.test/v1");
    }
}

#[test]
fn the_status_is_the_top_level_field() {
    let status = json!({"conditions": [{"a": 1, "status": "True"}]});
    let nested = json!({"a": 1, "status": {"b": 2}});
    for mut value in [
        json!({"status": status}),
        json!({"status": status, "zone": nested}),
        json!({"status": nested}),
        json!({"status": {"note": ",\"status\":{}"}}),
        json!({"status": "text"}),
        json!({"spec": nested}),
    ] {
        value["metadata"] = json!({"name": "a"});
        let object = Object::new(Kind::ConfigMap, value.clone(), None).unwrap();
        assert_eq!(object.status(), value["status"], "{value}");
    }
}

#[test]
fn non_objects_are_refused() {
    let cases = [
        ("no name", json!({"apiVersion": "v1", "kind": "Pod", "metadata": {}})),
        ("unknown kind", json!({"apiVersion": "v1", "kind": "Widget", "metadata": {"name": "a"}})),
        ("no map", json!(["apiVersion"])),
        ("metadata is text", json!({"apiVersion": "v1", "kind": "Pod", "metadata": "x"})),
    ];
    for (name, value) in cases {
        assert!(Object::from_value(value).is_err(), "{name}");
    }
}

#[test]
fn a_pod_is_summarised() {
    let pod = Object::from_value(json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "d"},
        "spec": {"nodeName": "n1",
            "initContainers": [
                {"name": "i", "resources": {"requests": {"cpu": "2", "memory": "1Mi"}}},
                {"name": "s", "restartPolicy": "Always",
                 "resources": {"requests": {"cpu": "1"}}}],
            "containers": [
                {"name": "a", "resources": {"requests": {"cpu": "300m", "memory": "64Mi", "example.com/gpu": "2"}},
                 "ports": [{"containerPort": 80, "hostPort": 8080, "hostIP": "0.0.0.0"}]},
                {"name": "b", "resources": {"requests": {"cpu": 1}}}]},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    }))
    .unwrap();
    let view = pod.pod().unwrap();
    assert_eq!(view.node.as_deref(), Some("n1"));
    assert_eq!(view.requests.cpu_millicores, 2300, "sidecars add, init containers peak");
    assert_eq!(view.requests.memory_bytes, 64 << 20);
    assert_eq!(view.requests.others, [("example.com/gpu".into(), 2)]);
    let port = crate::HostPort { number: 8080, protocol: "TCP".into(), ip: None };
    assert_eq!(view.host_ports, [port]);
    assert!(view.ready && view.phase == Phase::Running);
}

#[test]
fn init_containers_run_beside_the_sidecars_before_them() {
    let cpu =
        |name: &str, cpu: &str| json!({"name": name, "resources": {"requests": {"cpu": cpu}}});
    let sidecar = || {
        let mut sidecar = cpu("s", "1");
        sidecar["restartPolicy"] = "Always".into();
        sidecar
    };
    let cases = [
        ("the sidecar comes first", [sidecar(), cpu("i", "2")], 3000),
        ("it comes after", [cpu("i", "2"), sidecar()], 2000),
        ("both run all the time", [sidecar(), sidecar()], 2500),
    ];
    for (name, inits, expected) in cases {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "d"},
            "spec": {"initContainers": inits, "containers": [cpu("a", "500m")]}});
        let pod = Object::from_value(pod).unwrap();
        let requests = &pod.pod().unwrap().requests;
        assert_eq!(requests.cpu_millicores, expected, "{name}");
    }
}

use crate::view::Phase;

fn pod(name: &str, uid: &str, rest: Value) -> Object {
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "d", "uid": uid,
        "annotations": {"name": "a", "spec": "", "uid": "1"}, "ownerReferences": [{"name": "a", "uid": "1"}]}});
    let Value::Object(rest) = rest else { panic!("not a map") };
    pod.as_object_mut().unwrap().extend(rest);
    Object::from_value(pod).unwrap()
}

fn assert_same(made: &Object, expected: &Object) {
    let text = |object: &Object| {
        String::from_utf8(object.clone().with_revision(Revision(3)).to_json()).unwrap()
    };
    assert_eq!(text(made), text(expected));
    assert_eq!(
        (made.key(), made.meta(), made.view()),
        (expected.key(), expected.meta(), expected.view())
    );
}

#[test]
fn a_copy_of_a_model_equals_the_pod_built_in_full() {
    let rest = json!({"spec": {"containers": [{"name": "a"}]}, "status": {"phase": "Pending"}});
    let model = Model::of(&pod("a", "1", rest.clone())).unwrap();
    for (name, uid) in [("b", "2"), ("longer", "23"), ("quo\"ted", "\\")] {
        let copy = model.copy(name, uid.into()).unwrap();
        assert_same(&copy, &pod(name, uid, rest.clone()));
    }
    assert!(Model::of(&Object::from_value(config_map()).unwrap()).is_none());
}

#[test]
fn a_binding_edit_equals_a_full_edit_and_fits_only_pods_of_the_same_spec() {
    let mark = |status: &mut Value| status["message"] = json!("marked");
    let cases = [
        json!({"spec": {}}),
        json!({"spec": {"nodeName": ""}, "status": {"nominatedNodeName": "n"}}),
        json!({"spec": {"containers": [{"nodeName": "x"}]}, "status": {"phase": "Pending"}}),
        json!({"spec": {"containers": [], "volumes": []}, "spoke": 1, "zone": {"spec": {}}}),
    ];
    for rest in &cases {
        let edit = BindingEdit::of(&pod("a", "1", rest.clone()), mark).unwrap();
        for other in &cases {
            let bound = edit.apply(&pod("sibling", "2", other.clone()), &"n1".into());
            assert_eq!(bound.is_some(), other == rest, "{rest} on {other}");
        }
        let mut expected = rest.clone();
        expected["spec"]["nodeName"] = json!("n1");
        mark(&mut expected["status"]);
        let status = expected["status"].as_object_mut().unwrap();
        status.remove("nominatedNodeName");
        let bound = edit.apply(&pod("sibling", "2", rest.clone()), &"n1".into());
        assert_same(&bound.unwrap(), &pod("sibling", "2", expected));
    }
}
