//! Runs published controllers as processes with the admin's kubeconfig, and makes each do its job. The cases and the
//! programs' settings are in `tests/clients/controllers/`.

use std::fs;
use std::process::Command;

use skiff_tests::clients::{fixture, installed, run_table};
use skiff_tests::cluster::{Cluster, free_address};
use skiff_tests::compatibility::assert_working;
use skiff_tests::given::BUSYBOX;
use skiff_tests::process::Process;

#[test]
fn traefik_routes_ingresses_and_its_own_kinds() {
    operate(&with_a_node(), "traefik", "traefik");
    let steps = [
        "routes an Ingress and an IngressRoute with a Middleware to a pod",
        "writes the Ingress's status",
    ];
    assert_working("Traefik 3.7", &steps);
}

#[test]
fn coredns_answers_for_services() {
    operate(&Cluster::server(), "coredns", "coredns");
    let steps = ["answers for Services and their endpoints", "follows changes"];
    assert_working("CoreDNS 1.8", &steps);
}

#[test]
fn kube_scheduler_is_a_second_scheduler() {
    operate(&with_a_node(), "kube-apiserver", "kube-scheduler");
    let steps =
        ["leads", "binds the pods with its `schedulerName`", "reports those that do not fit"];
    assert_working("kube-scheduler 1.34", &steps);
}

#[test]
fn kube_controller_manager_runs_controllers_that_skiff_lacks() {
    operate(&Cluster::server(), "kube-apiserver", "kube-controller-manager");
    let steps =
        ["leads", "annotates nodes (`ttl`)", "deletes expired bootstrap tokens (`tokencleaner`)"];
    assert_working("kube-controller-manager 1.34", &steps);
}

#[test]
fn the_dask_operator_runs_a_job() {
    operate(&with_a_node(), "dask-operator", "dask-operator");
    let steps = ["creates a DaskJob's cluster", "runs the job", "removes the cluster"];
    assert_working("Dask operator 2026.3", &steps);
}

fn with_a_node() -> Cluster {
    let cluster = Cluster::dev(1);
    cluster.docker.busybox_image(BUSYBOX);
    cluster
}

/// Starts `NAME.sh` and runs the table `NAME.txt`, both with the programs of `package`. They find a free loopback
/// address in the file `address` of the cluster's directory.
fn operate(cluster: &Cluster, package: &str, name: &str) {
    fs::write(cluster.temp_dir().join("address"), free_address()).expect("write the address");
    let mut command = Command::new("sh");
    command
        .arg(fixture(format!("controllers/{name}.sh")))
        .env("BIN", installed(package).join("bin"))
        .env("KUBECONFIG", cluster.kubeconfig())
        // Some programs prefer this to a kubeconfig, and it is set if the tests run in a pod.
        .env_remove("KUBERNETES_SERVICE_HOST")
        .current_dir(cluster.temp_dir());
    let mut process = Process::start(name, &mut command, cluster.temp_dir());
    let mut rows = run_table(cluster, package, &format!("controllers/{name}.txt"));
    rows.retain(|row| !row.ends_with("| works"));
    assert!(rows.is_empty(), "{}", rows.join("\n"));
    assert!(process.runs(), "{name} has exited");
}
