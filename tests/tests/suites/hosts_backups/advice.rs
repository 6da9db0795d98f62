//! Runs the restores that messages advise, and checks that each brings back the newest data.

use std::fs;

use super::*;

mod full {
    use super::*;

    #[test]
    fn a_missing_directory_and_a_converted_claim_get_their_newest_data() {
        let mut world = World::without_nodes(Cluster::server_on(Hosts::new(2)), 2);
        start(&mut world, "local");
        let cluster = &world.cluster;
        cluster.skiff("backup now").ok();
        write(cluster, "single");
        cluster.skiff("volume backup data-db-0 --to node/n0").ok();
        stop(cluster);
        fs::remove_dir_all(live_directory(cluster, "n1")).unwrap();
        follow_advice(cluster, "does not have the volume's directory");
        cluster.skiff("scale statefulset/db --replicas 1").ok();
        expect(cluster, "single");

        save_newest(cluster, "mounted");
        fs::remove_dir_all(live_directory(cluster, "n1")).unwrap();
        follow_the_pods_event(cluster, "is not on this node");
        expect(cluster, "mounted");

        write(cluster, "deleted");
        stop(cluster);
        cluster.skiff("delete pvc data-db-0").ok();
        cluster.skiff("scale statefulset/db --replicas 1").ok();
        cluster.wait_for_pods("default", "app=db", 1);
        stop(cluster);
        cluster.skiff("backup now").ok();
        cluster.skiff("volume restore data-db-0").ok();
        cluster.skiff("scale statefulset/db --replicas 1").ok();
        expect(cluster, "deleted");

        supersede_and_restore_the_cluster(&mut world, "volume convert data-db-0");
        follow_advice(&world.cluster, "for the newer data");
        expect_no_rival(&world.cluster);
    }

    #[test]
    fn a_claim_that_went_on_with_old_data_gets_the_newer() {
        let mut world = World::without_nodes(Cluster::server_on(Hosts::new(2)), 2);
        start(&mut world, "local");
        supersede_and_restore_the_cluster(&mut world, "volume restore data-db-0");
        let cluster = &world.cluster;
        let volume = field(cluster, "pvc/data-db-0", ".spec.volumeName");
        cluster.skiff(&format!("annotate pv {volume} skiff.io/held-")).ok();
        stop(cluster);
        follow(cluster, "status -o json", "data-db-0", "DataAmbiguous");
        cluster.skiff("scale statefulset/db --replicas 1").ok();
        expect_no_rival(cluster);
    }

    #[test]
    fn each_message_about_a_lost_node_leads_to_the_newest_backup() {
        // The Deployment and its claim, the claim's class, and the command that gives the advice.
        let cases = [
            ("waiting", "local", "get deployment/waiting -o json"),
            ("asked", "local", "why deployment/asked"),
            ("evicted", "local", "why deployment/evicted"),
            ("described", "local", "describe pvc described"),
            ("single", "replicated", "node remove n1"),
            ("removed", "local", "node remove n1 --yes"),
            ("pending", "local", "get pod -l app=pending -o json"),
        ];
        let mut world = World::without_nodes(Cluster::server_on(Hosts::new(2)), 2);
        start(&mut world, "local");
        let cluster = &world.cluster;
        cluster.skiff("cordon n0").ok();
        for (name, class, _) in cases {
            cluster.apply(&[given::claim(name, class, "64Mi"), deployment(name)]);
        }
        for (name, ..) in cases {
            write_in(cluster, &format!("deployment/{name}"), "first");
            cluster.skiff(&format!("volume backup {name} --to node/n0")).ok();
            write_in(cluster, &format!("deployment/{name}"), "newest");
        }
        wait::pause(std::time::Duration::from_secs(1));
        cluster.skiff("backup now").ok();

        world.cluster.agent("n1").kill();
        let cluster = &world.cluster;
        shows(cluster, "get deployment/evicted -o json", "NodeUnavailable");
        cluster.skiff("delete pod -l app=evicted --wait=false").ok();
        cluster.skiff("uncordon n0").ok();
        for (name, _, question) in cases {
            follow(cluster, question, name, "for the backup of");
            shows(cluster, &format!("exec deployment/{name} -- busybox ls /data"), "newest");
        }
    }

    #[test]
    fn a_damaged_file_system_leads_to_the_newest_backup() {
        let mut world = World::without_nodes(Cluster::server_on(Hosts::new(2)), 2);
        start(&mut world, "replicated");
        let cluster = &world.cluster;
        // The newest file, the damage in the words of `debugfs`, and the Event.
        for (name, damage, words) in [
            ("unlinked", "unlink /data", "is not a directory"),
            ("unchecked", "zap_block -p 255 0", "try `e2fsck /dev/loop"),
        ] {
            save_newest(cluster, name);
            let image = closed_image(cluster, "n1");
            run(Command::new("debugfs").args(["-wR", damage]).arg(&image)).ok();
            skiff_tests::cluster::copies::forget_checksums(&cluster.temp_dir().join("n1"), &image);
            follow_the_pods_event(cluster, words);
            expect(cluster, name);
        }
    }

