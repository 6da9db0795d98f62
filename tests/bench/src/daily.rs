//! Times the daily commands of a Compose project, in turns under Skiff and under Docker Compose. Each has a Docker of its
//! own on this machine. Docker's bare calls for as many containers show the limit.

use std::collections::BTreeMap;
use std::time::Instant;

use bollard::Docker;
use bollard::query_parameters::RemoveContainerOptions;
use futures_util::future::join_all;
use serde_json::{Value, json};
use skiff_tests::clients::installed;
use skiff_tests::developer::{Developer, HOST};
use skiff_tests::given::BUSYBOX;

use crate::report::{Row, ratios};

/// The name of a row, the variables and the arguments of its command, and its target. `UP` stands for what waits.
const COMMANDS: [(&str, &str, &str, f64); 12] = [
    ("first up", "", "UP", 0.5),
    ("unchanged up", "", "UP", 0.5),
    ("up with one changed", "ONE=2", "UP", 0.4),
    ("up with all changed", "ONE=3 ALL=3", "UP", 0.6),
    ("ps", "", "ps", 0.5),
    ("logs", "", "logs", 0.5),
    ("exec", "", "exec -T s1 true", 0.5),
    ("run", "ONE=3 ALL=3", "run --rm -T s1 true", 0.5),
    ("restart of one", "ONE=3 ALL=3", "restart s1", 1.0),
    ("stop", "", "stop", 1.0),
    ("up after stop", "ONE=3 ALL=3", "UP", 0.6),
    ("down", "", "down", 1.0),
];

/// Each service has a health check and depends on the first, and a third have a volume.
fn project(count: usize) -> Value {
    let mut project = json!({"x-skiff": {"daily-points": false}});
    for number in 0..count {
        let name = format!("s{number}");
        let mut service = json!({"image": BUSYBOX, "restart": "unless-stopped",
            "command": ["sh", "-c", "trap exit TERM; echo started; : >/ready; sleep 9999 & wait"],
            "environment": {"ALL": "${ALL:-1}"},
            "healthcheck": {"test": ["CMD", "busybox", "test", "-f", "/ready"], "interval": "1s"}});
        if number > 0 {
            service["depends_on"] = json!({"s0": {"condition": "service_healthy"}});
        }
        if number == 1 {
            service["environment"]["ONE"] = "${ONE:-1}".into();
        }
        if number % 3 == 0 {
            service["volumes"] = json!([format!("{name}:/data")]);
            project["volumes"][&name] = json!({});
        }
        project["services"][name] = service;
    }
    project
}

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(rounds: u32) -> Vec<Row> {
    let mut developer = Developer::start(&[], 0);
    developer.join(0..1);
    developer.world.docker(HOST).busybox_image(BUSYBOX);
    developer.ok(&format!("skiff image load {BUSYBOX}; docker network create bare"));
    [3, 30].into_iter().flat_map(|count| of_size(&developer, count, rounds)).collect()
}

fn of_size(developer: &Developer, count: usize, rounds: u32) -> Vec<Row> {
    developer.ok(&format!("echo '{}' >compose.yaml", project(count)));
    let docker = installed("docker-compose/bin/docker-compose");
    let mut times = BTreeMap::<(&str, bool), Vec<f64>>::new();
    let mut bare = Vec::new();
    for round in 0..rounds {
        // Each runs all its commands in a row, because the other's health checks would take its processors.
        for is_skiff in [true, false] {
            let name = format!("p{count}-{round}");
            let program = if is_skiff {
                format!("skiff compose -p {name} -n {name}")
            } else {
                format!("{} -p {name}-docker", docker.display())
            };
            for (row, variables, arguments, _) in COMMANDS {
                let arguments = arguments.replace("UP", "up -d --wait");
                let seconds = time(developer, &format!("{variables} {program} {arguments}"));
                times.entry((row, is_skiff)).or_default().push(seconds);
            }
        }
        bare.push(bare_calls(developer, count));
    }
    let mut rows = Vec::new();
    let named = |what: &str| format!("{count} services, {what}");
    for (row, _, _, target) in COMMANDS {
        let [ours, theirs] = [true, false].map(|is_skiff| &times[&(row, is_skiff)]);
        rows.extend([
            Row::new(&named(&format!("{row}: Docker Compose")), "s", theirs),
            Row::new(&named(&format!("{row}: Skiff")), "s", ours),
            Row::new(&named(&format!("{row}: ratio")), "×", &ratios(ours, theirs)).at_most(target),
        ]);
    }
    for (index, what) in ["bare calls: start all", "bare calls: remove all"].into_iter().enumerate()
    {
        let seconds: Vec<_> = bare.iter().map(|round| round[index]).collect();
        rows.push(Row::new(&named(what), "s", &seconds));
    }
    rows
}

/// The seconds of a command, after a rest in which the previous one's effects end.
fn time(developer: &Developer, command: &str) -> f64 {
    let script = format!("sleep 1; echo $EPOCHREALTIME; {command} >&2; echo $EPOCHREALTIME");
    let output = developer.shell(&script).ok();
    let times: Vec<_> = output.lines().map(|line| line.parse::<f64>().expect("a time")).collect();
    times[1] - times[0]
}

/// The seconds in which Docker creates and starts one container and then the others, and in which it removes them.
fn bare_calls(developer: &Developer, count: usize) -> [f64; 2] {
    let socket = developer.world.docker(HOST).host.expect("a daemon of the benchmark's own");
    crate::load::runtime().block_on(async {
        let docker = Docker::connect_with_unix(&socket, 60, bollard::API_DEFAULT_VERSION);
        let docker = docker.expect("connect to Docker");
        let start = || crate::pods::start(&docker, BUSYBOX, "bare");
        let remove = async |id: &String| {
            let options =
                RemoveContainerOptions { force: true, ..RemoveContainerOptions::default() };
            docker.remove_container(id, Some(options)).await.expect("remove");
        };
        let began = Instant::now();
        let first = start().await;
        let others = join_all((1..count).map(|_| start())).await;
        let started = began.elapsed();
        join_all(others.iter().map(remove)).await;
        remove(&first).await;
        [started, began.elapsed().saturating_sub(started)].map(|time| time.as_secs_f64())
    })
}
