//! Measures what the journal costs, and how fast a plan and the UI's first page are in a large cluster.
//!
//! The nodes have no agents. A new leader waits 13 s before it marks them as unreachable, so each round restarts the
//! server and reports the nodes as ready. The pods are bound to them, but never start.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::json;
use skiff_tests::api::Call;
use skiff_tests::browser::start_ui;
use skiff_tests::cluster::{Cluster, items};
use skiff_tests::{given, skiff, wait};

use crate::load::{self, Until};
use crate::report::Row;

const ROUNDS: usize = 21;
const ROUND: Until = Until::Elapsed(Duration::from_secs(1));
const PODS_PER_NODE: u32 = 100;
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// Alternates between a server with the journal and one without.
pub(crate) fn journal() -> Vec<Row> {
    let servers = [Cluster::server(), Cluster::server_with(&["--journal-max-size", "0"])];
    let ratios = (0..ROUNDS).map(|round| {
        let mut rates = [0.0; 2];
        for side in [round % 2, 1 - round % 2] {
            rates[side] = load::drive(
                &[servers[side].identity_of(0)],
                64,
                ROUND,
                201,
                crate::api::create(&format!("r{round}")),
            )
            .rate;
        }
        rates[0] / rates[1]
    });
    vec![
        Row::new(
            "creates/s, concurrency 64: with / without the journal",
            "×",
            &ratios.into_iter().collect::<Vec<_>>(),
        )
        .at_least(0.9),
    ]
}

pub(crate) fn large(pods: u32) -> Vec<Row> {
    let cluster = Cluster::server();
    let (api, nodes) = (cluster.api(), u64::from(pods / PODS_PER_NODE));
    for number in 0..nodes {
        let mut deployment =
            given::deployment(&format!("old-{number}"), PODS_PER_NODE, given::FOREVER);
        deployment["spec"]["template"]["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
        api.create(DEPLOYMENTS, &deployment);
    }
    wait::until("all pods are created", Duration::from_secs(900), || {
        wait::pause(Duration::from_secs(2));
        items(&api.get(DEPLOYMENTS))
            .all(|workload| workload["status"]["replicas"] == PODS_PER_NODE)
            .then_some(())
            .ok_or(String::new())
    });
    measure(cluster, nodes)
}

fn measure(mut cluster: Cluster, nodes: u64) -> Vec<Row> {
    let admin = [cluster.identity_of(0)];
    cluster.server.kill();
    cluster.restart_server();
    load::drive(&admin, 64, Until::Sent(nodes), 201, crate::schedule::node);
    wait::until("all pods are bound", Duration::from_secs(900), || {
        wait::pause(Duration::from_secs(2));
        items(&cluster.api().get("/api/v1/pods?fieldSelector=spec.nodeName%3D&limit=1"))
            .next()
            .map_or(Ok(()), |pod| Err(pod["status"].to_string()))
    });
    let file = cluster.manifest(
        &(0..50)
            .map(|number| given::deployment(&format!("new-{number}"), 3, given::FOREVER))
            .collect::<Vec<_>>(),
    );
    let (_ui, origin, code) = start_ui(&cluster.kubeconfig(), cluster.temp_dir());
    let token =
        skiff::run(Command::new("curl").args(["-s", "-d", &code, &format!("{origin}/login")])).ok();
    let [mut plans, mut pages] = [Vec::new(), Vec::new()];
    for _ in 0..3 {
        cluster.server.kill();
        cluster.restart_server();
        let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        load::drive(&admin, 64, Until::Sent(nodes), 200, move |number| {
            Call::merge(&format!("/api/v1/nodes/node-{number:05}/status"), &ready)
        });
        // Let the new leader finish its first pass over all objects.
        wait::pause(Duration::from_secs(7));
        let began = Instant::now();
        let plan = cluster.skiff(&format!("plan -f {file}"));
        plans.push(began.elapsed().as_secs_f64());
        assert!(plan.out.contains("Pods to start: 150"), "{plan:?}");
        pages.push(first_page(&origin, &token).as_secs_f64());
    }
    vec![
        Row::new("plan of 50 Deployments", "s", &plans).at_most(2.0),
        Row::new("first page of the UI", "s", &pages).at_most(1.0),
    ]
}

fn first_page(origin: &str, token: &str) -> Duration {
    let (began, mut command) = (Instant::now(), Command::new("curl"));
    command.args([
        "-sN",
        "--max-time",
        "60",
        "-d",
        "/",
        "--oauth2-bearer",
        token,
        &format!("{origin}/api/page"),
    ]);
    let mut curl = command.stdout(Stdio::piped()).spawn().expect("curl");
    let is_shown = BufReader::new(curl.stdout.take().expect("a pipe"))
        .lines()
        .map_while(Result::ok)
        .any(|line| line.contains("Pods ready"));
    let took = began.elapsed();
    drop((curl.kill(), curl.wait()));
    assert!(is_shown);
    took
}