    fn closed_image(cluster: &Cluster, node: &str) -> std::path::PathBuf {
        let volume = field(cluster, "pvc/data-db-0", ".spec.volumeName");
        let handle = wait::until("the volume is closed", PODS_MAX, || {
            let volume = parsed(cluster, &format!("get pv {volume}"));
            let record = text(&volume["metadata"]["annotations"]["skiff.io/replication"]);
            let parsed: Value = serde_json::from_str(&record).expect("a record");
            let is_closed = parsed["placement"]["writer"].is_null();
            is_closed.then(|| text(&volume["spec"]["csi"]["volumeHandle"])).ok_or(record)
        });
        let path = format!("{node}/replicated/{handle}/image");
        cluster.temp_dir().join(path)
    }

    /// Takes a backup without the file `name` and a newer one with it, and stops the pod.
    fn save_newest(cluster: &Cluster, name: &str) {
        cluster.skiff("volume backup data-db-0 --to node/n0").ok();
        write(cluster, name);
        wait::pause(std::time::Duration::from_secs(1));
        cluster.skiff("backup now").ok();
        stop(cluster);
    }

    /// Starts the pod, runs the command in its Event, and then the restore that this command advises.
    fn follow_the_pods_event(cluster: &Cluster, words: &str) {
        cluster.skiff("scale statefulset/db --replicas 1").ok();
        let question = printed(cluster, "get events -o json", "why pvc/", words);
        let restore = printed(cluster, &question, "volume restore ", "for the backup of");
        stop(cluster);
        cluster.skiff(&restore).ok();
        cluster.skiff("scale statefulset/db --replicas 1").ok();
    }

    #[test]
    fn an_undo_that_is_too_large_leads_to_the_deleted_data() {
        let mut world = World::without_nodes(Cluster::server_on(Hosts::new(2)), 2);
        start(&mut world, "local");
        let cluster = &world.cluster;
        cluster.skiff("backup now").ok();
        write(cluster, "deleted");
        stop(cluster);
        let value = "x".repeat(1_000_000);
        let mut delete = "delete pvc/data-db-0".to_owned();
        for number in 0..6 {
            let config = given::config_map(&format!("large-{number}"), "key", &value);
            delete += &format!(" configmap/large-{number}");
            let path = "/api/v1/namespaces/default/configmaps";
            cluster.api().create(path, &config);
        }
        cluster.skiff(&delete).ok();
        shows(cluster, "volume ls", "pv/trash-");
        follow(cluster, "undo --yes", "data-db-0", "the undo exceeds");
        cluster.skiff("scale statefulset/db --replicas 1").ok();
        expect(cluster, "deleted");
    }

    fn deployment(name: &str) -> Value {
        let mut deployment = given::deployment(name, 1, given::FOREVER);
        let pod = &mut deployment["spec"]["template"]["spec"];
        pod["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": name}}]);
        pod["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
        deployment
    }

    #[test]
    fn a_replicated_claim_without_a_copy_gets_its_backup() {
        let mut world = World::without_nodes(Cluster::server_on(Hosts::new(2)), 2);
        start(&mut world, "replicated");
        let warned = world.cluster.skiff("drain n1 --dry-run=client").err;
        assert!(warned.contains("only in-sync copy of claim default/data-db-0"), "{warned}");
        world.cluster.skiff("backup now").ok();
        world.cluster.agent("n1").kill();
        shows(&world.cluster, "volume ls", "unavailable");
        shows(&world.cluster, "get node n1", "NotReady");
        world.cluster.skiff("uncordon n0").ok();
        follow_advice(&world.cluster, "for the backup of");
        expect(&world.cluster, "first");
    }

    #[test]
    fn the_advised_restore_brings_back_the_newest_data() {
        let mut world = World::without_nodes(Cluster::server_on(Hosts::new(2)), 2);
        start(&mut world, "local");
        let cluster = &world.cluster;
        cluster.skiff("volume backup data-db-0 --to node/n0 --every 24h").ok();
        write(cluster, "scheduled");
        // Restore points have times in whole seconds.
        wait::pause(std::time::Duration::from_secs(1));
        cluster.skiff("backup now").ok();
        shows(cluster, "volume ls", "every 24h to node/n0, schedule/main");

        world.cluster.agent("n1").kill();
        follow(&world.cluster, "why statefulset/db", "data-db-0", "for the backup of");
        expect(&world.cluster, "scheduled");
        shows(&world.cluster, "status --all", "go to the node that has its data");
        world.cluster.skiff("volume backup data-db-0 --unschedule").ok();
        shows(&world.cluster, "volume ls", "schedule/main");

        supersede_and_restore_the_cluster(&mut world, "volume restore data-db-0");
        follow_advice(&world.cluster, "for the newer data");
        expect_no_rival(&world.cluster);
    }
}

