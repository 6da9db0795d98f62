//! Tests of the settings that new pods inherit from their ServiceAccount.

use skiff_api::Revision;

use super::*;

/// A namespace `shop` with two ServiceAccounts: `default` with the pull secret `team`, and `robot` with none.
fn shop() -> State {
    let account = |name: &str, secrets: Value| {
        json!({"apiVersion": "v1", "kind": "ServiceAccount",
            "metadata": {"namespace": "shop", "name": name}, "imagePullSecrets": secrets})
    };
    let objects = [
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}),
        account("default", json!([{"name": "team"}])),
        account("robot", json!([])),
    ];
    State::restore(Revision(1), objects.map(|object| Object::from_value(object).unwrap()))
}

#[test]
fn a_pod_without_pull_secrets_gets_those_of_its_account() {
    let own = json!([{"name": "mine"}]);
    let cases = [
        // Columns: case name, pod spec, expected pull secrets after admission.
        ("it names no account", json!({}), json!([{"name": "team"}])),
        ("it has its own", json!({"imagePullSecrets": own}), own.clone()),
        ("its own list is empty", json!({"imagePullSecrets": []}), json!([{"name": "team"}])),
        ("an account without", json!({"serviceAccountName": "robot"}), Value::Null),
        ("the old spelling", json!({"serviceAccount": "robot"}), Value::Null),
    ];
    for (name, spec, expected) in cases {
        let mut pod = pod();
        let fields = spec.as_object().unwrap().clone();
        pod["spec"].as_object_mut().unwrap().extend(fields);
        let made = create(Kind::Pod, "shop", pod, &request(&shop())).unwrap();
        assert_eq!(made.to_value()["spec"]["imagePullSecrets"], expected, "{name}");
    }
}

#[test]
fn an_account_that_does_not_exist_is_named() {
    let mut pod = pod();
    pod["spec"]["serviceAccountName"] = "ghost".into();
    let refused = create(Kind::Pod, "shop", pod, &request(&shop())).unwrap_err();
    let expected = "pods \"front\" is forbidden: error looking up service account shop/ghost: \
                    serviceaccount \"ghost\" not found";
    assert_eq!((refused.code, &*refused.message), (403, expected));
}

#[test]
fn the_deprecated_service_account_field_also_needs_an_account() {
    let mut pod = pod();
    pod["spec"]["serviceAccount"] = "ghost".into();
    let refused = create(Kind::Pod, "shop", pod, &request(&shop())).unwrap_err();
    assert_eq!(refused.code, 403);
}

/// The names of a pod's volumes, and of its first container's mounts.
fn volumes(pod: &Object) -> [String; 2] {
    let pod = pod.to_value();
    ["/spec/volumes", "/spec/containers/0/volumeMounts"].map(|list| {
        skiff_api::json::items(&pod, list)
            .iter()
            .map(|item| text_field(item, "name"))
            .collect::<Vec<_>>()
            .join(" ")
    })
}

fn with_mount(path: &str) -> Value {
    let pod = set(pod(), "/spec/volumes", json!([{"name": "v"}]));
    set(pod, "/spec/containers/0/volumeMounts", json!([{"name": "v", "mountPath": path}]))
}

#[test]
fn a_new_pod_has_the_token_volume_unless_it_opts_out() {
    const AUTOMOUNT: &str = "/spec/automountServiceAccountToken";
    let token = "kube-api-access-skiff";
    let private = || set(pod(), "/spec/serviceAccountName", "private".into());
    let mut state = shop();
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": {"namespace": "shop", "name": "private"}, "automountServiceAccountToken": false});
    state.insert(Object::from_value(account).unwrap());
    for (name, pod, expected) in [
        ("a plain pod", pod(), token),
        ("another volume", with_mount("/v"), "v kube-api-access-skiff"),
        ("the path is taken", with_mount("/run/secrets"), "v"),
        ("the pod opts out", set(pod(), AUTOMOUNT, false.into()), ""),
        ("the account opts out", private(), ""),
        ("the pod overrides its account", set(private(), AUTOMOUNT, true.into()), token),
        ("a copy of a pod", stored(Kind::Pod, pod()).to_value(), token),
    ] {
        let made = create(Kind::Pod, "shop", pod, &request(&state)).unwrap();
        assert_eq!(volumes(&made), [expected; 2], "{name}");
    }
    let (world, _) = crate::controllers::world::with(Kind::ReplicaSet, json!({}));
    assert_eq!(volumes(&world.active()[0]), [token; 2], "a controller's pod");
}

#[test]
fn an_update_neither_removes_nor_adds_the_token_volume() {
    let new = stored(Kind::Pod, with_mount("/v"));
    let mut older = new.to_value();
    crate::policy::token_volume::remove(&mut older);
    let older = Object::from_value(older).unwrap().with_revision(Revision(7));
    assert_eq!(volumes(&older), ["v"; 2]);
    for old in [new, older] {
        let replaced = updated(&old, with_mount("/v")).unwrap();
        assert!(replaced.same_content(&old), "{replaced:?}");
    }
}
