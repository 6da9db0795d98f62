//! `skiff backup` with real PostgreSQL and MinIO, judged by restic. `namespace` covers the details of a restore.

mod advice;
mod clones;
mod copy;
mod data_path;
mod namespace;

use std::process::Command;
use std::time::Instant;

use serde_json::{Value, json};
use skiff_tests::bucket::{self, Fault, Minio, Proxy};
use skiff_tests::cluster::{Cluster, PODS_MAX, items, text};
use skiff_tests::hosts::Hosts;
use skiff_tests::postgres::{self, Client, Load};
use skiff_tests::skiff::{self, CommandOutput, run};
use skiff_tests::world::{RequestSource, World};
use skiff_tests::{given, wait};

/// As a Windows editor saves it.
const PASSWORD_FILE: &str = "\u{feff}correct horse\r\n";
const REPOSITORY: &str = "s3://plain/shop";

mod full {
    use super::*;

    /// The request goes through a follower, and the leader changes while a hook holds up the run.
    #[test]
    fn a_new_leader_repeats_the_run() {
        let mut world = World::without_nodes(Cluster::servers_on(Hosts::new(3)), 1);
        world.start_agent(0, &[]);
        let cluster = &world.cluster;
        create_namespace(cluster, "shop");
        apply(cluster, "shop", &given::stateful_set("db", given::FOREVER, "local", "1Gi")).ok();
        cluster.wait_for_pods("shop", "app=db", 1);
        let password = cluster.file("password", PASSWORD_FILE);
        cluster
            .skiff(&format!(
                "backup schedule main --to node/n0 --suspend --password-file {password}"
            ))
            .ok();
        set_hook(cluster, "shop", Some("sleep 600"));
        let follower = (cluster.leader() + 1) % 3;
        std::thread::scope(|scope| {
            let now = scope.spawn(|| cluster.skiff_at(follower, "backup now"));
            shows(cluster, "backup schedule", "Preparing pod shop/db-0");
            set_hook(cluster, "shop", None);
            cluster.skiff("cluster transfer").ok();
            now.join().unwrap().ok();
        });
        let all = backups(cluster);
        assert_eq!(all[0]["complete"], false, "the interrupted run");
        assert!(
            all.last().unwrap()["claims"]["shop/data-db-0"]["data"]["pausedMillis"].is_u64(),
            "{all:?}"
        );
    }

    #[test]
    fn an_append_only_bucket_is_a_finding_until_nothing_should_expire() {
        let minio = Minio::start();
        let cluster = &Cluster::server_on(Hosts::new(1));
        // The proxy calls every DELETE an abort.
        let proxy =
            Proxy::start(&cluster.hosts().own_address(), &minio.address, |request| match &*request
                .call
            {
                "abort" => (Fault::Error(403, "AccessDenied"), None),
                _ => (Fault::None, None),
            });
        apply(cluster, "kube-system", &bucket::secret(&proxy.endpoint, minio.keys())).ok();
        let password = cluster.file("password", PASSWORD_FILE);
        cluster
            .skiff(&format!(
                "backup schedule main --to {REPOSITORY} --keep-last 1 --password-file {password}"
            ))
            .ok();
        wait_for_a_run(cluster);
        cluster.skiff("backup now").ok();
        shows(cluster, "status -o json", "RetentionBlocked");
        cluster.skiff("backup schedule main --keep-last 0").ok();
        wait::until("the finding is gone", PODS_MAX, || {
            let status = cluster.skiff("status -o json").out;
            (!status.contains("RetentionBlocked")).then_some(()).ok_or(status)
        });
    }

    #[test]
    fn backups_of_a_local_database_under_load_are_consistent() {
        back_up_under_load("local");
    }

    #[test]
    fn backups_of_a_replicated_database_under_load_are_consistent() {
        back_up_under_load("replicated");
    }

