//! README's installation on the networks that providers offer. 198.51.100.0/24 stands for public addresses.

use std::process::Command;

use serde_json::json;
use skiff_tests::capture::Capture;
use skiff_tests::hosts::Hosts;
use skiff_tests::machines::Machines;
use skiff_tests::{clients, given, skiff};

use super::{apply, eventually};
use crate::hosts_restart::Site;

const PAYLOAD: &str = "a-pod-s-payload";

#[derive(Clone, Copy, PartialEq)]
enum Layout {
    PublicAndPrivate,
    PublicOnly,
    Nat,
}

fn public(number: usize) -> String {
    format!("198.51.100.{}", 11 + number)
}

/// Makes `eth0` the link toward the public network.
fn connect(hosts: &Hosts, number: usize, layout: Layout) {
    let public = public(number);
    let (own, router) = match layout {
        Layout::Nat => (format!("192.168.{number}.2"), format!("192.168.{number}.1")),
        Layout::PublicAndPrivate | Layout::PublicOnly => {
            (public.clone(), "198.51.100.1".to_owned())
        }
    };
    let on_host = format!(
        "ip address flush eth0; ip address add {own}/24 dev eth0; ip route replace default via {router}"
    );
    let on_switch = match layout {
        Layout::Nat => format!(
            "ip link set port{number} nomaster; ip address add {router}/24 dev port{number}
            nft 'table nat{number} {{
                chain in {{ type nat hook prerouting priority -100; ip daddr {own} drop; ip daddr {public} dnat to {own}; }}
                chain out {{ type nat hook postrouting priority 100; ip saddr {own} snat to {public}; }}
            }}'"
        ),
        Layout::PublicAndPrivate | Layout::PublicOnly => format!("ip address replace {router}/24 dev br0"),
    };
    for (namespace, script) in
        [(hosts.namespace_file(number), on_host), (hosts.switch_file(), on_switch)]
    {
        let mut shell = Command::new("nsenter");
        shell.arg(format!("--net={}", namespace.display()));
        skiff::run(shell.args(["sh", "-ec", &script])).ok();
    }
    if layout == Layout::PublicAndPrivate {
        hosts.add_public_link(number);
    }
}

/// Installs the cluster, and checks its addresses and its traffic.
fn install(layout: Layout, count: usize) -> Site {
    let hosts = Hosts::new(count);
    (0..count).for_each(|number| connect(&hosts, number, layout));
    let site = Site { machines: Machines::boot(hosts) };
    let internal = |number: usize| match layout {
        Layout::PublicAndPrivate => site.machines.hosts().public_address(number),
        Layout::PublicOnly | Layout::Nat => public(number),
    };
    for number in 0..count {
        let program = clients::installed("wireguard-go/root/usr/bin/wireguard-go");
        std::fs::copy(program, site.machines.path(number, "/usr/bin/wireguard-go"))
            .expect("install wireguard-go");
        site.machines.docker(number).busybox_image(given::BUSYBOX);
    }
    site.machines.download_skiff(0);
    println!("{}", site.shell(0, "./skiff install server 2>&1"));
    let add = |number: usize| format!("skiff node add root@{} --server-role", internal(number));
    site.shell(1, "ip route add 10.43.7.0/24 dev eth0");
    let said = site.machines.shell(0, &add(1)).refused();
    assert!(said.contains("10.43.7.0/24 overlaps"), "{said}");
    site.shell(1, "test ! -e /etc/skiff/agent.yaml; ip route del 10.43.7.0/24");
    for number in 1..count {
        let said = site.shell(0, &format!("{} 2>&1", add(number)));
        assert!(said.contains(&format!("reach this one at {}", internal(number))), "{said}");
    }
    for number in 0..count {
        eventually(
            &site,
            &format!(
                "skiff get node m{number} -o wide | grep '{} *{}'",
                internal(number),
                public(number)
            ),
        );
    }
    publish(&site);
    let capture = Capture::of_link(site.machines.hosts(), "port1");
    fetch_from_pod(&site);
    assert!(!capture.finish().iter().any(|packet| packet.contains(PAYLOAD)));
    eventually(&site, "skiff status >&2");
    site
}

/// Starts a client on the first machine and a server on the second, and publishes the server on all.
fn publish(site: &Site) {
    for (name, node) in [("client", "m0"), ("web", "m1")] {
        let mut pod = given::pod(name, &format!("echo {PAYLOAD} >/index.html; exec httpd -f"));
        pod["spec"]["nodeName"] = json!(node);
        apply(site, &pod);
    }
    apply(
        site,
        &json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"},
        "spec": {"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": 81, "targetPort": 80}]}}),
    );
    apply(
        site,
        &json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "web"},
        "spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 81}}}}}),
    );
    let all: Vec<_> = (0..site.machines.count()).map(public).collect();
    for (kind, port) in [("service", 81), ("ingress", 80)] {
        eventually(site, &format!("skiff get {kind} web | grep {}", all.join(",")));
        let capture = Capture::of_link(site.machines.hosts(), "port1");
        for address in &all {
            eventually(site, &format!("curl -sSfm 3 {address}:{port}"));
        }
        assert!(
            capture.finish().iter().any(|packet| packet.contains(PAYLOAD)),
            "the capture sees what is published"
        );
    }
}

fn fetch_from_pod(site: &Site) {
    eventually(
        site,
        &format!("skiff exec client -- busybox timeout 3 wget -qO- web:81 | grep {PAYLOAD}"),
    );
}

mod full {
    use super::*;

    #[test]
    fn the_private_link_is_preferred_and_a_dead_public_one_is_reported() {
        let site = install(Layout::PublicAndPrivate, 3);
        let private = site.machines.hosts().public_address(1);
        site.shell(0, &format!("curl -sSfm 9 {private}:81"));
        let mut neighbour = Command::new("nsenter");
        neighbour.arg(format!("--net={}", site.machines.hosts().switch_file().display()));
        let script = format!(
            "ip route add {private} via {0}; for to in {0} {private}; do curl -sm 3 --noproxy '*' $to:81; done",
            public(1)
        );
        assert_eq!(skiff::run(neighbour.args(["sh", "-c", &script])).out.trim(), PAYLOAD);

        site.machines.hosts().plug(1, "down");
        eventually(&site, "skiff status | grep LinkSilent");
        site.machines.hosts().plug(1, "up");
        eventually(&site, "skiff status >&2");
    }

    #[test]
    fn public_addresses_get_wireguard() {
        let site = install(Layout::PublicOnly, 3);
        (0..3).for_each(|number| drop(site.shell(number, "skiff install agent --network auto")));
        eventually(&site, "skiff status -o json | grep TrafficUnencrypted");
    }

    #[test]
    fn vxlan_works_behind_nat_too() {
        let site = install(Layout::Nat, 3);
        (0..3).for_each(|number| drop(site.shell(number, "skiff install agent --network vxlan")));
        eventually(&site, "ip route | grep skvx");
        fetch_from_pod(&site);
    }

    #[test]
    fn machines_behind_nat_form_an_encrypted_cluster() {
        install(Layout::Nat, 2);
    }
}
