//! Tests of the defaults and constraints that LimitRanges apply to pods.

use super::*;

fn shop() -> State {
    let limits = json!([{"type": "Pod", "max": {"memory": "1Gi"}},
        {"type": "Container", "min": {"cpu": "100m"}, "max": {"cpu": "2"}, "maxLimitRequestRatio": {"cpu": "4"},
            "default": {"cpu": "1", "memory": "256Mi"}}]);
    let range = json!({"metadata": {"name": "r"}, "spec": {"limits": limits}});
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
    State::restore(
        Revision(1),
        [Object::from_value(namespace).unwrap(), stored(Kind::LimitRange, range)],
    )
}

#[test]
fn pods_get_defaults_and_stay_within_bounds() {
    let cases = [
        ("limits", "cpu", "2", "Guaranteed"),
        ("limits", "memory", "768Mi", "Guaranteed"),
        ("requests", "cpu", "250m", "Burstable"),
        ("limits", "cpu", "3", "per Container is 2, but limit is 3"),
        ("requests", "cpu", "50m", "is 100m, but request is 50m"),
        ("requests", "cpu", "200m", "provided ratio is 5.000000"),
        ("requests", "cpu", "2", "equal to cpu limit of 1"),
        ("limits", "memory", "1Gi", "Pod is 1Gi, but limit is 1280Mi"),
    ];
    for (list, name, amount, expected) in cases {
        let mut pod = pod();
        pod["spec"] = json!({"initContainers": [{"name": "i", "image": "i"}],
            "containers": [{"name": "a", "image": "i", "resources": {list: {name: amount}}}, {"name": "b", "image": "i"}]});
        let found = match create(Kind::Pod, "shop", pod, &request(&shop())) {
            Ok(pod) => pod.to_value()["status"].to_string(),
            Err(status) => status.message,
        };
        assert!(found.contains(expected), "{list} {amount}: {found}");
    }
}

#[test]
fn a_resize_stays_within_bounds() {
    let old = create(Kind::Pod, "shop", pod(), &request(&shop())).unwrap();
    for (cpu, expected) in [("2", None), ("3", Some(403))] {
        let mut new = old.to_value();
        for list in ["limits", "requests"] {
            new["spec"]["containers"][0]["resources"][list]["cpu"] = cpu.into();
        }
        let refused = resize(&old, new, &request(&shop())).err();
        assert_eq!(refused.map(|status| status.code), expected);
    }
}
