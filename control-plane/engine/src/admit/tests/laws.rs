//! Property tests of admission: defaulting is idempotent, a no-op update changes nothing, and no input causes a panic.

use proptest::prelude::*;

use super::*;

/// Generates one of `values`, or `None`.
fn maybe(values: Vec<Value>) -> impl Strategy<Value = Option<Value>> {
    prop::option::of(prop::sample::select(values))
}

/// Generates valid pod specs with different optional fields set.
fn specs() -> impl Strategy<Value = Value> {
    let resources = maybe(vec![
        json!({}),
        json!({"limits": {"cpu": "1"}}),
        json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "200m"}}),
    ]);
    let probe = maybe(vec![
        json!({"httpGet": {"port": 80}}),
        json!({"tcpSocket": {"port": "web"}, "periodSeconds": 0}),
        json!({"exec": {"command": ["x"]}, "timeoutSeconds": 9}),
    ]);
    let ports = maybe(vec![json!([{"containerPort": 80, "name": "web"}]), json!([])]);
    let volumes = maybe(vec![
        json!([{"name": "v"}]),
        json!([{"name": "v", "secret": {"secretName": "s"}}, {"name": "w", "hostPath": {"path": "/x"}}]),
    ]);
    let image = prop::sample::select(vec!["web", "web:1", "host:5000/web@sha256:00"]);
    (resources, probe, ports, volumes, image, any::<bool>()).prop_map(
        |(resources, probe, ports, volumes, image, host)| {
            let mut container = json!({"name": "a", "image": image});
            for (name, value) in
                [("resources", resources), ("readinessProbe", probe), ("ports", ports)]
            {
                if let Some(value) = value {
                    container[name] = value;
                }
            }
            let mut spec = json!({"containers": [container], "hostNetwork": host});
            if let Some(volumes) = volumes {
                spec["volumes"] = volumes;
            }
            spec
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn defaulting_is_idempotent(spec in specs()) {
        let mut once = json!({"spec": spec});
        crate::kinds::complete_pod(&State::default(), "shop", &mut once);
        let mut twice = once.clone();
        crate::kinds::complete_pod(&State::default(), "shop", &mut twice);
        prop_assert_eq!(twice, once);
    }

    #[test]
    fn defaulting_keeps_every_user_value(spec in specs()) {
        // Normalize the input first, which drops its empty fields.
        let object = received(Kind::Pod, json!({"metadata": {"name": "p"}, "spec": spec}));
        let mut kept = stored(Kind::Pod, object.clone()).to_value();
        crate::policy::token_volume::remove(&mut kept);
        prop_assert!(contains(&kept["spec"], &object["spec"]), "{} lacks some of {}", kept, object);
    }

    #[test]
    fn an_update_with_the_same_value_changes_nothing(spec in specs(), replicas in 0..9i64) {
        let object = set(deployment(), "/spec/template/spec", spec.clone());
        let objects = [
            stored(Kind::Pod, json!({"metadata": {"name": "p"}, "spec": spec})),
            stored(Kind::Deployment, set(object.clone(), "/spec/replicas", replicas.into())),
            stored(Kind::ReplicaSet, object),
        ];
        for old in objects {
            let new = updated(&old, old.to_value()).unwrap();
            prop_assert!(new.same_content(&old), "{:?}", old);
        }
    }

    #[test]
    fn no_value_of_wrong_types_panics(junk in junk(), field in "[a-z]{1,8}") {
        for kind in Kind::all() {
            for value in [
                junk.clone(),
                json!({"metadata": junk, "spec": junk, "status": junk, "data": junk}),
                json!({"metadata": {"name": "a", "labels": junk, "finalizers": junk, "ownerReferences": junk},
                    "spec": {"containers": junk, "volumes": junk, "selector": junk, "template": junk,
                        "strategy": junk, "tolerations": [junk], &field: junk}}),
                json!({"metadata": {"name": "a"}, "spec": {"containers": [junk, {"env": junk, "ports": [junk],
                    "resources": junk, "livenessProbe": junk, "volumeMounts": [junk]}]}}),
            ] {
                prop_assert!(warnings(kind, &value).len() < 64);
                if let Ok(object) = created(kind, value.clone()) {
                    let known = updated(&object, value.clone());
                    let report = update_status(&object, value.clone(), &request(&state()));
                    let sized = scale(&object, value.clone(), &request(&state()));
                    let bound = bind(&object, &value, &request(&state()));
                    let gone = delete(&object, &DeleteOptions::default(), &request(&state()));
                    prop_assert!(known.is_ok() || known.is_err());
                    prop_assert!(report.is_ok() || sized.is_ok() || bound.is_ok() || gone.is_ok());
                }
            }
        }
    }
}

/// Whether `value` contains every field of `wanted`, recursively.
fn contains(value: &Value, wanted: &Value) -> bool {
    match (value, wanted) {
        (Value::Object(value), Value::Object(wanted)) => wanted.iter().all(|(key, wanted)| {
            // In the numeric fields of a probe, zero means unset.
            wanted == &json!(0) || value.get(key).is_some_and(|value| contains(value, wanted))
        }),
        (Value::Array(value), Value::Array(wanted)) => {
            value.len() == wanted.len() && value.iter().zip(wanted).all(|(a, b)| contains(a, b))
        }
        (value, wanted) => value == wanted,
    }
}

/// Generates arbitrary JSON values.
fn junk() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        "\\PC{0,6}".prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        let keys = prop::sample::select(vec!["name", "matchLabels", "limits", "type", "key", "$x"]);
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::vec((keys, inner), 0..3).prop_map(|pairs| {
                Value::Object(
                    pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
                )
            }),
        ]
    })
}
