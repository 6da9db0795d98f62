//! Tests on real Docker that deleted and unknown data can be restored, and that backups are point-in-time.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use skiff_tests::api::Call;
use skiff_tests::cluster::{Cluster, PODS_MAX, text};
use skiff_tests::hosts::Hosts;
use skiff_tests::world::World;
use skiff_tests::{given, skiff, wait};

/// Records the name of the first pod that uses the data.
const FOUNDER: &str = "[ -f /v/founder ] || echo $HOSTNAME >/v/founder; exec sleep 86400";
/// Appends one byte to each of eight files in turn, so their sizes never differ by more than one.
const WRITER: &str = "cd /v; for f in $(busybox seq 8); do busybox dd if=/dev/zero of=$f bs=1M count=4; done; \
    while :; do for f in 1 2 3 4 5 6 7 8; do echo >>$f; done; : >founder; busybox usleep 2000; done";

#[test]
fn deleted_and_unknown_data_is_listed_restored_and_purged() {
    let world = World::new(Hosts::new(1), 1, &[]);
    let cluster = &world.cluster;
    let founder = deploy(&world, FOUNDER);
    let directory = live_directory(cluster);

    delete_namespace(cluster);
    assert!(!cluster.skiff("get pv -o name").ok().contains("/pvc-"));
    assert!(row(cluster, "pv/trash-").contains("shop/data"));
    cluster.skiff("volume restore data -n shop").ok();
    assert_eq!(deploy(&world, FOUNDER), founder);

    delete_namespace(cluster);
    assert_ne!(deploy(&world, FOUNDER), founder);
    let refused = cluster.skiff("volume restore data -n shop").refused();
    assert!(refused.contains("--restart-pods"), "{refused}");
    cluster.skiff("volume restore data -n shop --restart-pods").ok();
    until("the new pod has the old data", || read_founder(cluster).as_ref() == Ok(&founder));
    until("the link follows", || live_directory(cluster) == directory);
    let replaced = row(cluster, "pv/trash-");
    let replaced =
        directory.with_file_name(replaced.split_whitespace().last().expect("a directory"));
    assert!(replaced.join("founder").exists());
    cluster.skiff("volume purge data -n shop").ok();
    until("the replaced data is purged", || !replaced.exists());

    let own = cluster.skiff("get pvc data -n shop -o jsonpath={.spec.volumeName}").ok();
    let refused = cluster.skiff(&format!("volume purge pv/{own}")).refused();
    assert!(refused.contains("live data"), "{refused}");
    forget(cluster, own.trim());
    delete_namespace(cluster);
    let stray = directory.with_file_name("stray");
    fs::create_dir(&stray).expect("a directory");
    let unknown = name(row(cluster, &directory.file_name().expect("a name").to_string_lossy()));
    let offer = cluster.skiff("volume restore data -n shop").refused();
    assert!(unknown.starts_with("pv/unknown-") && offer.contains(&unknown), "{offer}");
    cluster.skiff(&format!("volume restore data -n shop --from {unknown}")).ok();
    assert_eq!(deploy(&world, FOUNDER), founder);
    cluster.skiff(&format!("volume purge {}", name(row(cluster, "stray")))).ok();
    until("the unknown data is purged", || !stray.exists());
}

mod full {
    use super::*;

