//! The site of `tests/clients/guest/site.yaml` on a guest that is an installed server, with files in each of its volumes.

use std::path::Path;

use skiff_tests::clients::fixture;
use skiff_tests::docker::DockerCli;
use skiff_tests::given::BUSYBOX;
use skiff_tests::guest::Guest;

/// The volumes whose files outlive the pod, and a reboot.
pub(crate) const DURABLE: &str = "nfs below claim";
pub(crate) const ALL: &str = "nfs below claim memory disk";
/// Prints the ID of the site's container.
pub(crate) const CONTAINER: &str = "docker ps -qf label=io.skiff.container=site | grep .";

/// Exports a directory, starts the site, and writes its files. Needs `nfs-kernel-server`.
pub(crate) fn start(guest: &Guest) {
    let export = "install -d -m 777 /srv/export /srv/export/below
        echo '/srv/export 127.0.0.1(rw,no_root_squash,no_subtree_check)' >/etc/exports; exportfs -a";
    guest.root(export).ok();
    let docker = DockerCli::default();
    docker.busybox_image(BUSYBOX);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let archive = directory.path().join("image.tar");
    let save = ["save", "--output", archive.to_str().expect("text"), BUSYBOX];
    docker.invoke(&save).ok();
    let home = Path::new("/home/admin");
    guest.copy(directory.path(), &["image.tar"], home);
    guest.copy(&fixture("guest"), &["site.yaml"], home);
    // The CLI gives up on a server that is silent for a few seconds, as an emulated one can be.
    guest.eventually("cd /home/admin; skiff image load image.tar; skiff apply -f site.yaml");
    // The files are old enough for any rule of systemd-tmpfiles.
    let write = format!(
        "for v in {ALL}; do mkdir -p /v/$v/in && echo $v >/v/$v/in/word && busybox touch -d 2020-01-01 /v/$v/in/word || exit; done"
    );
    guest.eventually(&format!("skiff exec deploy/site -- sh -c '{write}'"));
    assert_serves(guest, ALL, "at first");
}

/// Waits until the gateway reaches the site, and asserts that these volumes have their files.
pub(crate) fn assert_serves(guest: &Guest, volumes: &str, when: &str) {
    // After a disturbance, an emulated pod can be unready again for a while. curl repeats a 503, but not a 404.
    let curl = "curl -sSf -m 200 --retry 100 --retry-delay 5 --retry-connrefused";
    let read =
        format!("for v in {volumes}; do {curl} http://localhost/$v/in/word || echo lost; done");
    let words = guest.eventually(&read);
    assert_eq!(words.replace('\n', " ").trim(), volumes, "{when}");
}
