//! The example on installed machines: the loss of its database's host, and a name that is set up after the deployment.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde_json::json;
use skiff_tests::clients::{fixture, installed};
use skiff_tests::dockerd::{Dockerd, Forwarding, Version};
use skiff_tests::hosts::Hosts;
use skiff_tests::machines::Machines;
use skiff_tests::pebble::{NEW_ORDER, Pebble};
use skiff_tests::skiff::{CommandOutput, binary, run};
use skiff_tests::{netns, stand_ins, wait};

/// A failover on a busy machine.
pub(super) const RECOVERY_MAX: Duration = Duration::from_secs(180);

/// Machines, and a developer's host beside them.
pub(super) struct Site {
    pub(super) dockerd: Dockerd,
    pub(super) home: tempfile::TempDir,
    pub(super) machines: Machines,
}

impl Site {
    /// Installs a server on each machine, with that machine's flags.
    pub(super) fn install(flags: &[&str]) -> Self {
        let machines = Machines::boot_with_disks(Hosts::new(flags.len() + 1), flags.len(), 3000);
        machines.download_skiff(0);
        machines.shell(0, "./skiff install server").ok();
        for (number, flags) in flags.iter().enumerate().skip(1) {
            let address = machines.hosts().address(number);
            machines
                .shell(0, &format!("skiff node add root@{address} --server-role -- {flags}"))
                .ok();
        }
        let site = Self {
            dockerd: Dockerd::on(machines.hosts(), flags.len(), Forwarding::Off, Version::Newest),
            home: tempfile::tempdir().expect("a temporary directory"),
            machines,
        };
        site.shell(1, "prepare 1").ok();
        site
    }

    /// Runs a script on the developer's host, which uses the server and the gateway of one machine.
    pub(super) fn shell(&self, machine: usize, script: &str) -> CommandOutput {
        let machine = machine.min(self.machines.count() - 1);
        let hosts = self.machines.hosts();
        let address = hosts.address(machine);
        let print = format!(
            "sed -E 's#(server\"?: \"?https://)[^:]*#\\1{address}#' /etc/skiff/admin.kubeconfig"
        );
        let kubeconfig = self.home.path().join("kubeconfig");
        std::fs::write(&kubeconfig, self.machines.shell(machine, &print).ok())
            .expect("write the kubeconfig");
        let mut shell = hosts.command(self.machines.count(), Path::new("bash"));
        shell.args(["-e", "-c", script]).stdin(Stdio::null());
        shell.env("BASH_ENV", fixture("developer.sh")).env("HOME", self.home.path());
        shell.env("KUBECONFIG", kubeconfig).env("SKIFF_BIN", binary());
        shell.env("BUILDX", installed("docker-buildx/docker-buildx"));
        run(shell.env("GATEWAY", address).env("DOCKER_HOST", self.dockerd.url()))
    }
}

/// The third machine gets these flags.
fn keeps_every_order_through_a_power_cut(third: &str) {
    let mut site = Site::install(&["", "", third]);
    stand_ins::import(&site.dockerd.docker());
    stand_ins::copy_example(&site.home.path().join("store"));
    let deploy = format!(
        r#"cd ~/store; skiff image load {}
        echo 'volumes: {{database: &v {{x-skiff: {{copies: 2, size: 200m}}}}, queue: *v, uploads: *v}}' >compose.override.yaml
        skiff compose up --build --node m0"#,
        stand_ins::SERVERS
    );
    site.shell(1, &deploy).ok();
    wait::until("all copies are in sync", RECOVERY_MAX, || {
        site.shell(
            1,
            "[ $(skiff volume ls | grep -ci 'in sync') = 3 ] || { skiff volume ls; false; }",
        )
        .result()
    });
    let order = r#"curl -fsSm 5 --connect-to "::$GATEWAY:" store.test/orders -d"#;
    let before = format!(
        "cd ~/store; skiff compose exec web sh -c 'echo unsynced >/uploads/note'; sleep 25
        for item in $(seq 20); do {order} item=bread-$item; done"
    );
    site.shell(1, &before).ok();
    site.machines.power_off(0);
    wait::until("the store takes an order again", RECOVERY_MAX, || {
        site.shell(1, &format!("{order} item=cake")).result()
    });
    let after = "cd ~/store; [ $(get store.test/orders | grep -o bread- | wc -l) = 20 ]
        says unsynced skiff compose exec web cat /uploads/note";
    site.shell(1, after).ok();
}

#[test]
fn the_example_survives_a_power_cut() {
    keeps_every_order_through_a_power_cut("");
}

#[test]
fn the_example_survives_a_power_cut_on_two_workers_and_a_server() {
    keeps_every_order_through_a_power_cut("--no-agent");
}

#[test]
fn a_certificate_is_ordered_only_once_its_name_leads_here() {
    let site = Site::install(&[""]);
    let hosts = site.machines.hosts();
    let pebble = netns::inside(&hosts.namespace_file(0), || {
        Pebble::start(["127.0.0.1:80", "127.0.0.1:443"], false)
    });
    let directory = pebble.directory().replace("127.0.0.1", "ca.test");
    let settings = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "skiff-acme", "namespace": "kube-system"},
        "data": {"directory": directory, "ca.crt": pebble.ca}});
    std::fs::write(site.home.path().join("acme.json"), settings.to_string()).unwrap();
    let resolve = |address: &str, name: &str| {
        let script = format!(
            "all=$(grep -v {name} /etc/hosts); printf '%s\\n{address} {name}\\n' \"$all\" >/etc/hosts"
        );
        site.machines.shell(0, &script).ok();
    };
    resolve("0.0.0.0", "ca.test");
    let deploy = "skiff deploy --host shop.example.org --acme-email ann@example.org";
    site.shell(0, &format!("skiff apply -f ~/acme.json; fails 'has no DNS record' {deploy}")).ok();
    resolve(&hosts.address(1), "shop.example.org");
    let parked = format!(
        "busybox httpd -f -p 80 & trap \"kill $!\" EXIT; fails 'another server answers' {deploy}"
    );
    site.shell(0, &parked).ok();
    assert!(pebble.front.seen(NEW_ORDER).is_empty());
    resolve(&hosts.address(0), "shop.example.org");
    wait::until("the certificate is issued", RECOVERY_MAX, || {
        site.shell(0, "says CertificateIssued skiff get events").result()
    });
}
