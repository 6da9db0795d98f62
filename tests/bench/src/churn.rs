//! Measures whether an agent's memory grows with the pods that it has finished.

use serde_json::json;
use skiff_tests::cluster::Cluster;
use skiff_tests::given;

use crate::machine;
use crate::report::Row;

const JOBS: usize = 60;
const PODS_PER_JOB: usize = 50;
const JOBS_PER_SAMPLE: usize = 10;

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows() -> Vec<Row> {
    let mut cluster = Cluster::with_agents(1);
    let agent = cluster.agent(&format!("{}-1", cluster.prefix)).pid();
    let sample = |jobs: usize| {
        let name = format!("agent's heap after {} pods", jobs * PODS_PER_JOB);
        Row::new(&name, "MB", &[machine::anonymous_mb(agent)])
    };
    let mut rows = vec![sample(0)];
    for number in 1..=JOBS {
        run_job(&cluster, &format!("churn-{number}"));
        if number % JOBS_PER_SAMPLE == 0 {
            rows.push(sample(number));
        }
    }
    rows
}

/// Runs a Job to its end and deletes it, as a CronJob does.
fn run_job(cluster: &Cluster, name: &str) {
    let mut pod = given::pod(name, "echo done");
    pod["spec"]["restartPolicy"] = json!("Never");
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name},
        "spec": {"completions": PODS_PER_JOB, "parallelism": 4, "template": {"spec": pod["spec"]}}});
    let file = cluster.file("job.json", &job.to_string());
    cluster.skiff(&format!("create -f {file}")).ok();
    let wait = format!("wait job/{name} --for condition=Complete --timeout 10m");
    cluster.skiff(&wait).ok();
    cluster.skiff(&format!("delete job/{name}")).ok();
}