    #[test]
    fn replicated_data_goes_through_the_trash_and_the_inventory() {
        let world = World::new(Hosts::new(2), 2, &[]);
        let cluster = &world.cluster;
        for (class, is_default) in [("local", false), ("replicated", true)] {
            let line = format!(
                "annotate sc {class} --overwrite storageclass.kubernetes.io/is-default-class={is_default}"
            );
            wait::until("the class exists", PODS_MAX, || cluster.skiff(&line).result());
        }
        let images = || {
            let folders =
                ["n0/replicated", "n1/replicated"].map(|path| cluster.temp_dir().join(path));
            let copies = folders.iter().flat_map(fs::read_dir).flatten().flatten();
            copies.filter(|copy| copy.path().join("image").exists()).count()
        };
        let founder = deploy(&world, FOUNDER);
        until("there are two copies", || images() == 2);
        delete_namespace(cluster);
        assert_ne!(deploy(&world, FOUNDER), founder);
        cluster.skiff("volume restore data -n shop --restart-pods").ok();
        until("the new pod has the old data", || read_founder(cluster).as_ref() == Ok(&founder));
        cluster.skiff("volume purge data -n shop").ok();
        until("the replaced images are purged", || {
            images() == 2 && !cluster.skiff("get pv").ok().contains("trash-")
        });

        delete_namespace(cluster);
        let entry = name(row(cluster, "pv/trash-"));
        forget(cluster, entry.trim_start_matches("pv/"));
        let unknown = name(row(cluster, "pv/unknown-"));
        assert_ne!(deploy(&world, FOUNDER), founder);
        cluster.skiff("delete deployment db -n shop").ok();
        until("the pod is gone", || cluster.pods("shop", "app=db").is_empty());
        cluster.skiff(&format!("volume restore data -n shop --from {unknown}")).ok();
        assert_eq!(deploy(&world, FOUNDER), founder);
        until("every image has its second copy", || images() == 6);
        cluster.skiff(&format!("volume purge {unknown}")).ok();
        until("the unknown image is purged", || images() == 5);
    }

    #[test]
    fn a_backup_is_point_in_time_and_its_pause_always_ends() {
        let mut world = World::new(Hosts::new(1), 1, &[]);
        deploy(&world, WRITER);
        let file = world.cluster.file("data.tar", "");
        let backup = format!("volume backup data -n shop --to {file}");
        let cases = [
            ("1ms", "not point-in-time, because it needs a pause"),
            ("0", "allows no pause"),
            ("5m", "were paused for"),
        ];
        for (limit, expected) in cases {
            limit_pause(&world.cluster, limit);
            let said = world.cluster.skiff(&backup);
            assert!(said.code == 0 && said.err.contains(expected), "{limit}: {}", said.err);
        }
        let good = fs::read(&file).expect("the backup");
        limit_pause(&world.cluster, "1ms");
        let refused = world.cluster.skiff(&backup).refused();
        assert!(refused.contains("previous backup is kept"), "{refused}");
        assert!(fs::read(&file).expect("the backup") == good);
        let unpacked = tempfile::tempdir().expect("a directory");
        skiff::run(Command::new("tar").args(["-xf", &file]).current_dir(&unpacked)).ok();
        let sizes: Vec<_> =
            (1..=8).rev().map(|n| size(&unpacked.path().join(n.to_string()))).collect();
        assert!(sizes.is_sorted() && sizes[7] - sizes[0] <= 1, "{sizes:?}");

        let written = live_directory(&world.cluster).join("1");
        for (limit, signal) in [("5m", Signal::KILL), ("4s", Signal::STOP)] {
            limit_pause(&world.cluster, limit);
            wait::until("the agent is stopped during a pause", 3 * PODS_MAX, || {
                interrupt(&mut world, &backup, signal)
            });
            let before = size(&written);
            until("the pod writes again", || size(&written) > before);
            world.cluster.agent("n0").kill();
            world.start_agent(0, &[]);
            until("the record of the pause is deleted", || !is_pausing(&world.cluster));
        }
        let pods = world.cluster.wait_for_pods("shop", "app=db", 1);
        assert_eq!(pods[0]["status"]["containerStatuses"][0]["restartCount"], 0);
    }
}

/// Makes the cluster forget a volume's data, as the restore of an older state would.
fn forget(cluster: &Cluster, volume: &str) {
    let path = format!("/api/v1/persistentvolumes/{volume}");
    let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    for call in [Call::merge(&path, &retain), Call::delete(&path)] {
        assert!(cluster.api().send(&call).status < 300);
    }
}

fn name(row: String) -> String {
    row.split_whitespace().next().expect("a name").to_owned()
}

