//! Runs the commands of a first installation, both as documented and with common mistakes.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use skiff_tests::cluster::Cluster;
use skiff_tests::process::Process;
use skiff_tests::skiff::{binary, skiff};
use skiff_tests::wait;

const SOON: Duration = Duration::from_secs(60);

fn start(cluster: &Cluster, name: &str, line: &str) -> Process {
    let mut command = Command::new(binary());
    Process::start(name, command.args(line.split_whitespace()), cluster.temp_dir())
}

/// Runs a server or agent command line and asserts that it fails to start with a message containing `words`.
#[track_caller]
fn refused(cluster: &Cluster, name: &str, line: &str, words: &str) {
    let mut process = start(cluster, name, line);
    let code = wait::until(name, SOON, || {
        let log = process.log();
        assert!(!log.contains("The API is at"), "{name}: {log}");
        if process.runs() { Err(log) } else { Ok(process.ended(SOON).code()) }
    });
    let log = process.log();
    assert!(code == Some(1) && log.contains(words), "{name}: {code:?}: {log}");
}

fn said(process: &Process, words: &str) -> String {
    wait::until(words, SOON, || {
        let log = process.log();
        if log.contains(words) { Ok(log) } else { Err(log) }
    })
}

fn server(dir: &Path) -> String {
    format!("server --listen 127.0.0.1:0 --data-dir {}", dir.display())
}

/// The command line of an agent that joins the cluster and then waits for a Docker daemon that does not exist.
fn agent(cluster: &Cluster, dir: &Path) -> String {
    format!(
        "agent --server https://{} --token-file {} --name {} --data-dir {} --docker-host unix://{}",
        cluster.address,
        cluster.data().join("agent.token").display(),
        cluster.prefix,
        dir.display(),
        cluster.temp_dir().join("absent.sock").display()
    )
}

#[test]
fn a_server_creates_no_cluster_by_mistake() {
    let cluster = Cluster::server();
    let dir = cluster.temp_dir().join("second");
    let (plain, join) = (server(&dir), format!("--join https://{}", cluster.address));
    let token = format!("--token-file {}", cluster.data().join("server.token").display());
    refused(&cluster, "no-join", &format!("{plain} {token}"), "without --join");

    let mut first = start(&cluster, "first", &format!("{plain} --advertise api.example:7443"));
    let log = said(&first, &format!("export KUBECONFIG={}/admin.kubeconfig\n", dir.display()));
    assert!(log.contains("The API is at https://api.example:7443\n"), "{log}");
    assert!(log.contains("created a NEW cluster"), "{log}");
    first.terminate(SOON);
    for (name, flags) in [("token", &token), ("join", &join), ("both", &format!("{join} {token}"))]
    {
        refused(&cluster, name, &format!("{plain} {flags}"), "belongs to a different cluster");
    }
    let log = said(&start(&cluster, "again", &plain), "export KUBECONFIG");
    assert!(!log.contains("NEW"), "{log}");
}

#[test]
fn a_foreign_ca_stops_the_start() {
    let (mut cluster, other) = (Cluster::server(), Cluster::server());
    cluster.server.kill();
    let files = ["pki/ca.crt", "pki/ca.key"];
    let own = files.map(|file| fs::read(cluster.data().join(file)).expect("read the CA"));
    for file in files {
        fs::copy(other.data().join(file), cluster.data().join(file)).expect("copy the CA");
    }
    refused(&cluster, "foreign", &server(cluster.data()), "put both files back");
    for (file, content) in files.iter().zip(own) {
        fs::write(cluster.data().join(file), content).expect("put the CA back");
    }
    cluster.restart_server();
    cluster.skiff("get namespaces").ok();
}

#[test]
fn the_kubeconfig_is_current_when_rotate_ca_returns() {
    let cluster = Cluster::server();
    cluster.skiff("cluster rotate-ca").ok();
    cluster.skiff("cluster rotate-ca --finish").ok();
    cluster.skiff("get namespaces").ok();
}