    fn back_up_under_load(class: &str) {
        let count =
            std::env::var("SKIFF_BACKUPS").map_or(20, |count| count.parse().expect("a number"));
        let (minio, world) =
            (Minio::start(), database_hosts(Cluster::server_on(Hosts::new(2)), 2, "n"));
        let cluster = &world.cluster;
        create_namespace(cluster, "shop");
        let load = start_database(cluster, class);
        schedule(cluster, &minio);
        let taken: Vec<_> = (0..count)
            .map(|_| {
                load.wait_for_commit(Instant::now());
                (load.acknowledged(), parsed(cluster, "backup now")["backup"].take())
            })
            .collect();
        drop(load);
        let mut before = 0;
        for (number, (acknowledged, backup)) in taken.iter().enumerate() {
            let (id, copy) = (text(&backup["id"]), format!("copy{number}"));
            cluster.skiff(&format!("backup restore ns/shop --id {id} --as {copy}")).ok();
            let database = Client::in_pod(cluster, &copy, "db-0");
            database.wait_until_up();
            let transactions = database.check(acknowledged).expect("consistent data");
            assert!(transactions > before, "pgbench did not run before backup {id}");
            before = transactions;
            let data = &backup["claims"]["shop/data-db-0"]["data"];
            assert_eq!(data["pausedMillis"].is_u64(), class == "local", "{data}");
            println!("{class} {id}: {transactions} transactions, {data}");
            cluster.skiff(&format!("delete namespace {copy}")).ok();
        }
        check_bucket(cluster, &minio);
    }

    #[test]
    fn one_command_brings_the_shop_back_after_all_hosts_are_wiped() {
        let minio = Minio::start();
        let acknowledged = {
            let old = database_hosts(Cluster::server_on(Hosts::new(3)), 3, "old");
            let cluster = &old.cluster;
            cluster.skiff(&format!("image load {}", given::SHOP)).ok();
            cluster.skiff("apply -f manifests/shop").ok();
            cluster.skiff("scale deployment/front -n shop --replicas 1").ok();
            let load = start_database(cluster, "local");
            schedule(cluster, &minio);
            let acknowledged = load.acknowledged();
            cluster.skiff("backup now").ok();
            acknowledged
        };
        let new = database_hosts(Cluster::server_on(Hosts::new(2)), 2, "new");
        let cluster = &new.cluster;
        let restore = format!("backup restore --all --from {REPOSITORY}");
        refuses(with_keys(cluster, &minio, &restore, "wrong"), "password");
        let said = with_keys(cluster, &minio, &restore, "correct horse");
        assert!(said.code == 0 && said.err.contains("--resume"), "{said:?}");
        assert!(said.out.contains("image skiff/shop:v1 restored"), "{said:?}");

        let database = Client::in_pod(cluster, "shop", "db-0");
        database.wait_until_up();
        database.check(&acknowledged).unwrap();
        for name in ["front", "user", "cart", "order", "payment"] {
            let address = field(cluster, &format!("service/{name} -n shop"), ".spec.clusterIP");
            wait::until("the shop answers", PODS_MAX, || {
                new.curl(RequestSource::Host(0), &format!("{address}/version")).output()
            });
        }
        assert!(cluster.skiff("backup schedule").ok().contains("Suspended"));
        cluster.skiff("backup schedule main --resume").ok();
        wait_for_a_run(cluster);
        refuses(cluster.skiff("backup restore --all"), "several sources");
        check_bucket(cluster, &minio);
    }
}

/// Starts nodes whose names begin with `prefix`, with the database's image.
fn database_hosts(cluster: Cluster, nodes: usize, prefix: &str) -> World {
    let mut world = World::without_nodes(cluster, nodes);
    for node in 0..nodes {
        let (docker, mut agent) =
            (world.docker(node), world.hosts().command(node, &skiff::binary()));
        agent
            .args(world.cluster.agent_args(&format!("{prefix}{node}")))
            .arg("--docker-host")
            .args(&docker.host);
        world
            .cluster
            .start_agent(&format!("n{node}"), agent.env("SKIFF_IMAGE_GC_HIGH_THRESHOLD", "100"));
        postgres::import_image(&docker);
    }
    world.cluster.wait_for_nodes(nodes);

    world
}

