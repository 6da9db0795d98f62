//! Measures pods scheduled per second, for the scheduler alone and through the durable log.
//!
//! For the log measurement, all pods are created first and wait for one shared claim, and timing starts when that claim
//! is created. The nodes have no agents. A new leader waits 13 s before it marks nodes as unreachable, so the servers
//! are restarted just before the nodes are created. A longer run also includes the cost of all nodes becoming
//! unreachable.

use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skiff_tests::api::{Api, Call};
use skiff_tests::cluster::{Cluster, items};
use skiff_tests::{given, wait};

use crate::load::{self, Until};
use crate::machine;
use crate::report::Row;

const SETS: u32 = 50;
const PODS_PER_NODE: u32 = 10;
const ROUNDS: usize = 3;
const WAIT_MAX: Duration = Duration::from_secs(600);
/// The polling interval. Each poll for a pending pod makes the server scan all bound pods.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
pub(crate) const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(pods: u32) -> Vec<Row> {
    let pods = pods.next_multiple_of(SETS);
    let parts = [
        alone(pods, "plain", 100_000.0),
        alone(pods, "spread", 20_000.0),
        durable(pods, 1, 10_000.0),
        durable(pods, 3, 5_000.0),
    ];
    parts.into_iter().flatten().collect()
}

fn alone(pods: u32, shape: &str, target: f64) -> Vec<Row> {
    let program = std::env::current_exe()
        .expect("the path of this executable")
        .with_file_name("examples/placements");
    let rounds = [(); ROUNDS].map(|()| {
        let sizes = [pods / PODS_PER_NODE, pods, SETS].map(|size| size.to_string());
        let output = Command::new(&program)
            .args(sizes)
            .arg(shape)
            .output()
            .expect("the engine's example is built");
        let figures: Value = serde_json::from_slice(&output.stdout).expect("figures");
        assert_eq!(figures["placed"], pods);
        figures
    });
    let row = |what: &str, unit, field: &str| {
        let figures = rounds.each_ref().map(|round| round[field].as_f64().unwrap_or(f64::NAN));
        Row::new(&format!("alone, {shape}: {what}"), unit, &figures)
    };
    vec![
        row("deciding", "/s", "deciding").at_least(target),
        row("keeping the view up to date", "/s", "observing"),
        row("making bindings and Events", "/s", "writing"),
        row("applying them", "/s", "applying"),
        row("all four", "/s", "altogether"),
        row("memory of a waiting pod", "KB", "waiting_kb").at_most(4.0),
        row("of a bound pod with its Event", "KB", "bound_kb").at_most(4.0),
    ]
}

fn durable(pods: u32, servers: usize, target: f64) -> Vec<Row> {
    let mut cluster = Cluster::servers(servers);
    create_pods(&cluster.api(), pods);
    (0..servers).for_each(|at| cluster.process(at).kill());
    (0..servers).for_each(|at| cluster.start_server_again(at));
    (0..servers).for_each(|at| cluster.wait_for_server(at));
    let leader = cluster.leader();
    let (api, pid) = (Api::new(cluster.identity_of(leader)), cluster.process(leader).pid());
    let nodes = Until::Sent((pods / PODS_PER_NODE).into());
    load::drive(&[cluster.identity_of(leader)], 64, nodes, 201, node);
    let (began, before) = (Instant::now(), machine::cpu(pid));
    create_claim(&api);
    wait::until("all pods are bound", WAIT_MAX, || {
        wait::pause(POLL_INTERVAL);
        let waiting = api.get("/api/v1/pods?fieldSelector=spec.nodeName%3D&limit=1");
        items(&waiting).next().map_or(Ok(()), |pod| Err(pod["status"].to_string()))
    });
    let (pods, cpu) = (f64::from(pods), machine::cpu(pid).saturating_sub(before));
    let row =
        |what, unit, figure| Row::new(&format!("{servers} server(s): {what}"), unit, &[figure]);
    vec![
        row("bound", "/s", pods / began.elapsed().as_secs_f64()).at_least(target),
        row("CPU of the leader for a pod", "µs", cpu.as_secs_f64() * 1e6 / pods),
        row("all memory of the leader, for a pod", "KB", machine::resident_mb(pid) * 1000.0 / pods),
    ]
}

fn create_pods(api: &Api, pods: u32) {
    for set in 0..SETS {
        let mut deployment = given::deployment(&format!("web-{set}"), pods / SETS, given::FOREVER);
        let spec = &mut deployment["spec"]["template"]["spec"];
        spec["tolerations"] = json!([{"operator": "Exists"}]);
        spec["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
        api.create(DEPLOYMENTS, &deployment);
    }
    wait::until("all pods are created", WAIT_MAX, || {
        let all = api.get(DEPLOYMENTS);
        let lacking = items(&all).find(|set| set["status"]["replicas"] != pods / SETS);
        lacking.map_or(Ok(()), |set| Err(set["status"].to_string()))
    });
}

pub(crate) fn node(number: u64) -> Call {
    let node = json!({"metadata": {"name": format!("node-{number:05}")},
        "status": {"allocatable": {"cpu": "32", "memory": "64Gi", "pods": "110"},
            "conditions": [{"type": "Ready", "status": "True"}]}});
    Call::post("/api/v1/nodes", &node)
}

fn create_claim(api: &Api) {
    let volume = json!({"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteMany"],
        "capacity": {"storage": "1Gi"}, "nfs": {"server": "127.0.0.1", "path": "/"}}});
    api.create("/api/v1/persistentvolumes", &volume);
    let claim = json!({"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteMany"],
        "resources": {"requests": {"storage": "1Gi"}}, "storageClassName": "", "volumeName": "data"}});
    api.create("/api/v1/namespaces/default/persistentvolumeclaims", &claim);
}
