//! Tests what a neighbour of an installed machine reaches, and how its connections end.

mod downloads;
mod host_ports;
mod layouts;

use std::path::Path;
use std::time::Duration;

use skiff_tests::hosts::Hosts;
use skiff_tests::machines::Machines;
use skiff_tests::{skiff, wait};

use crate::hosts_restart::Site;

const NEIGHBOUR: usize = 1;
const SOON: Duration = Duration::from_secs(120);

/// One machine and its neighbour, with both address families.
fn install() -> Site {
    let hosts = Hosts::new(2);
    hosts.add_ipv6(0, "eth0");
    hosts.add_ipv6(NEIGHBOUR, "eth0");
    Site::install_on(Machines::boot_first(hosts, 1, Vec::new()))
}

fn apply(site: &Site, object: &serde_json::Value) {
    std::fs::write(site.machines.path(0, "/root/object.json"), object.to_string())
        .expect("write a manifest");
    site.shell(0, "skiff apply -f object.json");
}

/// Repeats a script on the first machine until it succeeds.
fn eventually(site: &Site, script: &str) -> String {
    wait::until(script, SOON, || site.machines.shell(0, script).result())
}

/// Waits until a request of the neighbour gets this status. `000` means no response.
fn gets(site: &Site, arguments: &str, status: &str) {
    wait::until(&format!("{arguments} gets {status}"), SOON, || {
        let mut curl = site.machines.hosts().command(NEIGHBOUR, Path::new("curl"));
        curl.args("-sgm 2 --noproxy * -o /dev/null -w %{http_code} -H Host:web.example".split(' '));
        let seen = skiff::run(curl.args(arguments.split(' '))).out;
        (seen == status).then_some(()).ok_or(seen)
    });
}

#[test]
fn a_neighbour_reaches_the_gateway_over_both_families_and_pods_only_if_allowed() {
    let site = install();
    let hosts = site.machines.hosts();
    let (node, neighbour) = (hosts.address(0), hosts.address(NEIGHBOUR));
    let _nothing = hosts.run_on(NEIGHBOUR, &format!("ip route add 10.42.0.0/15 via {node}"));
    let pod = site.shell(0, "skiff get pod web -o jsonpath={.status.podIP}");
    let service = site.shell(0, "skiff get service web -o jsonpath={.spec.clusterIP}");
    gets(&site, "[fd00:5::1]", "200");
    gets(&site, &pod, "000");
    gets(&site, &service, "000");
    gets(&site, "-k https://[fd00:5::1]:6443/version", "200");

    // The settings of an older cluster.
    site.shell(0, "skiff annotate configmap skiff-network -n kube-system network.skiff.io/closed-");
    site.shell(0, "systemctl restart skiff-agent");
    gets(&site, &pod, "200");
    site.shell(0, r#"skiff status -o json | grep -om1 'skiff annotate[^"]*=true' | sh -e"#);
    gets(&site, &pod, "000");

    let flags = format!(
        "--allow-pod-access-from {neighbour}/32 --gateway-trusted-proxies 192.0.2.9,{neighbour} --gateway-proxy-protocol"
    );
    site.shell(0, &format!("skiff install server {flags} '--gateway=[::]:80'"));
    gets(&site, &service, "200");
    gets(&site, &format!("--haproxy-protocol {node}"), "200");
    gets(&site, &node, "000");
    gets(&site, "[fd00:5::1]", "200");
}
