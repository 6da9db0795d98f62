//! Installs the package on a fresh machine, and lets the distribution do what it does every day.

use std::path::Path;

use serde_json::Value;
use skiff_tests::guest::{self, Debian, Guest, Image};
use skiff_tests::hosts::Hosts;
use skiff_tests::machines::Machines;
use skiff_tests::wait;

use super::site::{self, ALL, CONTAINER, DURABLE};
use crate::hosts_install::pack;

const APT: &str = "sudo DEBIAN_FRONTEND=noninteractive apt-get -qy";

/// The guest is the server `n1`. The other node, `m0`, shows whether the routes to the guest's pods survive.
pub(super) fn a_site_survives_the_distribution(debian: Debian) {
    let machines = Machines::boot_first(Hosts::new(2), 1, Vec::new());
    let guest = Guest::boot(machines.hosts(), 1, debian, Image::Fresh);
    install(&guest, &machines);
    site::start(&guest);
    read_pods_with_curl(&guest);
    let works = |volumes, when| {
        site::assert_serves(&guest, volumes, when);
        reach_from_the_other_node(&guest, &machines);
        guest.eventually("skiff status | grep 'All is well'");
        println!("the site serves {when}");
    };

    let container = guest.root(CONTAINER).ok();
    guest.log_in_and_out();
    works(ALL, "after a logout");
    guest.root("systemd-tmpfiles --clean").ok();
    works(ALL, "after systemd-tmpfiles");
    reload_systemd(&guest);
    works(ALL, "after daemon-reload");
    guest.root("systemctl restart systemd-networkd").ok();
    works(ALL, "after a restart of networkd");
    assert_eq!(guest.root(CONTAINER).ok(), container);

    let reinstall = format!("{APT} install --reinstall docker.io");
    guest.admin(&reinstall).ok();
    works(ALL, "after a reinstall of Docker");
    fail_docker_on_a_full_disk(&guest);
    works(DURABLE, "after a full disk");
    guest.reboot();
    works(DURABLE, "after a reboot");
}

fn install(guest: &Guest, machines: &Machines) {
    let packages = tempfile::tempdir().expect("a temporary directory");
    let deb = pack(packages.path());
    let deb = deb.file_name().expect("a file").to_str().expect("text");
    guest.copy(packages.path(), &[deb], Path::new("/home/admin"));
    let install = format!(
        "{APT} update; {APT} install ./{deb}; {APT} install --no-install-recommends nfs-kernel-server
        sudo skiff install server"
    );
    guest.admin(&install).ok();

    // The administrator's own access to the second machine.
    let key = machines.shell(0, "cat .ssh/id_ed25519").ok();
    let known = machines.shell(0, "cat /etc/ssh/ssh_known_hosts").ok();
    let access =
        format!("umask 77; cd .ssh; echo '{key}' >id_ed25519; echo '{known}' >known_hosts");
    guest.root(&access).ok();
    let add = format!("skiff node add root@{}", machines.hosts().address(0));
    guest.root(&add).ok();
}

fn read_pods_with_curl(guest: &Guest) {
    let add = "rm -f monitor.pem; skiff user add monitor --read-only --curl monitor.pem";
    let line = guest.eventually(add);
    let pods = line.replace("/skiff/v1/status", "/api/v1/namespaces/default/pods");
    let listed: Value = serde_json::from_str(&guest.root(&pods).ok()).expect("JSON");
    assert_eq!(listed["items"][0]["metadata"]["labels"]["app"], "site");
    assert_eq!(listed["items"][0]["status"]["phase"], "Running");
}

fn reach_from_the_other_node(guest: &Guest, machines: &Machines) {
    let address = guest.eventually("skiff get service site -o jsonpath={.spec.clusterIP}");
    let curl = format!("curl -sSf -m 30 http://{}/claim/in/word", address.trim());
    wait::until(&curl, guest::LIMIT, || machines.shell(0, &curl).result());
}

/// systemd writes the files of a container's cgroup again when it starts any unit after a reload.
fn reload_systemd(guest: &Guest) {
    let setting =
        format!("/sys/fs/cgroup/system.slice/docker-$({CONTAINER})*.scope/memory.oom.group");
    let is_set = format!("grep -x 1 {setting}");
    guest.eventually(&is_set);
    let reload = "systemctl daemon-reload; systemd-run --wait true";
    guest.root(reload).ok();
    guest.eventually(&is_set);
}

/// Debian's unit gives up after three starts in a minute. Nothing starts Docker by hand afterwards. A writer takes the
/// space that Docker's stop and Skiff's ballast free, because Docker would start with that.
fn fail_docker_on_a_full_disk(guest: &Guest) {
    let fill = "systemctl stop docker.socket docker; mkdir /filler; cd /filler; n=0
        for size in 1G 100M 10M 1M 64K 4K; do while fallocate -l $size $((n += 1)); do :; done; done
        systemd-run --unit filler sh -c 'while sleep 1; do cat /dev/zero >>/filler/rest; done'
        sleep 15; systemctl start --no-block docker";
    guest.root(fill).ok();
    let show = "systemctl show --value docker -p";
    guest.eventually(&format!("[ $({show} NRestarts) -gt 3 ]"));
    assert_eq!(guest.root(&format!("{show} StartLimitBurst")).ok(), "3\n");
    guest.root("systemctl stop filler; rm -r /filler").ok();
    guest.eventually("systemctl is-active docker");
}