/// Runs a backup, and sends a signal to the agent while the container is paused. Fails if it missed the pause.
fn interrupt(world: &mut World, backup: &str, signal: Signal) -> Result<(), String> {
    let agent = world.cluster.agent("n0").pid();
    let (cluster, docker) = (&world.cluster, world.docker(0));
    let volume = live_directory(cluster);
    until("the last backup has ended", || !is_pausing(cluster));
    std::thread::scope(|scope| {
        let backup = scope.spawn(|| cluster.skiff(backup));
        wait::closely("the pause begins", PODS_MAX, || {
            (is_capturing(cluster, agent, &volume) || backup.is_finished())
                .then_some(())
                .ok_or_else(String::new)
        });
        kill_process(agent, Signal::STOP).expect("the agent");
        let is_paused = !docker.invoke(&["ps", "-q", "--filter", "status=paused"]).ok().is_empty();
        kill_process(agent, if is_paused { signal } else { Signal::CONT }).expect("the agent");
        let said = backup.join().expect("the backup");
        is_paused.then_some(()).ok_or(said.err)
    })
}

fn is_pausing(cluster: &Cluster) -> bool {
    cluster.temp_dir().join("n0/paused-containers").exists()
}

/// Whether the agent reads the volume during a pause.
fn is_capturing(cluster: &Cluster, agent: Pid, volume: &Path) -> bool {
    let open = fs::read_dir(format!("/proc/{}/fd", agent.as_raw_nonzero())).expect("the agent");
    let mut files = open.flatten().flat_map(|entry| entry.path().read_link());
    is_pausing(cluster) && files.any(|file| file == volume)
}

fn limit_pause(cluster: &Cluster, limit: &str) {
    cluster
        .skiff(&format!("annotate pvc data -n shop --overwrite skiff.io/backup-max-pause={limit}"))
        .ok();
}

/// Applies a namespace, a claim and a Deployment. Returns the content of the file `founder`.
fn deploy(world: &World, script: &str) -> String {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "64Mi"}}}});
    let mut deployment = given::deployment("db", 1, script);
    let spec = &mut deployment["spec"]["template"]["spec"];
    spec["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    spec["containers"][0]["livenessProbe"] = json!({"exec": {"command": ["/bin/sh", "-c", ":"]}, "periodSeconds": 1, "timeoutSeconds": 60, "failureThreshold": 1});
    let manifest = [&namespace, &claim, &deployment].map(Value::to_string).join("\n---\n");
    let file = world.cluster.file("shop.yaml", &format!("---\n{manifest}"));
    world.cluster.skiff(&format!("apply -n shop -f {file}")).ok();
    wait::until("the pod has started", PODS_MAX, || read_founder(&world.cluster))
}

fn read_founder(cluster: &Cluster) -> Result<String, String> {
    let pods = cluster.pods("shop", "app=db");
    let pod = text(&pods.first().ok_or("no pod")?["metadata"]["name"]);
    cluster.skiff(&format!("exec -n shop {pod} -- busybox cat /v/founder")).result()
}

fn delete_namespace(cluster: &Cluster) {
    cluster.skiff("delete namespace shop").ok();
    until("the namespace is gone", || cluster.skiff("get namespace shop").code != 0);
}

fn live_directory(cluster: &Cluster) -> PathBuf {
    let link = cluster.temp_dir().join("n0/volumes/live.shop.data");
    wait::until("the claim has a link", PODS_MAX, || {
        link.canonicalize().map_err(|error| error.to_string())
    })
}

/// The line of `skiff volume ls` that contains `word`.
fn row(cluster: &Cluster, word: &str) -> String {
    wait::until(&format!("{word} is listed"), PODS_MAX, || {
        let listed = cluster.skiff("volume ls -A").result()?;
        listed.lines().find(|line| line.contains(word)).map(str::to_owned).ok_or(listed)
    })
}

fn size(path: &Path) -> u64 {
    fs::metadata(path).expect("a file").len()
}

fn until(what: &str, holds: impl Fn() -> bool) {
    wait::until(what, PODS_MAX, || holds().then_some(()).ok_or_else(String::new));
}
