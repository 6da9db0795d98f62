//! Runs `skiff upgrade` and its rollback on an installed cluster of the previous release, while PostgreSQL takes writes on
//! a replicated volume. A Compose project serves beside it.

use std::thread;
use std::time::Instant;

use serde_json::json;
use skiff_tests::api::Api;
use skiff_tests::clients::installed;
use skiff_tests::disk::Disk;
use skiff_tests::given::BUSYBOX;
use skiff_tests::hosts::Hosts;
use skiff_tests::machines::Machines;
use skiff_tests::postgres::{self, Client, Load};
use skiff_tests::skiff::with_binary;
use skiff_tests::traffic::Traffic;
use skiff_tests::wait;

use crate::hosts_restart::Site;
use crate::hosts_upgrade::{assert_services_run, build_id, containers};

const PORT: u16 = 30432;
const DISK_MB: u64 = 4096;
const PROJECT_HOST: &str = "project.test";

#[test]
fn version_0_3_is_upgraded_and_rolled_back_with_no_failed_request_or_lost_write() {
    let site = upgrade_and_roll_back();
    // The earlier version still manages its project.
    site.shell(0, "WORD=again skiff compose up");
    let ask = format!("curl -fsS -H 'Host: {PROJECT_HOST}' localhost");
    assert_eq!(site.shell(0, &ask), "again");
    let read = "skiff exec deployment/store -- cat /data/words";
    assert_eq!(site.shell(0, read), "first\nfirst\nagain");
}

/// Deploys a Compose project, and adds its site to the load.
fn traffic_with_a_project(site: &Site) -> Traffic {
    let service = |script: &str| json!({"image": BUSYBOX, "environment": ["WORD"], "command": ["sh", "-c", format!("trap exit TERM; {script} & wait")]});
    let mut page = service("echo $$WORD >/index.html; httpd -f -h /");
    page["deploy"] = json!({"replicas": 2});
    page["x-skiff"] = json!({"host": PROJECT_HOST, "port": 80});
    let mut store = service("echo $$WORD >>/data/words; sleep 9999");
    store["volumes"] = json!(["data:/data"]);
    let project = json!({"services": {"page": page, "store": store}, "volumes": {"data": null}});
    let file = site.machines.path(0, "/root/compose.yaml");
    std::fs::write(file, project.to_string()).expect("write the Compose file");
    let deploy = format!("skiff image load {BUSYBOX}; WORD=first skiff compose up");
    site.shell(0, &deploy);
    let hosts = site.machines.hosts();
    (0..3).fold(site.traffic(), |traffic, number| {
        traffic.gateway(&format!("{}:80", hosts.address(number)), PROJECT_HOST)
    })
}

fn upgrade_and_roll_back() -> Site {
    // Only machines with their own disks have the devices that replicated volumes need.
    let disks: Vec<_> = (0..3).map(|_| Disk::new(DISK_MB)).collect();
    let machines = Machines::boot_first(Hosts::new(3), 3, disks);
    let site = with_binary(&installed("release-0.3.0/skiff"), || Site::install_on(machines));
    let old = build_id(&site, "skiff");
    site.machines.download_skiff(0);
    let new = build_id(&site, "skiff");
    let database = start_database(&site);
    let load = Load::light(std::slice::from_ref(&database));
    let traffic = traffic_with_a_project(&site);

    for (command, build) in [("skiff upgrade skiff", &new), ("skiff upgrade --rollback", &old)] {
        if build == &old {
            // The earlier agents must then let the gateways into a closed project.
            site.shell(0, "WORD=first skiff compose up --isolate");
            wait::until("the former pods are gone", postgres::UP_MAX, || {
                let former = "app in (page,store),!compose.skiff.io/member-of";
                let pods = site.shell(0, &format!("skiff get pods -l '{former}' -o name"));
                pods.is_empty().then_some(()).ok_or(pods)
            });
        }
        let before = containers(&site);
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
    site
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
