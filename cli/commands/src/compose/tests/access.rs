//! Tests whom a converted project admits.

use skiff_api::isolation::{NODES, SHARED_NETWORK};
use skiff_engine::policy::backup::clones::{CloneHosts, LOGIN};

use super::*;

fn objects(file: &str, clone: Option<CloneHosts>) -> Vec<Value> {
    let target = Destination { is_up: true, clone, ..Destination::default() };
    let (converted, _) = with_policies(&[("compose.yaml", file)], &[], target);
    converted.steps.into_iter().flat_map(|step| step.unit.objects).chain(converted.shared).collect()
}

#[test]
fn only_routed_ports_admit_the_nodes_and_only_public_ones_anyone() {
    let nodes = |port: Value| json!([{"from": [{"namespaceSelector": {"matchLabels": {NODES: "true"}}}, {"ipBlock": {"cidr": "0.0.0.0/0"}}], "ports": [{"port": port, "protocol": "TCP"}]}]);
    for (fields, expected) in [
        ("expose: [80]", Value::Null),
        ("ports: ['127.0.0.1:81:80', '[::1]:81:80']", Value::Null),
        ("ports: ['81:80'], networks: [inside]", Value::Null),
        ("ports: ['53:54/udp']", json!([{"ports": [{"port": 54, "protocol": "UDP"}]}])),
        ("x-skiff: {port: 80}", nodes(80.into())),
        ("expose: [80], x-skiff: {host: a.org}", nodes("http".into())),
    ] {
        let file = format!(
            "{{services: {{web: {{image: a, {fields}}}}}, networks: {{inside: {{internal: true}}}}}}"
        );
        let all = objects(&file, None);
        let policy = all.iter().find(|object| object["metadata"]["name"] == "web-published");
        assert_eq!(
            policy.map_or(&Value::Null, |policy| &policy["spec"]["ingress"]),
            &expected,
            "{fields}"
        );
    }
}

#[test]
fn a_clone_has_its_own_password_and_shares_no_network() {
    let file = "{services: {web: {image: a, x-skiff: {host: a.org, port: 80, auth: 'ann:$TOKEN', allow: 10.0.0.1}}},
        networks: {default: {external: true}}}";
    for (clone, expected) in [(None, true), (Some(CloneHosts::new("pr", "pr-1")), false)] {
        let text = Value::from(objects(file, clone)).to_string();
        assert!(text.contains("10.0.0.1") && !text.contains("t0k3n"), "{text}");
        let found =
            [text.contains(SHARED_NETWORK), text.contains("web-auth"), !text.contains(LOGIN)];
        assert_eq!(found, [expected; 3], "{text}");
    }
}
