//! The campaign's work on replicated claims: those that exist only during one round, and the closing check of
//! PostgreSQL's files.

use std::collections::BTreeSet;

use serde_json::json;

use super::checks::{Check, require};
use super::lab::{Lab, SETUP_MAX, preference_for};
use crate::cluster::text;
use crate::{given, postgres, wait};

/// The StatefulSet whose pod is stopped before the fault.
pub(super) const IDLE: &str = "idle";
/// The StatefulSet whose pod uses up the inodes of its claim.
pub(super) const FILES: &str = "files";

impl Lab {
    /// Starts the StatefulSet `name` on a machine, with a replicated claim that has one file.
    pub(super) fn add_claim(&self, name: &str, machine: usize) {
        let mut set = given::stateful_set(name, given::FOREVER, "replicated", "64Mi");
        set["spec"]["template"]["spec"]["affinity"] = preference_for(machine);
        self.apply(&set);
        self.insist(&in_pod(name, "echo kept >/data/file; busybox sync -f /data"));
        wait::until("the new claim is in sync", SETUP_MAX, || {
            let holders = self.in_sync_copies(&format!("data-{name}-0"))?;
            require(holders.len() == 2 && holders.contains(&machine), || {
                format!("its copies are on {holders:?}")
            })
        });
    }

    /// Stops the pod of [`IDLE`], so that nothing reads or writes its volume.
    pub(super) fn stop_idle_pod(&self) {
        self.insist(&format!("skiff scale statefulset/{IDLE} --replicas 0"));
        wait::until("the idle volume is closed", SETUP_MAX, || {
            let copies = self.copies_of(&format!("data-{IDLE}-0"))?;
            require(!copies.is_open, || format!("{copies:?}"))
        });
    }

    fn in_sync_copies(&self, claim: &str) -> Result<Vec<usize>, String> {
        let copies = self.copies_of(claim)?;
        Ok([vec![copies.primary], copies.secondaries].concat())
    }

    /// Whether the idle volume has two copies in sync, of which none is on this machine.
    pub(super) fn has_rebuilt_idle_copy(&self, machine: usize) -> Check {
        let holders = self.in_sync_copies(&format!("data-{IDLE}-0"))?;
        require(holders.len() == 2 && !holders.contains(&machine), || {
            format!("the idle volume's copies are on {holders:?}")
        })
    }

    /// Whether the claim of [`Self::add_claim`] still has its file, and takes a new one.
    pub(super) fn has_kept_claim(&self, name: &str) -> Check {
        let check = in_pod(name, "busybox grep kept /data/file && echo >/data/new");
        let script = format!("skiff scale statefulset/{name} --replicas 1; {check}");
        self.shell(self.operator, &script).result().map(drop)
    }

    /// Undoes [`Self::add_claim`].
    pub(super) fn remove_claim(&self, name: &str) {
        self.insist(&format!(
            "skiff delete statefulset/{name} pvc/data-{name}-0 --ignore-not-found"
        ));
        self.insist(&format!("skiff volume purge data-{name}-0"));
    }

    /// Stops PostgreSQL, and verifies the checksum of each of its pages on both copies. Queries would not do that for
    /// the pages that it has in memory.
    pub(super) fn has_good_checksums(&self) -> Check {
        let [primary, secondary, _] = wait::until("in sync", SETUP_MAX, || self.copies());
        let holders = BTreeSet::from([primary, secondary]);
        self.insist("skiff delete statefulset/db --ignore-not-found --cascade=foreground");
        holders.into_iter().try_for_each(|machine| {
            let name = format!("checksums-m{machine}");
            let mut pod = given::pod(&name, "exec pg_checksums --check /data/pg");
            let spec = &mut pod["spec"];
            spec["restartPolicy"] = json!("Never");
            spec["nodeSelector"] = json!({"kubernetes.io/hostname": format!("m{machine}")});
            spec["volumes"] =
                json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data-db-0"}}]);
            spec["containers"][0]["image"] = json!(postgres::IMAGE);
            spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
            self.apply(&pod);
            let has_passed = wait::until("pg_checksums ends", SETUP_MAX, || {
                match &*text(&self.query(&format!("get pod {name}"))?["status"]["phase"]) {
                    "Succeeded" => Ok(true),
                    "Failed" => Ok(false),
                    phase => Err(phase.to_owned()),
                }
            });
            let log = self.shell(self.operator, &format!("skiff logs {name}")).out;
            let log = log.split_whitespace().collect::<Vec<_>>().join(" ");
            self.note(&format!("m{machine}: {log:.200}"));
            require(has_passed, || format!("pg_checksums on m{machine}: {log}"))
        })
    }
}

fn in_pod(name: &str, script: &str) -> String {
    format!("timeout 120 skiff exec {name}-0 -- sh -c '{script}'")
}

pub(super) fn use_up_inodes(lab: &mut Lab, _machine: usize) {
    // Without the sync, a second fault that ends the volume's process would take the files back.
    let script = "busybox mkdir -p /data/many; cd /data/many; busybox touch $(busybox seq 5000) 2>/dev/null; \
        busybox sync -f . && [ $(busybox stat -f -c %d .) = 0 ]";
    lab.insist(&in_pod(FILES, script));
}

pub(super) fn free_inodes(lab: &mut Lab, _machine: usize) {
    lab.insist(&in_pod(FILES, "busybox rm -rf /data/many && busybox sync -f /data"));
}
