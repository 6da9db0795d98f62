//! Benchmarks the scheduler without a server, in pods per second. Measures scheduling, applying the writes, and
//! updating the scheduler's view of the cluster.
//!
//! Rates are per second of this thread's CPU time, so other load on the machine does not affect them. Linux only.
//!
//! `cargo run --release -p skiff-engine --example placements [NODES] [PODS] [SETS] [spread]` prints JSON, which `cargo
//! xtask bench schedule` reads.

#![expect(
    clippy::print_stdout,
    reason = "a benchmark that prints its results, not part of the library"
)]

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Malformed, Millis, Object, Revision};
use skiff_engine::schedule::Cluster;
use skiff_engine::{Command, Stamper, State};

/// Pods scheduled per command, as in the leader's scheduling loop.
const BATCH: usize = 1024;

/// The same allocator as the `skiff` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<(), Malformed> {
    let mut arguments = std::env::args().skip(1);
    let mut number =
        |default: usize| arguments.next().and_then(|text| text.parse().ok()).unwrap_or(default);
    let (nodes, pods, sets) = (number(5000), number(50_000), number(50).max(1));
    let is_spread = arguments.next().is_some_and(|word| word == "spread");
    let empty = resident_kb();
    let mut state = cluster(nodes, pods, sets, is_spread)?;
    let mut stamper = Stamper::new(Millis(1_795_398_400_000), 1);
    let [mut observing, mut deciding, mut writing, mut applying] = [Duration::ZERO; 4];
    let mut view = timed(&mut observing, || Cluster::read(&state));
    let waiting = resident_kb();
    while let Some(decisions) = timed(&mut deciding, || view.schedule(&state, BATCH, &mut stamper))
    {
        let writes = timed(&mut writing, || decisions.writes(&state, &mut stamper));
        let at = stamper.at();
        let applied = timed(&mut applying, || state.apply(&Command { term: 1, at, writes }));
        timed(&mut observing, || {
            applied.changes.into_iter().for_each(|change| view.observe(&change))
        });
    }
    let placed = pods - state.pods_on("").count();
    let rate = |time: Duration| (placed as f64 / time.as_secs_f64()).round();
    let results = json!({
        "placed": placed,
        "deciding": rate(deciding),
        "observing": rate(observing),
        "writing": rate(writing),
        "applying": rate(applying),
        "altogether": rate(deciding + observing + writing + applying),
        "waiting_kb": (waiting - empty) / pods as f64,
        "bound_kb": (resident_kb() - empty) / pods as f64,
    });
    println!("{results:#}");
    Ok(())
}

fn timed<T>(sum: &mut Duration, work: impl FnOnce() -> T) -> T {
    let from = cpu();
    let result = work();
    *sum += cpu().saturating_sub(from);
    result
}

fn resident_kb() -> f64 {
    let text = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mut words = text.split_whitespace().skip_while(|word| *word != "VmRSS:");
    words.nth(1).and_then(|number| number.parse().ok()).unwrap_or(f64::NAN) * 1.024
}

/// Constraints that spread a set's pods evenly across zones, with at most one per node.
fn spread(set: &str) -> (Value, Value) {
    let selector = json!({"matchLabels": {"app": set}});
    (
        json!([{"labelSelector": selector, "topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]),
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
            [{"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"}]}}),
    )
}

/// CPU time used by this thread.
fn cpu() -> Duration {
    // The kernel updates the counter when the thread yields.
    std::thread::yield_now();
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanoseconds = text.split(' ').next().and_then(|number| number.parse().ok());
    Duration::from_nanos(nanoseconds.unwrap_or(0))
}

fn cluster(nodes: usize, pods: usize, sets: usize, is_spread: bool) -> Result<State, Malformed> {
    let nodes = (0..nodes).map(|n| {
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": format!("node-{n:05}"),
            "labels": {"zone": format!("z{}", n % 3), "kubernetes.io/hostname": format!("node-{n:05}")}},
            "status": {"allocatable": {"cpu": "32", "memory": "64Gi", "pods": "110"},
                "conditions": [{"type": "Ready", "status": "True"}]}})
    });
    let pods = (0..pods).map(|n| {
        let set = format!("web-{}", n % sets);
        let (constraints, affinity) = is_spread.then(|| spread(&set)).unzip();
        json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": format!("{set}-{n}"), "namespace": "shop", "uid": format!("{n:036}"),
                "creationTimestamp": "2026-11-23T00:00:00Z", "generateName": format!("{set}-"),
                "labels": {"app": set, "pod-template-hash": "cxksftdc58"},
                "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": set,
                    "uid": set, "controller": true, "blockOwnerDeletion": true}]},
            "spec": {"restartPolicy": "Always", "dnsPolicy": "ClusterFirst",
                "topologySpreadConstraints": constraints, "affinity": affinity,
                "schedulerName": "default-scheduler", "terminationGracePeriodSeconds": 30,
                "containers": [{"name": "web", "image": "shop:1", "imagePullPolicy": "IfNotPresent",
                    "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}],
                    "ports": [{"containerPort": 8080, "protocol": "TCP"}],
                    "readinessProbe": {"httpGet": {"path": "/ready", "port": 8080, "scheme": "HTTP"},
                        "periodSeconds": 10, "timeoutSeconds": 1, "failureThreshold": 3, "successThreshold": 1},
                    "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"memory": "64Mi"}}}]},
            "status": {"phase": "Pending", "qosClass": "Burstable"}})
    });
    let objects: Vec<Object> =
        nodes.chain(pods).map(Object::from_value).collect::<Result<_, _>>()?;
    Ok(State::restore(Revision(1), objects))
}