/// Starts `db-0` with its only copy on `n1`, and creates a schedule with a repository on `n0`.
fn start(world: &mut World, class: &str) {
    (0..2).for_each(|node| world.start_agent(node, &[]));
    let cluster = &world.cluster;
    cluster.wait_for_nodes(2);
    cluster.skiff("cordon n0").ok();
    let mut set = given::stateful_set("db", given::FOREVER, class, "64Mi");
    set["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = 1.into();
    cluster.apply(&[set]);
    write(cluster, "first");
    if class == "local" {
        cluster.skiff("uncordon n0").ok();
    }
    let password = cluster.file("password", PASSWORD_FILE);
    cluster
        .skiff(&format!(
            "backup schedule main --to node/n0 --max-pause 2m --suspend --password-file {password}"
        ))
        .ok();
}

/// Gives the claim other data with `command`, and then restores the control plane from before that.
fn supersede_and_restore_the_cluster(world: &mut World, command: &str) {
    let cluster = &mut world.cluster;
    cluster.skiff("backup now").ok();
    let node = field(cluster, "pod/db-0", ".spec.nodeName");
    let label = live_directory(cluster, &node).with_extension("json");
    let pod = cluster.temp_dir().join(&node).join("pods").join(field(
        cluster,
        "pod/db-0",
        ".metadata.uid",
    ));
    stop(cluster);
    cluster.skiff(command).ok();
    cluster.skiff("scale statefulset/db --replicas 1").ok();
    write(cluster, "newest");
    wait::until("the node knows of the change", PODS_MAX, || {
        let label = fs::read_to_string(&label).unwrap_or_default();
        (label.contains("copy") && !pod.exists()).then_some(()).ok_or(label)
    });

    cluster.server.kill();
    let directory = cluster.temp_dir();
    fs::rename(cluster.data(), directory.join("lost")).expect("move the data directory");
    let script = "restic --no-cache -r n0/repositories/default -p password dump --path /control-plane latest /control-plane/cluster.backup \
        | \"$0\" cluster restore - --pki lost/pki --data-dir \"$1\"";
    run(Command::new("sh")
        .args(["-c", script])
        .arg(skiff::binary())
        .arg(cluster.data())
        .current_dir(directory))
    .ok();
    cluster.restart_server();

    shows(cluster, "status --all", "When all nodes are up");
    shows(cluster, "get events", "waits after a restore");
    refuses(cluster.skiff("backup now"), "has newer data");
}

fn expect_no_rival(cluster: &Cluster) {
    expect(cluster, "newest");
    let status = cluster.skiff("status -o json").out;
    assert!(!status.contains("DataAmbiguous"), "{status}");
}

fn follow_advice(cluster: &Cluster, words: &str) {
    follow(cluster, "why pvc/data-db-0 -o json", "data-db-0", words);
}

/// Waits until the command `question` says these words, and runs the restore that it prints for the claim.
fn follow(cluster: &Cluster, question: &str, claim: &str, words: &str) {
    let start = format!("volume restore {claim} ");
    cluster.skiff(&printed(cluster, question, &start, words)).ok();
}

/// Waits until the command `question` says these words, and returns the command that it prints with this start.
fn printed(cluster: &Cluster, question: &str, start: &str, words: &str) -> String {
    wait::until("a command is advised", 3 * PODS_MAX, || {
        let said = cluster.skiff(question);
        let said = said
            .out
            .split_whitespace()
            .chain(said.err.split_whitespace())
            .collect::<Vec<_>>()
            .join(" ");
        let mut commands = said.split('`').filter_map(|part| part.strip_prefix("skiff "));
        let command = commands.find(|command| command.starts_with(start));
        command.filter(|_| said.contains(words)).map(str::to_owned).ok_or(said.clone())
    })
}

fn live_directory(cluster: &Cluster, node: &str) -> std::path::PathBuf {
    let link = cluster.temp_dir().join(node).join("volumes/live.default.data-db-0");
    wait::until("the claim has a link", PODS_MAX, || {
        link.canonicalize().map_err(|error| error.to_string())
    })
}

fn stop(cluster: &Cluster) {
    cluster.skiff("scale statefulset/db --replicas 0").ok();
    cluster.wait_for_pods("default", "app=db", 0);
}

fn write(cluster: &Cluster, name: &str) {
    write_in(cluster, "db-0", name);
}

fn write_in(cluster: &Cluster, pod: &str, name: &str) {
    wait::until("the pod writes", 3 * PODS_MAX, || {
        cluster
            .skiff(&format!(
                "exec {pod} -- busybox dd if=/dev/zero of=/data/{name} count=1 conv=fsync"
            ))
            .result()
    });
}

fn expect(cluster: &Cluster, name: &str) {
    shows(cluster, "exec db-0 -- busybox ls /data", name);
}