fn start_database(cluster: &Cluster, class: &str) -> Load {
    apply(cluster, "shop", &postgres::stateful_set("db", class, "256Mi")).ok();
    let database = Client::in_pod(cluster, "shop", "db-0");
    database.initialize(1);
    let load = Load::start(&[database]);
    load.wait_for_commit(Instant::now());
    load
}

fn schedule(cluster: &Cluster, minio: &Minio) {
    let line = format!("backup schedule main --to {REPOSITORY} --max-pause 2m --images --suspend");
    with_keys(cluster, minio, &line, PASSWORD_FILE).ok();
}

fn set_keys(command: &mut Command, keys: &Value) {
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.envs(keys.as_object().expect("a map").iter().map(|(name, value)| (name, text(value))));
}

/// Runs `skiff` with nothing but the bucket's keys in its environment, and a password file.
fn with_keys(cluster: &Cluster, minio: &Minio, line: &str, password: &str) -> CommandOutput {
    let proxy =
        Proxy::start(&cluster.hosts().own_address(), &minio.address, |_| (Fault::None, None));
    let mut command = Command::new(skiff::binary());
    set_keys(&mut command, &bucket::secret(&proxy.endpoint, minio.keys())["stringData"]);
    command.arg("--kubeconfig").arg(cluster.kubeconfig()).args(line.split(' '));
    run(command.args(["--s3-from-env", "--password-file", &cluster.file("password", password)]))
}

fn check_bucket(cluster: &Cluster, minio: &Minio) {
    check_repository(cluster, &format!("s3:http://{}/plain/shop", minio.address), &minio.keys());
}

fn check_repository(cluster: &Cluster, repository: &str, keys: &Value) {
    assert!(parsed(cluster, "backup verify")["readBytes"].as_u64() > Some(0));
    let mut restic = Command::new("restic");
    set_keys(&mut restic, keys);
    restic.args(["check", "--read-data", "--no-cache", "--no-lock", "--repo", repository]);
    run(restic.args(["--password-file", &cluster.file("password", PASSWORD_FILE)])).ok();
}

fn apply(cluster: &Cluster, namespace: &str, object: &Value) -> CommandOutput {
    cluster.skiff(&format!(
        "apply -n {namespace} -f {}",
        cluster.file("object.json", &object.to_string())
    ))
}

fn create_namespace(cluster: &Cluster, name: &str) {
    let namespace = json!({"metadata": {"name": name}});
    cluster.api().create("/api/v1/namespaces", &namespace);
}

fn set_hook(cluster: &Cluster, namespace: &str, script: Option<&str>) {
    let patch = json!({"metadata": {"annotations": {"skiff.io/backup-hook": script}}});
    let call =
        skiff_tests::api::Call::merge(&format!("/api/v1/namespaces/{namespace}/pods/db-0"), &patch);
    assert_eq!(cluster.api().send(&call).status, 200);
}

fn parsed(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&cluster.skiff(&format!("{line} -o json")).ok()).expect("JSON")
}

fn field(cluster: &Cluster, object: &str, path: &str) -> String {
    cluster.skiff(&format!("get {object} -o jsonpath={{{path}}}")).ok()
}

fn backups(cluster: &Cluster) -> Vec<Value> {
    items(&parsed(cluster, "backup list")).cloned().collect()
}

fn wait_for_a_run(cluster: &Cluster) {
    shows(cluster, "backup schedule", " ago ");
}

fn shows(cluster: &Cluster, line: &str, words: &str) {
    wait::until(&format!("`{line}` shows {words}"), 3 * PODS_MAX, || {
        let said = cluster.skiff(line);
        said.out.contains(words).then_some(()).ok_or(format!("{said:?}"))
    });
}

#[track_caller]
fn refuses(said: CommandOutput, words: &str) {
    assert!(said.code != 0 && said.err.contains(words), "{said:?}");
}
