//! The example of an address hook that rewrites a DNS record, against BIND.

use std::process::Command;

use skiff_tests::clients::installed;
use skiff_tests::cluster::Cluster;
use skiff_tests::hosts::Hosts;
use skiff_tests::process::Process;
use skiff_tests::skiff::{root, run};
use skiff_tests::wait;
use skiff_tests::world::World;

use super::{SOON, fetch};

const PORT: &str = "15353";

/// Serves the zone `example.test` at the test's own address on the hosts' network. Returns the hook too.
fn start_dns_server(cluster: &Cluster) -> (Process, String) {
    let address = cluster.hosts().own_address();
    let key = cluster.file(
        "key",
        r#"key "hook" { algorithm hmac-sha256; secret "b25seSBmb3IgdGhpcyB0ZXN0"; };"#,
    );
    let zone =
        cluster.file("zone", "$TTL 30\n@ SOA ns admin 1 60 60 60 30\n@ NS ns\nns A 192.0.2.53\n");
    let directory = cluster.temp_dir().display();
    let config = format!(
        r#"include "{key}";
        options {{ directory "{directory}"; pid-file none; session-keyfile none; recursion no; dnssec-validation no; notify no;
            listen-on port {PORT} {{ {address}; }}; listen-on-v6 {{ none; }}; }};
        controls {{ }};
        zone "example.test" {{ type primary; file "{zone}"; update-policy {{ grant hook name www.example.test A; }}; }};"#
    );
    let mut named = Command::new(installed("bind/bin/named"));
    named.args(["-g", "-n", "1", "-c", &cluster.file("named.conf", &config)]);
    let hook = cluster.temp_dir().join("hook");
    std::fs::copy(root().join("manifests/dns/address-hook.sh"), &hook).expect("copy the hook");
    let _path = cluster.file(
        "hook.conf",
        &format!("NAME=www.example.test SERVER={address} PORT={PORT} KEY={key}"),
    );
    (Process::start("named", &mut named, cluster.temp_dir()), hook.display().to_string())
}

/// The host, among these, to which the name leads, once its gateway answers.
fn named_host(hosts: &Hosts, among: &[usize]) -> usize {
    wait::until("the name leads to one working gateway", SOON, || {
        let server = format!("@{}", hosts.own_address());
        let found =
            run(Command::new("dig").args(["+short", "-p", PORT, &server, "www.example.test"]))
                .result()?;
        let host = among
            .iter()
            .find(|host| hosts.address(**host) == found.trim())
            .ok_or_else(|| found.clone())?;
        fetch(&["--max-time", "3", "--no-fail", &format!("http://{}/", found.trim())]).output()?;
        Ok(*host)
    })
}

mod full {
    use super::*;

    #[test]
    fn a_dns_record_follows_the_virtual_ip_to_a_survivor() {
        let mut cluster = Cluster::server_on(Hosts::new(3));
        cluster.server.terminate(SOON);
        cluster.start_server_with(&[("SKIFF_VIRTUAL_IP", "192.0.2.1")]);
        cluster.wait_until_up();
        cluster.join_server();
        cluster.join_server();
        cluster.wait_for_servers(3);
        let (_named, hook) = start_dns_server(&cluster);
        let mut world = World::without_nodes(cluster, 3);
        for host in 0..3 {
            world.start_agent(host, &["--gateway", "--address-hook", &hook]);
        }
        world.cluster.wait_for_nodes(3);
        let lost = named_host(world.hosts(), &[0, 1, 2]);
        world.hosts().plug(lost, "down");
        named_host(world.hosts(), &[(lost + 1) % 3, (lost + 2) % 3]);
    }
}
