//! Measures one user's latency beside another user's flood, relative to a calm server, in alternating rounds.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde_json::json;
use skiff_tests::api::{Call, Identity};
use skiff_tests::cluster::Cluster;
use skiff_tests::flood::{self, CONFIG_MAPS, Flood, Kind};
use skiff_tests::{given, wait};

use crate::load::Round;
use crate::report::Row;

const ROUND: Duration = Duration::from_secs(4);
/// The time in which a flood uses up its burst. It is reported separately.
const ONSET: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(2);

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(rounds: u32) -> Vec<Row> {
    let cluster = Cluster::server();
    flood::prepare(&cluster.api());
    cluster.api().create(CONFIG_MAPS, &given::config_map("probe", "value", ""));
    let mut rows = Vec::new();
    for kind in [Kind::Lists, Kind::Watches, Kind::Writes] {
        let rounds: Vec<_> = (0..rounds)
            .map(|round| {
                // New users have full budgets.
                let [user, flooder] = ["user", "flooder"]
                    .map(|name| cluster.editor(&format!("{name}-{kind:?}-{round}").to_lowercase()));
                let calm = p99(&user, ROUND);
                let flood = Flood::start(&flooder, kind);
                let (onset, beside) = (p99(&user, ONSET), p99(&user, ROUND));
                assert_eq!(flood.counts.failed.load(Ordering::Relaxed), 0);
                let rejected = flood.counts.rejected.load(Ordering::Relaxed) as f64;
                drop(flood);
                wait::pause(Duration::from_millis(500));
                [calm, onset, beside, beside / calm, rejected]
            })
            .collect();
        let row = |at: usize, name: &str, unit| {
            Row::new(
                &format!("{kind:?}: {name}"),
                unit,
                &rounds.iter().map(|round| round[at]).collect::<Vec<_>>(),
            )
        };
        rows.extend([
            row(0, "p99, calm", "ms"),
            row(1, "p99 in the flood's first seconds", "ms"),
            row(2, "p99 after them", "ms"),
            row(3, "that, relative to calm", "×").at_most(2.0),
            row(4, "the flood's responses with 429", "").at_least(1.0),
        ]);
    }
    rows
}

/// The p99 latency in ms of alternating reads and writes.
fn p99(who: &Identity, time: Duration) -> f64 {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let mut connection = runtime.block_on(who.connect()).expect("a connection");
    let (path, began, mut latencies) = (format!("{CONFIG_MAPS}/probe"), Instant::now(), Vec::new());
    while began.elapsed() < time {
        let patch = json!({"data": {"value": latencies.len().to_string()}});
        for call in [Call::get(&path), Call::merge(&path, &patch)] {
            let sent = Instant::now();
            let response = runtime.block_on(connection.send(&call)).expect("a response");
            latencies.push(sent.elapsed());
            assert_eq!(response.status, 200, "{}", response.text());
            wait::pause(PAUSE);
        }
    }
    Round::of(latencies, time).p99_ms
}