#[test]
fn a_data_directory_has_one_user() {
    let cluster = Cluster::server();
    let dir = cluster.temp_dir().join("agent");
    let mut first = start(&cluster, "first", &agent(&cluster, &dir));
    said(&first, "Docker is not running");
    refused(&cluster, "as-server", &server(&dir), "is an agent's data directory");
    refused(&cluster, "as-agent", &agent(&cluster, cluster.data()), "is a server's data directory");
    let words = format!("another skiff agent (process {})", first.pid().as_raw_nonzero());
    refused(&cluster, "second", &agent(&cluster, &dir), &words);
    first.kill();
    said(&start(&cluster, "third", &agent(&cluster, &dir)), "Docker is not running");
}

#[test]
fn a_new_user_gets_the_namespace_that_was_named() {
    let cluster = Cluster::server();
    let kubeconfig = cluster.skiff("user add ci --group system:masters -n kube-public").ok();
    let kubeconfig = cluster.file("ci.kubeconfig", &kubeconfig);
    let said = skiff(Path::new(&kubeconfig), "get pods");
    assert!(said.err.contains("in kube-public namespace"), "{}", said.err);
}

const OBJECTS: &str = "\
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  containers: [{name: c, image: db}]
  volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: '0 3 * * *'
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: 'report:1'}]}}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
";

#[test]
fn objects_are_described_and_an_ingress_without_a_gateway_says_so() {
    let cluster = Cluster::server();
    cluster.skiff(&format!("apply -f {}", cluster.file("all.yaml", OBJECTS))).ok();
    let described = |what: &str| {
        let text = cluster.skiff(&format!("describe {what}")).ok();
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    for (what, parts) in [
        ("pvc data", ["Status: Pending", "Access Modes: RWO", "Used By: db"]),
        ("cronjob report", ["Schedule: 0 3 * * *", "Image: report:1", "Active Jobs: <none>"]),
    ] {
        let text = described(what);
        assert!(parts.iter().all(|part| text.contains(part)), "{text}");
    }
    let routes = cluster.skiff("gateway routes");
    assert!(routes.err.contains("No gateway is running"), "{}", routes.err);
    wait::until("the Ingress has an Event", SOON, || {
        let text = described("ingress web");
        if text.contains("NoGateway") { Ok(()) } else { Err(text) }
    });
}

#[test]
fn a_malformed_quantity_is_refused() {
    let cluster = Cluster::server();
    let quota =
        "{apiVersion: v1, kind: ResourceQuota, metadata: {name: q}, spec: {hard: {memory: 1GB}}}";
    let said = cluster.skiff(&format!("apply -f {}", cluster.file("q.yaml", quota))).refused();
    assert!(said.contains("write 1Gi or 1G"), "{said}");
}

#[test]
fn removing_a_dead_node_suggests_uninstalling_and_no_drain() {
    let cluster = Cluster::server();
    let node = cluster.file("n.yaml", "{apiVersion: v1, kind: Node, metadata: {name: dead}}");
    cluster.skiff(&format!("apply -f {node}")).ok();
    let said = cluster.skiff("node remove dead").ok();
    assert!(said.ends_with("use --yes to remove it.\n"), "{said}");
    let said = cluster.skiff("node remove dead --yes").err;
    assert!(said.contains("skiff uninstall --purge"), "{said}");
}

#[test]
fn a_backup_names_its_missing_directory() {
    let cluster = Cluster::server();
    let dir = cluster.temp_dir().join("backups");
    let backup = format!("cluster backup {}/first", dir.display());
    let said = cluster.skiff(&backup).refused();
    let words = format!("the directory {} does not exist", dir.display());
    assert!(said.contains(&words), "{said}");
    fs::create_dir(&dir).expect("create the directory");
    cluster.skiff(&backup).ok();
}

#[test]
fn an_upgrade_to_another_kind_of_file_says_what_is_accepted() {
    let cluster = Cluster::server();
    let file = cluster.file("images.tar", "manifest.json");
    let said = cluster.skiff(&format!("upgrade {file}")).refused();
    assert!(said.contains("expected a skiff binary, or"), "{said}");
}
