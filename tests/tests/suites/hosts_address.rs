//! Tests of addresses: `--tls-san`, Services of type LoadBalancer, address pools and the virtual IP.

mod balancer;
mod dns;
mod full;
mod virtual_ip;

use std::process::Command;
use std::time::Duration;

use skiff_tests::cluster::{Cluster, items, text};
use skiff_tests::hosts::Hosts;
use skiff_tests::kubectl::Kubectl;
use skiff_tests::wait;
use skiff_tests::world::{CurlOutcome, curl};

/// Timeout for all waits. It is long because the machine may be busy.
const SOON: Duration = Duration::from_secs(60);

#[test]
fn the_certificate_follows_the_list_of_names() {
    let mut cluster = Cluster::server();
    let kubectl = newest_kubectl(&cluster);
    let cases = [("api.example,192.0.2.7", [true, true]), ("api.example", [true, false])];
    for (names, expected) in cases {
        cluster.server.terminate(SOON);
        cluster.start_server_with(&[("SKIFF_TLS_SAN", names)]);
        cluster.wait_until_up();
        for (name, is_covered) in ["api.example", "192.0.2.7"].into_iter().zip(expected) {
            let said = kubectl.run(&format!("--tls-server-name {name} get --raw /readyz"));
            let is_refused = said.err.contains("certificate is valid for");
            assert_eq!(
                (said.code == 0, is_refused),
                (is_covered, !is_covered),
                "{names}, {name}: {said:?}"
            );
        }
    }
    let unused = cluster.temp_dir().join("unused");
    let refusals = [
        ("--tls-san https://api.example", "without a scheme"),
        ("--virtual-ip 224.0.0.1", "multicast"),
        ("--virtual-ip 192.0.2.7", "listens only on loopback"),
    ];
    for (flags, words) in refusals {
        let line = format!("server --listen 127.0.0.1:0 --data-dir {} {flags}", unused.display());
        let said = cluster.skiff(&line).refused();
        assert!(said.contains(words) && !unused.exists(), "{flags}: {said}");
    }
}

fn newest_kubectl(cluster: &Cluster) -> Kubectl {
    Kubectl::all(&cluster.kubeconfig()).pop().expect("a kubectl")
}

/// An unused address in the hosts' subnet.
fn spare(hosts: &Hosts, last_octet: u8) -> String {
    let own = hosts.own_address();
    let (subnet, _) = own.rsplit_once('.').expect("an IPv4 address");
    format!("{subnet}.{last_octet}")
}

/// Runs `curl` in the test's own network namespace, which is on the hosts' switch.
fn fetch(args: &[&str]) -> CurlOutcome {
    curl(Command::new("curl"), &[&["--noproxy", "*"], args].concat())
}

/// Those of the hosts in `among` that have the address. Each is asked twice, so that a move during the check does not
/// look like two holders.
fn holders(hosts: &Hosts, among: &[usize], address: &str) -> Vec<usize> {
    let has =
        |host: &usize| hosts.run_on(*host, "ip -4 -o address").contains(&format!(" {address}/"));
    let first: Vec<usize> = among.iter().copied().filter(has).collect();
    first.into_iter().filter(has).collect()
}

/// Waits until one of the hosts in `wanted` has the address. Fails at once if two of those in `reachable` have it.
fn wait_for_holder(hosts: &Hosts, reachable: &[usize], wanted: &[usize], address: &str) -> usize {
    wait::until(&format!("one of the hosts {wanted:?} has {address}"), SOON, || {
        let found = holders(hosts, reachable, address);
        assert!(found.len() < 2, "the hosts {found:?} all have {address}");
        let holder = found.first().copied().filter(|host| wanted.contains(host));
        holder.ok_or_else(|| format!("it is on {found:?}"))
    })
}

/// Waits for an Event in `default` about the object `name`, with these words in its message.
fn wait_for_event(cluster: &Cluster, name: &str, words: &str) {
    wait::until(&format!("an Event about {name} says {words:?}"), SOON, || {
        let events = cluster.api().get("/api/v1/namespaces/default/events");
        let about = items(&events).filter(|event| event["involvedObject"]["name"] == name);
        let messages: Vec<String> = about.map(|event| text(&event["message"])).collect();
        if messages.iter().any(|message| message.contains(words)) {
            Ok(())
        } else {
            Err(format!("{messages:?}"))
        }
    });
}
