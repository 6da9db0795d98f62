//! The model of the node. It starts the pods, and its site takes an order each second, also the one in which it stops.

use serde_json::json;
use skiff_api::{Kind, Object};
use skiff_engine::object::condition::{self, Condition};
use skiff_engine::{Draft, Write};
use skiff_objects::Pod;

use super::cluster::{Behaviour, Cluster, has, image_of};
use super::invariants;
use crate::release::tests::NAMESPACE;

impl Cluster {
    pub(super) fn run_pods(&mut self) {
        let pods: Vec<_> = self.state.list(Kind::Pod, Some(NAMESPACE)).cloned().collect();
        for pod in &pods {
            if pod.meta().labels.get("app") == Some("web")
                && let Some((_, directory)) = self.starts.get(pod.meta().uid.as_str())
            {
                self.disks.entry(directory.clone()).or_default().orders += 1;
            }
            let is_deleted = pod.meta().deletion.is_some();
            let write = if is_deleted { Some(Write::remove(pod)) } else { self.run_pod(pod) };
            self.apply(write.into_iter().collect());
        }
    }

    /// Acts as the pod's node for one second.
    fn run_pod(&mut self, pod: &Object) -> Option<Write> {
        let mut draft = Draft::of(pod);
        let image = image_of(&draft.value);
        let is_migration = &*pod.key().name == "migrate";
        let uid = pod.meta().uid.as_str();
        if !self.starts.contains_key(uid) {
            // The real scheduler says whether a hold keeps it waiting.
            skiff_engine::schedule::explain(&self.state, pod).ok()?;
            self.starts.insert(uid.to_owned(), (self.now, self.directory()));
            if is_migration {
                invariants::migration_starts(self, &image);
                self.disks.entry(self.directory()).or_default().migrations.push(image.clone());
            } else {
                invariants::service_starts(self, &image);
            }
        }
        let age = self.now.since(self.starts[uid].0).as_secs();
        let duration = if has(&image, Behaviour::SlowMigration) { 40 } else { 2 };
        let (phase, state, restarts) = if is_migration && age >= duration {
            (
                if has(&image, Behaviour::BadMigration) { "Failed" } else { "Succeeded" },
                "terminated",
                0,
            )
        } else if !is_migration && has(&image, Behaviour::NoBoot) && age > 0 {
            ("Running", "waiting", (age / 2).min(3))
        } else {
            ("Running", "running", 0)
        };
        let is_ready = state == "running" && age > 0;
        draft.value["spec"]["nodeName"] = json!("n1");
        let status = Pod::of_mut(&mut draft.value).status_mut();
        status.set_phase(phase);
        let ready = if is_ready { "True" } else { "False" };
        condition::set(
            status,
            &Condition { kind: "Ready", status: ready, reason: "", message: "" },
            self.now,
        );
        draft.value["status"]["containerStatuses"] = json!([{"name": "c", "ready": is_ready, "restartCount": restarts, "state": {state: {}}}]);
        draft.write()
    }
}
