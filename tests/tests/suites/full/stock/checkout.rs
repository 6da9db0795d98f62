//! README's two commands, for a user with sudo. The programs are built outside, because that would take a guest days.

use std::path::Path;
use std::process::Command;

use skiff_tests::clients::installed;
use skiff_tests::guest::{Debian, Guest, Image, SLOWDOWN};
use skiff_tests::hosts::Hosts;
use skiff_tests::skiff::{root, run, target_dir};
use skiff_tests::wait;

const ENABLED: &str = "systemctl list-unit-files --state enabled --no-legend | cut -d' ' -f1";

/// The units of Docker's packages.
const DOCKER_UNITS: [&str; 3] = ["containerd.service", "docker.service", "docker.socket"];

pub(super) fn the_demo_installs_docker_and_serves_the_shop(debian: Debian) {
    let hosts = Hosts::new(2);
    let guest = Guest::boot(&hosts, 1, debian, Image::Fresh);
    let shop = "ls shop/*/release/shop";
    let shop = run(Command::new("sh").args(["-c", shop]).current_dir(target_dir())).ok();
    guest.copy_program(&target_dir().join(shop.trim()), "shop");
    copy_checkout(&guest);
    let before = guest.root(ENABLED).ok();

    let shown = in_checkout(&guest, "SKIFF_SHOP_BIN=~/shop ~/xtask demo shop");
    println!("{shown}");
    let (plan, tour) = shown.split_once("apt-get").expect("an installation");
    assert!(plan.contains("docker.io"), "{plan}");
    assert!(tour.contains("\"tea\""), "{tour}");

    let after = guest.root(ENABLED).ok();
    let mut new: Vec<&str> = after.lines().collect();
    new.retain(|unit| !before.lines().any(|known| known == *unit));
    assert_eq!(new, DOCKER_UNITS);
    let foreign = format!("find {} ! -user admin", root().display());
    assert_eq!(guest.root(&foreign).ok(), "");
}

pub(super) fn tests_pass_on_the_machines_docker_and_on_test_hosts(debian: Debian) {
    let hosts = Hosts::new(2);
    let guest = Guest::boot(&hosts, 1, debian, Image::WithDocker);
    copy_checkout(&guest);
    guest.copy_program(&std::env::current_exe().expect("the own path"), "suites");
    in_checkout(&guest, "~/xtask clients pods");
    // The guest has no route to Debian's mirror.
    let docker = installed("docker-newest");
    let clients = root().join("target/clients");
    guest.copy(docker.parent().expect("a directory"), &["docker-newest"], &clients);
    for test in [
        "pods::containers_have_their_images_user_but_not_its_health_check",
        "harness::full::two_test_hosts_run_a_pod_each",
    ] {
        let shown = in_checkout(&guest, &format!("sudo -E ~/suites --exact {test} 2>&1"));
        assert!(shown.contains(" 1 passed"), "{shown}");
    }
}

/// Copies the checkout to the same path, which the tests' binary contains, and the programs to `/home/admin`.
fn copy_checkout(guest: &Guest) {
    let files = ["Cargo.toml", "manifests", "tests/clients", "xtask"];
    guest.copy(root(), &files, root());
    guest.root(&format!("chown -R admin {}", root().display())).ok();
    guest.copy_program(&target_dir().join("debug/xtask"), "xtask");
    guest.download_skiff();
}

fn in_checkout(guest: &Guest, command: &str) -> String {
    let checkout: &Path = root();
    let variables = format!("SKIFF_BIN=~/skiff {}={SLOWDOWN}", wait::SLOWDOWN);
    let script = format!("cd {}; export {variables}; {command}", checkout.display());
    guest.admin(&script).ok()
}
