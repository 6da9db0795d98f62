//! Compares the time of `skiff status` in a large cluster with that of another build. Both serve the same data
//! directory in turn. The nodes have simulated agents. The pods are never scheduled: they are pending at first, and then
//! have their status written as ready.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;
use skiff_tests::api::Call;
use skiff_tests::cluster::{Cluster, items, text};
use skiff_tests::simulated::SimulatedCluster;
use skiff_tests::{given, skiff, wait};

use crate::load::{self, Until};
use crate::machine;
use crate::report::Row;

/// The pods for each Deployment, and for each node.
const REPLICAS: u32 = 100;
const ROUNDS: usize = 15;
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const PODS: &str = "/api/v1/namespaces/default/pods";
const WAIT_MAX: Duration = Duration::from_secs(900);
/// The time for the agents to reconnect, and for a new leader's first pass over all objects.
const SETTLE: Duration = Duration::from_secs(30);

pub(crate) fn rows(other: &Path, pods: u32) -> Vec<Row> {
    machine::allow_descriptors(65_536);
    let mut simulated = SimulatedCluster::start();
    for number in 0..pods / REPLICAS {
        let mut deployment = given::deployment(&format!("web-{number}"), REPLICAS, given::FOREVER);
        deployment["spec"]["template"]["spec"]["schedulerName"] = "none".into();
        deployment["spec"]["progressDeadlineSeconds"] = 7200.into();
        simulated.cluster.api().create(DEPLOYMENTS, &deployment);
    }
    wait_for_all(&simulated.cluster, "replicas");
    simulated.add_nodes(pods / REPLICAS);
    let cluster = &mut simulated.cluster;
    restart(cluster);
    let own_pending = times(cluster);
    skiff::with_binary(other, || restart(cluster));
    let other_pending = times(cluster);
    make_ready(cluster);
    skiff::with_binary(other, || restart(cluster));
    let other_ready = times(cluster);
    restart(cluster);
    let own_ready = times(cluster);
    let compare = |(state, own, other): (&str, Vec<f64>, Vec<f64>)| {
        let other =
            Row::new(&format!("status, {pods} {state} pods: the other build"), "ms", &other);
        let own = Row::new(&format!("status, {pods} {state} pods"), "ms", &own);
        [own.at_most(other.value), other]
    };
    [("pending", own_pending, other_pending), ("ready", own_ready, other_ready)]
        .into_iter()
        .flat_map(compare)
        .collect()
}

fn restart(cluster: &mut Cluster) {
    cluster.server.kill();
    cluster.restart_server();
}

fn wait_for_all(cluster: &Cluster, count: &str) {
    wait::until(&format!("all Deployments have their {count}"), WAIT_MAX, || {
        wait::pause(Duration::from_secs(2));
        let is_done = items(&cluster.api().get(DEPLOYMENTS))
            .all(|deployment| deployment["status"][count] == REPLICAS);
        is_done.then_some(()).ok_or(String::new())
    });
}

fn make_ready(cluster: &Cluster) {
    loop {
        let page =
            cluster.api().get(&format!("{PODS}?limit=5000&fieldSelector=status.phase%3DPending"));
        let names: std::sync::Arc<[String]> =
            items(&page).map(|pod| text(&pod["metadata"]["name"])).collect();
        let ready = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
        load::drive(
            &[cluster.identity_of(0)],
            64,
            Until::Sent(names.len() as u64),
            200,
            move |number| {
                let name = &names[usize::try_from(number).expect("an index")];
                Call::merge(&format!("{PODS}/{name}/status"), &ready)
            },
        );
        if text(&page["metadata"]["continue"]).is_empty() {
            return wait_for_all(cluster, "availableReplicas");
        }
    }
}

fn times(cluster: &Cluster) -> Vec<f64> {
    wait::pause(SETTLE);
    let api = cluster.api();
    let request = |_| {
        let began = Instant::now();
        let nodes = &api.get("/skiff/v1/status")["nodes"];
        assert_eq!(nodes["ready"], nodes["total"]);
        began.elapsed().as_secs_f64() * 1000.0
    };
    (0..ROUNDS).map(request).collect()
}
