//! Two installed machines with a replicated claim lose first the second and then the first, as in `docs/recovery.md`.

use std::time::{Duration, Instant};

use serde_json::json;
use skiff_tests::given::{self, BUSYBOX};
use skiff_tests::hosts::Hosts;
use skiff_tests::machines::Machines;
use skiff_tests::{installed, wait};

/// Timeout for all waits. It is long because the machine may be busy.
const SOON: Duration = Duration::from_secs(90);
/// Only machines with a disk of their own can hold replicated volumes.
const DISK_MB: u64 = 1500;
/// How long a write may wait after the second machine's power cut.
const PAUSE_MAX: Duration = Duration::from_secs(10);

#[test]
fn writes_outlast_the_second_machine_and_a_recovery_goes_on_without_the_first() {
    let mut site = Two::install();
    site.append(0, "a", "a");
    site.shows(0, "skiff status --risks", "`skiff cluster recover` on m1");
    site.refuse_recoveries();

    site.0.power_off(1);
    let cut = Instant::now();
    site.append(0, "b", "ab");
    assert!(cut.elapsed() < PAUSE_MAX, "{:?}", cut.elapsed());
    site.shows(0, "skiff status", "It does not vote, so nothing stops");
    site.0.power_on(1);
    site.wait_until_in_sync(1, "m0,m1");
    site.append(0, "c", "abc");

    site.0.power_off(0);
    let outlook = site.shows(1, "skiff cluster recover", "Nothing was changed");
    assert!(outlook.contains("Claim default/data goes on with the copy on m1"), "{outlook}");
    site.0.shell(1, "skiff cluster recover --yes").ok();
    site.wait_for_pod(1, "m1");
    site.append(1, "d", "abcd");

    site.0.power_on(0);
    let service =
        "systemctl show --value -p ExecMainStatus -p SubState skiff-server | sort | xargs";
    site.shows(0, service, "4 failed");
    site.shows(0, "journalctl -u skiff-server", "the cluster has gone on with server m1");
    site.wait_until_in_sync(1, "m1,m0");
    site.0.shell(0, "mv /var/lib/skiff /var/lib/skiff.old").ok();
    let add = format!("skiff node add root@{} --server-role", site.0.hosts().address(0));
    let added = site.0.shell(1, &add).ok();
    assert!(added.contains("m0 does not vote until there is a third server"), "{added}");
    site.append(0, "e", "abcde");
    site.shows(1, "skiff status", "All is well");
}

struct Two(Machines);

impl Two {
    fn install() -> Self {
        let site = Self(Machines::boot_with_disks(Hosts::new(2), 2, DISK_MB));
        installed::cluster(&site.0, "");
        (0..2).for_each(|number| site.0.docker(number).busybox_image(BUSYBOX));
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
            "spec": {"storageClassName": "replicated", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "64Mi"}}}});
        let mut set = given::deployment("db", 1, given::FOREVER);
        set["kind"] = "StatefulSet".into();
        let pod = &mut set["spec"]["template"]["spec"];
        pod["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
        pod["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
        let list = json!({"apiVersion": "v1", "kind": "List", "items": [claim, set]});
        std::fs::write(site.0.path(0, "/root/db.json"), list.to_string())
            .expect("write the manifest");
        site.0.shell(0, "skiff apply -f /root/db.json").ok();
        site.wait_for_pod(0, "m0");
        site.wait_until_in_sync(0, "m0,m1");
        // Docker does not sync the images that it has just loaded.
        for number in 0..2 {
            site.0.shell(number, "sync -f /var/lib/docker").ok();
        }
        site
    }

    /// Repeats a command on a machine until it prints `words`, and returns its output.
    fn shows(&self, number: usize, line: &str, words: &str) -> String {
        wait::until(&format!("`{line}` shows {words:?}"), SOON, || {
            let output = self.0.shell(number, line);
            let all = output.out + &output.err;
            if all.contains(words) { Ok(all) } else { Err(all) }
        })
    }

    fn wait_for_pod(&self, number: usize, node: &str) {
        self.shows(number, "skiff get pod db-0 -o wide | grep '1/1 *Running'", &format!(" {node}"));
    }

    fn wait_until_in_sync(&self, number: usize, nodes: &str) {
        self.shows(number, "skiff volume ls | grep 'in sync'", nodes);
    }

    /// Durably creates the file `name`, and checks the names of all files.
    fn append(&self, number: usize, name: &str, expected: &str) {
        let script =
            format!("dd if=/dev/urandom of=/data/{name} bs=4k count=8 conv=fsync && ls /data");
        let line = format!("skiff exec db-0 -- busybox sh -c '{script}'");
        assert_eq!(self.0.shell(number, &line).ok().replace('\n', ""), expected);
    }

    fn refuse_recoveries(&self) {
        for number in 0..2 {
            let said = self.0.shell(number, "skiff cluster recover --yes").refused();
            assert!(said.contains("the cluster has a leader"), "{said}");
        }
        self.0.shell(1, "systemctl stop skiff-server").ok();
        let said = self.0.shell(1, "skiff cluster recover --yes --force").refused();
        assert!(said.contains("server m0 still answers"), "{said}");
        self.0.shell(1, "systemctl start skiff-server").ok();
        self.shows(0, "skiff cluster status", "standby");
    }
}
