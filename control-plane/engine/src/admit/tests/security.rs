//! Tests of Pod Security admission.

use super::*;

/// A state with the namespace `shop`, which has the given Pod Security label and contains a host-network pod.
fn labelled(name: &str, value: &str) -> State {
    let labels = json!({format!("pod-security.kubernetes.io/{name}"): value});
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace",
        "metadata": {"name": "shop", "labels": labels}});
    let pod = json!({"metadata": {"name": "old"}, "spec": on_host()});
    let objects = [Object::from_value(namespace).unwrap(), stored(Kind::Pod, pod)];
    State::restore(Revision(1), objects)
}

fn on_host() -> Value {
    json!({"hostNetwork": true, "containers": [{"name": "web", "image": "web:1"}]})
}

const WHY: &str = "PodSecurity \"baseline:latest\": host namespaces (hostNetwork=true)";

#[test]
fn pods_that_violate_the_namespace_level_are_refused() {
    let try_in = |state: &State| {
        let pod = json!({"metadata": {"name": "front"}, "spec": on_host()});
        create(Kind::Pod, "shop", pod, &request(state))
    };
    let refused = try_in(&labelled("enforce", "baseline")).unwrap_err();
    assert_eq!(refused.code, 403);
    let expected = format!("pods \"front\" is forbidden: violates {WHY}");
    assert_eq!(refused.message, expected);
    let state = labelled("warn", "baseline");
    let taken = try_in(&state).unwrap();
    let expected = [format!("would violate {WHY}")];
    assert_eq!(security_findings(&state, None, &taken).warnings, expected);
    let state = labelled("audit", "baseline");
    let taken = try_in(&state).unwrap();
    let [said] = expected;
    let expected = SecurityFindings { warnings: Vec::new(), audit: Some(said) };
    assert_eq!(security_findings(&state, None, &taken), expected);
}

#[test]
fn pods_that_exist_may_change_in_all_but_their_images() {
    let state = labelled("enforce", "baseline");
    let old = state.get(&skiff_api::Key::new(Kind::Pod, "shop", "old"));
    let old = old.unwrap();
    let changed =
        |path: &str, value: Value| update(old, set(old.to_value(), path, value), &request(&state));
    let labelled = changed("/metadata/labels", json!({"a": "b"}));
    assert!(labelled.is_ok(), "{labelled:?}");
    let refused = changed("/spec/containers/0/image", json!("web:2")).unwrap_err();
    assert_eq!(refused.code, 403, "{refused:?}");
}

#[test]
fn violating_templates_cause_warnings() {
    let state = labelled("enforce", "baseline");
    let deployment = set(deployment(), "/spec/template/spec", on_host());
    let object = create(Kind::Deployment, "shop", deployment, &request(&state)).unwrap();
    let expected = [format!("would violate {WHY}")];
    assert_eq!(security_findings(&state, None, &object).warnings, expected);
}

#[test]
fn labels_must_name_a_level() {
    let enforce = "/metadata/labels/pod-security.kubernetes.io~1enforce";
    let namespace = |level: &str| {
        let labels = json!({"pod-security.kubernetes.io/enforce": level});
        json!({"metadata": {"name": "shop", "labels": labels}})
    };
    let wrong = "metadata.labels[pod-security.kubernetes.io/enforce]: Invalid value: \"strict\": must be \
        one of privileged, baseline, restricted";
    assert_eq!(causes(created(Kind::Namespace, namespace("strict"))), wrong);
    let good = stored(Kind::Namespace, namespace("baseline"));
    assert_eq!(causes(updated(&good, namespace("strict"))), wrong);

    let state = labelled("enforce", "strict");
    let old = state.get(&skiff_api::Key::cluster(Kind::Namespace, "shop"));
    let old = old.unwrap();
    let mut same = old.to_value();
    same["metadata"]["annotations"] = json!({"a": "b"});
    assert!(updated(old, same.clone()).is_ok(), "it was wrong before");
    if let Some(level) = same.pointer_mut(enforce) {
        *level = "stricter".into();
    }
    assert!(updated(old, same).is_err());
}

#[test]
fn a_stricter_level_names_the_pods_that_it_would_refuse() {
    let state = labelled("enforce", "privileged");
    let key = skiff_api::Key::cluster(Kind::Namespace, "shop");
    let before = state.get(&key).unwrap();
    let path = "/metadata/labels/pod-security.kubernetes.io~1enforce";
    for (level, expected) in [
        (
            "baseline",
            vec![
                "existing pods in namespace \"shop\" violate the new PodSecurity enforce level \
                 \"baseline:latest\"",
                "old: host namespaces",
            ],
        ),
        ("privileged", vec![]),
    ] {
        let mut value = before.to_value();
        *value.pointer_mut(path).unwrap() = level.into();
        let now = updated(before, value).unwrap();
        assert_eq!(security_findings(&state, Some(before), &now).warnings, expected);
    }
}

#[test]
fn ephemeral_containers_are_only_added_and_only_within_the_rules() {
    const LIST: &str = "/spec/ephemeralContainers";
    let state = labelled("enforce", "baseline");
    let with = |old: &Object, list| {
        ephemeral_containers(old, set(old.to_value(), LIST, list), &request(&state))
    };
    let (plain, first) = (stored(Kind::Pod, pod()), json!({"name": "e", "image": "x"}));
    let old = with(&plain, json!([first])).unwrap().with_revision(Revision(7));
    let second = |path, value| json!([first, set(json!({"name": "f", "image": "x"}), path, value)]);
    with(&old, second("/tty", json!(true))).unwrap();
    let cases = [
        (json!([]), "may not be removed"),
        (json!([{"name": "e", "image": "y"}]), "may not be changed"),
        (second("/name", json!("e")), "Duplicate"),
        (second("/targetContainerName", json!("e")), "Not found"),
        (second("/ports", json!([{"containerPort": 1}])), "cannot be set"),
        (second("/securityContext", json!({"privileged": true})), "violates PodSecurity"),
    ];
    for (list, words) in cases {
        let message = with(&old, list).unwrap_err().message;
        assert!(message.contains(words), "{words}: {message}");
    }
    assert_eq!(updated(&plain, old.to_value()).unwrap_err().code, 422);
    assert_eq!(created(Kind::Pod, set(pod(), LIST, json!([first]))).unwrap_err().code, 422);
    let sly = set(old.to_value(), "/spec/hostPID", json!(true));
    assert_eq!(
        ephemeral_containers(&old, sly, &request(&state)).unwrap().to_value()["spec"],
        old.to_value()["spec"]
    );
}
