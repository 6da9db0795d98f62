use serde_json::json;

use super::*;

const ALLOW: &str = "gateway.skiff.io/allowlist-source-range";
const AUTH: &str = "gateway.skiff.io/auth-secret";

fn ingress(name: &str, route: &str, in_file: Value, by_hand: Value) -> Value {
    let (host, path) = route.split_at(route.find('/').unwrap());
    let manifest = json!({"kind": "Ingress", "metadata": {"name": name, "annotations": in_file},
        "spec": {"rules": [{"host": host, "http": {"paths": [{"path": path}]}}]}});
    let mut object = manifest.clone();
    let annotations = object["metadata"]["annotations"].as_object_mut().unwrap();
    annotations.extend(by_hand.as_object().unwrap().clone());
    annotations.insert(LAST_APPLIED.into(), merge::last_applied(&manifest).into());
    object
}

fn kept(today: &[Value], earlier: &[Value]) -> Vec<Value> {
    let mut earlier = earlier.to_vec();
    Guards { namespace: "shop".into(), objects: today.to_vec() }.keep(&mut earlier);
    earlier
}

#[test]
fn a_site_keeps_the_protections_of_today_or_else_its_own() {
    let site = |name, route, range: &str| {
        let annotations = if range.is_empty() { json!({}) } else { json!({ALLOW: range}) };
        ingress(name, route, annotations, json!({}))
    };
    for (case, today, earlier, expected) in [
        ("it was open", site("web", "a/", "new"), site("web", "a/", ""), "new"),
        ("another range", site("web", "a/", "new"), site("web", "a/", "old"), "new"),
        ("it is open", site("web", "a/", ""), site("web", "a/", "old"), "old"),
        ("another host", site("web", "b/", "new"), site("web", "a/", ""), "new"),
        ("another name", site("www", "a/", "new"), site("web", "a/", ""), "new"),
        ("another path", site("admin", "a/admin", "new"), site("web", "a/", ""), ""),
    ] {
        let found = &kept(&[today], &[earlier])[0];
        assert_eq!(annotation(found, ALLOW), expected, "{case}");
        assert_eq!(annotation(&applied(found), ALLOW), expected, "{case}");
    }
}

#[test]
fn passwords_come_along_and_what_was_added_by_hand_stays_out_of_the_manifest() {
    let secret =
        |hash| json!({"kind": "Secret", "metadata": {"name": "web-auth"}, "data": {"auth": hash}});
    let today =
        [ingress("web", "a/", json!({AUTH: "web-auth"}), json!({ALLOW: "x"})), secret("new")];
    let found = kept(&today, &[secret("old"), ingress("web", "a/", json!({}), json!({}))]);
    assert_eq!(found, today);
}

#[test]
fn only_a_release_from_before_the_project_was_closed_gets_todays_networks() {
    let workload = |labels: Value| json!({"kind": "Deployment", "metadata": {"name": "db"}, "spec": {"template": {"metadata": {"labels": labels}}}});
    let policy = |name: &str, selected: Value| {
        json!({"kind": "NetworkPolicy", "metadata": {"name": name, "labels": {COMPOSE_PROJECT: "shop"}},
            "spec": {"podSelector": {"matchLabels": selected}, "ingress": [{}]}})
    };
    let closed = |network: &str| {
        let labels =
            json!({MEMBER_OF: "shop", format!("network.compose.skiff.io/{network}"): "member"});
        [workload(labels.clone()), policy(network, labels)]
    };
    let open = [workload(json!({})), policy("network-back", json!({"network/back": "member"}))];
    assert_eq!(kept(&closed("new"), &open), closed("new"));
    assert_eq!(kept(&closed("new"), &closed("old")), closed("old"));
}
