//! Host ports obey NetworkPolicies on every path, and need neither Docker's rules nor a running agent.

use serde_json::{Value, json};
use skiff_tests::given;

use super::{apply, eventually, gets, install};

fn pod(name: &str, ports: &Value) -> Value {
    let mut pod = given::pod(name, "echo ok >/index.html; exec httpd -f");
    pod["spec"]["containers"][0]["ports"] = ports.clone();
    pod
}

fn policy(ingress: &Value) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "port"},
        "spec": {"podSelector": {"matchLabels": {"app": "port"}}, "ingress": ingress}})
}

mod full {
    use super::*;

    #[test]
    fn a_policy_closes_every_path_to_a_host_port() {
        let site = install();
        let node = site.machines.hosts().address(0);
        let (v4, v6) = (&format!("{node}:8080"), "[fd00:5::1]:8080");
        let from_pod =
            |name: &str| format!("skiff exec {name} -- busybox timeout 3 wget -qO- {v4}");
        let from_host = &format!(
            "for to in {v4} '{v6}' 127.0.0.1:8080 '[::1]:8080' 127.0.0.1:8081; do curl -sSfgm 5 $to; done"
        );
        let ports = json!([{"containerPort": 80, "hostPort": 8080}, {"containerPort": 80, "hostPort": 8081, "hostIP": "127.0.0.1"}]);
        apply(&site, &pod("port", &ports));
        apply(&site, &pod("taken", &json!([{"containerPort": 80, "hostPort": 22}])));
        gets(&site, v4, "200");
        gets(&site, v6, "200");
        gets(&site, &format!("{node}:8081"), "000");
        eventually(&site, &from_pod("web"));
        eventually(&site, &from_pod("port"));
        eventually(&site, "skiff why pod/taken -o json | grep HostPortTaken");

        apply(&site, &policy(&json!([])));
        gets(&site, v4, "000");
        gets(&site, v6, "000");
        site.machines.shell(0, &from_pod("web")).result().unwrap_err();
        site.shell(0, from_host);
        site.shell(0, "systemctl stop skiff-agent; nft flush ruleset");
        gets(&site, v4, "000");
        site.shell(0, from_host);

        site.shell(0, "systemctl start skiff-agent");
        apply(&site, &policy(&json!([{"from": [{"ipBlock": {"cidr": "fd00:5::/64"}}]}])));
        gets(&site, v6, "200");
        gets(&site, v4, "000");
        let ports = json!([{"containerPort": 80, "hostPort": 53}, {"containerPort": 80, "hostPort": 53, "protocol": "UDP"}]);
        apply(&site, &pod("dns", &ports));
        gets(&site, &format!("{node}:53"), "200");
        eventually(&site, "skiff exec dns -- wget -qO- http://web");

        let report = site.shell(0, "skiff doctor | tr -s ' '");
        for row in [
            "8080/tcp 0.0.0.0, :: pod default/port (hostPort)",
            "80/tcp 0.0.0.0, :: the gateway: ingress default/web",
            "22/tcp 0.0.0.0, :: another",
        ] {
            assert!(report.contains(row), "{row}: {report}");
        }
        assert!(!report.split_whitespace().any(|word| word.starts_with("8081/")), "{report}");
        site.shell(0, "skiff delete pod port");
        eventually(&site, "! ss -Hltn | grep :8080");
    }
}
