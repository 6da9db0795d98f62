//! Takes one claim on three hosts through the commands for replicated volumes, and checks its data after each.

mod damage;
mod full;

use serde_json::json;
use skiff_tests::api::Call;
use skiff_tests::storage_hosts::{Copies, HOSTS, RECOVERY_MAX, StorageHosts};
use skiff_tests::{given, wait};

#[test]
fn a_claim_is_converted_repaired_moved_expanded_rebuilt_promoted_and_trashed() {
    let mut site = Site(StorageHosts::start(None));
    site.apply("64Mi", 1);
    site.append("a", "a");
    site.convert();
    site.repair_damage();
    let moved = site.move_the_secondary(&site.0.wait_until_in_sync("data"));
    site.rebuild(&moved);
    site.promote_a_stale_copy();
    site.restore_and_expand();
    site.trash();
}

struct Site(StorageHosts);

impl Site {
    fn skiff(&self, line: &str) -> String {
        self.0.world.cluster.skiff(line).ok()
    }

    fn refuses(&self, line: &str, why: &str) {
        let output = self.0.world.cluster.skiff(line);
        assert!(
            output.code != 0 && format!("{}{}", output.out, output.err).contains(why),
            "{output:?}"
        );
    }

    fn shows(&self, line: &str, words: &str) {
        wait::until(&format!("`{line}` shows {words:?}"), RECOVERY_MAX, || {
            let output = self.0.world.cluster.skiff(line);
            let all = output.out + &output.err;
            all.contains(words).then_some(()).ok_or(all)
        });
    }

    /// Applies the user's manifest, which always names the class `local`.
    fn apply(&self, size: &str, replicas: usize) {
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
            "spec": {"storageClassName": "local", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}});
        let mut set = given::deployment("db", 1, given::FOREVER);
        (set["kind"], set["spec"]["replicas"]) = ("StatefulSet".into(), replicas.into());
        let pod = &mut set["spec"]["template"]["spec"];
        pod["terminationGracePeriodSeconds"] = 1.into();
        pod["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
        pod["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
        let file = self.0.world.cluster.temp_dir().join("db.json");
        std::fs::write(
            &file,
            json!({"apiVersion": "v1", "kind": "List", "items": [claim, set]}).to_string(),
        )
        .expect("the manifest is written");
        self.skiff(&format!("apply -f {}", file.display()));
        match replicas {
            0 => self.shows("get pod db-0", "not found"),
            _ => self.shows("get pod db-0", "1/1"),
        }
    }

    /// Durably creates the file `name`, and checks the names of all files.
    fn append(&self, name: &str, expected: &str) {
        self.skiff(&format!(
            "exec db-0 -- busybox dd if=/dev/urandom of=/data/{name} bs=4k count=8 conv=fsync"
        ));
        assert_eq!(self.skiff("exec db-0 -- busybox ls /data").replace('\n', ""), expected);
    }

    fn wait_for_removal(&self, host: usize, volume: &Copies) {
        wait::until("the image is deleted", RECOVERY_MAX, || {
            let image = self.0.image(host, volume);
            (!image.exists()).then_some(()).ok_or(format!("{image:?}"))
        });
    }

    /// Fails a host's agent and volume processes. Its server stays, so that two nodes can fail.
    fn fail(&mut self, host: usize) {
        self.0.world.cluster.agent(&format!("n{host}")).kill();
        skiff_tests::cluster::copies::signal(&self.0.data_dir(host), rustix::process::Signal::KILL);
    }

    fn convert(&self) {
        self.refuses("volume convert data", "pod db-0 uses the claim");
        self.apply("64Mi", 0);
        assert!(self.skiff("volume convert data").contains("data is in sync on"));
        self.refuses("volume convert data", "already replicated");
        self.apply("64Mi", 1);
        self.append("b", "ab");
        self.0.wait_until_in_sync("data");
    }

    fn move_the_secondary(&self, before: &Copies) -> Copies {
        let (primary, third) = (before.primary, HOSTS - before.primary - before.secondaries[0]);
        self.refuses(&format!("volume move data n{third} --from n{primary}"), "pod db-0 uses");
        self.skiff(&format!("volume move data n{third}"));
        self.shows("volume ls", &format!("n{primary},n{third} "));
        self.wait_for_removal(before.secondaries[0], before);
        self.0.wait_until_in_sync("data")
    }

    fn rebuild(&mut self, before: &Copies) {
        let lost = before.secondaries[0];
        self.fail(lost);
        self.append("c", "abc");
        self.shows("volume ls", "degraded");
        self.refuses(
            &format!("drain n{} --timeout 1s", before.primary),
            "only in-sync copy of claim data",
        );
        self.skiff(&format!("uncordon n{}", before.primary));
        self.shows("status", "Volume degraded");
        wait::until("the metrics show it", RECOVERY_MAX, || {
            let page = self.0.world.cluster.api().try_send(&Call::get("/metrics"))?.text();
            page.contains(r#"state="degraded"} 1"#).then_some(()).ok_or(page)
        });
        self.shows(&format!("node remove n{}", before.primary), "ONLY in-sync copy");
        self.skiff("annotate pvc data skiff.io/rebuild-after=1s");
        assert_ne!(self.0.wait_until_in_sync("data").secondaries, [lost]);
        self.skiff("annotate pvc data skiff.io/rebuild-after-");
        self.0.start_agent(lost);
        self.wait_for_removal(lost, before);
    }

    fn promote_a_stale_copy(&mut self) {
        let before = self.0.wait_until_in_sync("data");
        let stale = before.secondaries[0];
        let promote = format!("volume promote data n{stale}");
        self.refuses(&promote, "no promotion is needed");
        self.fail(stale);
        self.append("x", "abcx");
        self.fail(before.primary);
        self.0.start_agent(stale);
        self.shows("volume ls", &promote);
        self.refuses(&promote, "Everything written after 2");
        self.skiff(&format!("{promote} --yes"));
        self.shows("get pod db-0 -o wide", &format!(" n{stale} "));
        self.shows("get pod db-0", "1/1");
        self.append("d", "abcd");
        self.0.start_agent(before.primary);
        self.0.wait_until_in_sync("data");
    }

    fn restore_and_expand(&self) {
        let archive = self.0.world.cluster.temp_dir().join("data.tar");
        self.skiff(&format!("volume backup data --to {}", archive.display()));
        self.refuses(FILL, "No space left");
        self.apply("64Mi", 0);
        self.0.check_closed("data");
        self.skiff(&format!("volume restore data --from {}", archive.display()));
        self.apply("128Mi", 0);
        self.shows("get pvc data", "128Mi");
    }

    fn trash(&self) {
        let volume = self.0.wait_until_in_sync("data");
        self.skiff("delete pvc data");
        self.shows("volume ls", "pv/trash-");
        self.skiff("volume restore data");
        self.apply("128Mi", 1);
        self.append("e", "abcde");
        self.skiff(FILL);
        self.apply("128Mi", 0);
        self.skiff("delete pvc data");
        self.skiff("volume purge data");
        (0..HOSTS).for_each(|host| self.wait_for_removal(host, &volume));
    }
}

/// Writes more than fits before the expansion.
const FILL: &str = "exec db-0 -- busybox dd if=/dev/zero of=/data/large bs=1M count=70";
