//! Runs `skiff upgrade` and its rollback on an installed cluster of a release, while PostgreSQL takes writes on
//! a replicated volume.

use std::thread;
use std::time::Instant;

use serde_json::json;
use skiff_tests::api::Api;
use skiff_tests::clients::installed;
use skiff_tests::disk::Disk;
use skiff_tests::hosts::Hosts;
use skiff_tests::machines::Machines;
use skiff_tests::postgres::{self, Client, Load};
use skiff_tests::skiff::with_binary;
use skiff_tests::wait;

use crate::hosts_restart::Site;
use crate::hosts_upgrade::{assert_services_run, build_id, containers};

const PORT: u16 = 30432;
const DISK_MB: u64 = 4096;

#[test]
fn format_11_is_upgraded_and_rolled_back_with_no_failed_request_or_lost_write() {
    upgrade_and_roll_back("release-11/skiff");
}

#[test]
fn format_12_is_upgraded_and_rolled_back_with_no_failed_request_or_lost_write() {
    upgrade_and_roll_back("release-12/skiff");
}

fn upgrade_and_roll_back(release: &str) {
    // Only machines with their own disks have the devices that replicated volumes need.
    let disks = Vec::from_iter((0..3).map(|_| Disk::new(DISK_MB)));
    let machines = Machines::boot_first(Hosts::new(3), 3, disks);
    let site = with_binary(&installed(release), || Site::install_on(machines));
    let old = build_id(&site, "skiff");
    site.machines.download_skiff(0);
    let new = build_id(&site, "skiff");
    let database = start_database(&site);
    let load = Load::light(std::slice::from_ref(&database));
    let traffic = site.traffic();
    let before = containers(&site);

    for (command, build) in [
        ("skiff upgrade skiff", &new),
        ("skiff upgrade --rollback", &old),
    ] {
        thread::scope(|scope| {
            let running = scope.spawn(|| site.shell(0, command));
            while !running.is_finished() {
                database.pgbench(1, 5).expect(command);
            }
        });
        traffic.assert_no_failure(&format!("during `{command}`"));
        assert_services_run(&site, build);
        assert_eq!(containers(&site), before);
        load.wait_for_commit(Instant::now());
        wait_until_in_sync(&site);
    }

    // The other copy has taken writes under both versions.
    let node = || site.shell(0, "skiff get pod db-0 -o jsonpath={.spec.nodeName}");
    let first = node();
    site.shell(0, &format!("skiff cordon {first}; skiff delete pod db-0"));
    load.wait_for_commit(Instant::now());
    assert_ne!(node(), first);
    database.check(&load.acknowledged()).expect("the data");
}

fn start_database(site: &Site) -> Client {
    (0..3).for_each(|number| postgres::import_image(&site.machines.docker(number)));
    let address = site.machines.hosts().address(0);
    let api = Api::new(site.identity(0, &address));
    let set = postgres::stateful_set("db", "replicated", "512Mi");
    api.create("/apis/apps/v1/namespaces/default/statefulsets", &set);
    let service = json!({"metadata": {"name": "db"},
        "spec": {"type": "NodePort", "selector": {"app": "db"}, "ports": [{"port": 5432, "nodePort": PORT}]}});
    api.create("/api/v1/namespaces/default/services", &service);
    let database = Client::at(&address, PORT);
    database.initialize(1);
    wait_until_in_sync(site);
    database
}

fn wait_until_in_sync(site: &Site) {
    wait::until("both copies are in sync", postgres::UP_MAX, || {
        let listed = site.machines.shell(0, "skiff volume ls").result()?;
        listed.contains("in sync").then_some(()).ok_or(listed)
    });
}
