//! Upgrades a stock machine while a pod has the NFS and in-memory volumes that earlier releases mounted in `/dev/shm`.

use skiff_tests::clients::installed;
use skiff_tests::guest::{Debian, Guest, Image};
use skiff_tests::hosts::Hosts;

use crate::full::stock::site::{self, ALL, CONTAINER};

#[test]
fn volumes_of_format_12_survive_a_logout_after_the_upgrade_and_after_its_rollback() {
    let hosts = Hosts::new(2);
    let guest = Guest::boot(&hosts, 1, Debian::V13, Image::WithDocker);
    guest.copy_program(&installed("release-12/skiff"), "previous");
    guest.download_skiff();
    guest.admin("sudo ./previous install server").ok();
    // The old release would lose the files at the end of the session that starts the site.
    guest.root("loginctl enable-linger admin").ok();
    site::start(&guest);
    let in_dev_shm = "grep -c ' /dev/shm/skiff' /proc/mounts || true";
    assert_eq!(guest.root(in_dev_shm).ok(), "2\n");
    let container = guest.root(CONTAINER).ok();

    // An NFS server that is down must not hold up the upgrade.
    guest.root("systemctl stop nfs-server").ok();
    guest.root("skiff upgrade /home/admin/skiff").ok();
    assert_eq!(guest.root(in_dev_shm).ok(), "0\n");
    let resume = "systemctl start nfs-server; loginctl disable-linger admin";
    guest.root(resume).ok();
    guest.log_in_and_out();
    site::assert_serves(&guest, ALL, "after the upgrade");
    assert_eq!(guest.root(CONTAINER).ok(), container);
    site::restart_container(&guest);
    site::assert_serves(&guest, ALL, "in a new container");

    // Under emulation, a request of the command can time out while the server restarts. The agent goes first.
    guest.root("skiff upgrade --rollback");
    guest.eventually(
        "cmp /proc/$(systemctl show --value -p MainPID skiff-agent)/exe ~admin/previous",
    );
    site::restart_container(&guest);
    guest.log_in_and_out();
    site::assert_serves(&guest, ALL, "after the rollback");
    guest.root("skiff delete deployment site").ok();
    guest.eventually("! ls -d /dev/shm/skiff-*");
    guest.root("cat /srv/export/in/word").ok();
}
