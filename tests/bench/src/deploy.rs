//! Measures the time from a one-line edit in a 300 MB image to the new answer: `skiff deploy` to three nodes over a slow
//! link, beside `docker compose up --build` on the developer's host, and beside another build of Skiff.

use std::path::Path;

use skiff_tests::clients::installed;
use skiff_tests::developer::{Developer, HOST};
use skiff_tests::skiff::with_binary;

use crate::report::Row;
use crate::testbed::count;

/// The times of `skiff deploy` in seconds, and what it has sent, for each round.
#[derive(Default)]
struct Rounds {
    answered: Vec<f64>,
    exited: Vec<f64>,
    kilobytes: Vec<f64>,
}

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(rounds: u32, other: Option<&Path>) -> Vec<Row> {
    let mut rows = with_store("classic store", &[], rounds, other);
    let all = [0, 1, 2, HOST];
    rows.extend(with_store("containerd store", &all, rounds, other));
    rows
}

fn with_store(store: &str, containerd: &[usize], rounds: u32, other: Option<&Path>) -> Vec<Row> {
    let developer = start(containerd);
    let other = other.map(|binary| with_binary(binary, || start(containerd)));
    let mut with_compose = Vec::new();
    let mut ours = Rounds::default();
    let mut others = Rounds::default();
    for round in 0..rounds {
        let version = format!("c{round}");
        let [answered, _] = measure(&developer, &version, &compose(), "curl -s 127.0.0.1:3000");
        with_compose.push(answered);
        ours.add(&developer, round);
        if let Some(other) = &other {
            others.add(other, round);
        }
    }
    let row = |name, unit, values: &[f64]| Row::new(&format!("{store}: {name}"), unit, values);
    let mut rows = vec![
        row("Docker Compose", "s", &with_compose),
        row("Skiff", "s", &ours.answered),
        row("ratio", "×", &ratios(&ours.answered, &with_compose)).at_most(2.0),
        row("until `skiff deploy` exits", "s", &ours.exited),
        row("sent", "kB", &ours.kilobytes).at_most(1000.0),
    ];
    if other.is_some() {
        let answered = ratios(&ours.answered, &others.answered);
        let exited = ratios(&ours.exited, &others.exited);
        rows.extend([
            row("the other build", "s", &others.answered),
            row("against the other build", "×", &answered).at_most(1.15),
            row("until the other build exits", "s", &others.exited),
            row("exit against the other build", "×", &exited).at_most(1.15),
        ]);
    }
    rows
}

fn compose() -> String {
    let program = installed("docker-compose/bin/docker-compose");
    format!("{} up --build --detach", program.display())
}

/// A developer on a slow link, whose first version runs in the cluster and under Docker Compose.
fn start(containerd: &[usize]) -> Developer {
    let mut developer = Developer::start(containerd, 300);
    developer.join(0..HOST);
    developer.ok(&format!(
        "skiff deploy --host app.test
        echo 'services: {{web: {{build: ., ports: [\"3000:3000\"]}}}}' >compose.yaml; {}; sync
        tc qdisc add dev eth0 root tbf rate 20mbit burst 32k latency 100ms",
        compose()
    ));
    developer
}

impl Rounds {
    fn add(&mut self, developer: &Developer, round: u32) {
        let before = developer.sent_bytes();
        let version = format!("s{round}");
        let [answered, exited] = measure(developer, &version, "skiff deploy", "get app.test");
        let sent = developer.sent_bytes() - before;
        self.kilobytes.push(count(sent) / 1000.0);
        self.answered.push(answered);
        self.exited.push(exited);
    }
}

fn ratios(ours: &[f64], theirs: &[f64]) -> Vec<f64> {
    ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs).collect()
}

/// The seconds from the edit to the first new answer, and to the end of the command.
fn measure(developer: &Developer, version: &str, command: &str, request: &str) -> [f64; 2] {
    let script = format!(
        "edit {version}; date +%s.%N; {command} >&2 &
        until [ \"$({request})\" = v{version} ]; do [ $SECONDS -lt 120 ]; sleep 0.05; done
        date +%s.%N; wait $!; date +%s.%N"
    );
    let output = developer.shell(&script).ok();
    let times: Vec<_> = output.lines().map(|line| line.parse::<f64>().expect("a time")).collect();
    [times[1] - times[0], times[2] - times[0]]
}
