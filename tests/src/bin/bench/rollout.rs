//! Whether rollouts and crashes are felt by those who ask: a service with four replicas on three
//! hosts, under a steady load through the gateway and through its cluster address, over kept and
//! over new connections.

use std::time::Duration;

use skiff_tests::wait;

use crate::report::Row;
use crate::town::{Town, count, tell};

const REPLICAS: usize = 4;
/// Together some hundred requests a second: the machine has time left for the rollout itself.
const PACE: Duration = Duration::from_millis(10);
/// Rolling updates under load.
const UPDATES: usize = 20;
/// Pods killed under load.
const KILLS: usize = 10;
/// Between two kills: the killed pod is back long before.
const CALM: Duration = Duration::from_secs(6);

/// All figures of this benchmark.
pub(crate) fn rows() -> Vec<Row> {
    let town = Town::start(REPLICAS);
    let mut rows = updates(&town);
    rows.extend(kills(&town));
    rows
}

fn updates(town: &Town) -> Vec<Row> {
    let load = town.load(PACE);
    let mut seconds = Vec::new();
    for number in 0..UPDATES {
        let began = std::time::Instant::now();
        town.roll_out(number);
        seconds.push(began.elapsed().as_secs_f64());
    }
    let accounts = load.stop();
    let mut rows = vec![Row::new("a rolling update of 4 replicas", "s", &seconds)];
    for (name, account) in &accounts {
        tell(name, account);
        let what = format!("{UPDATES} rolling updates, {name}");
        rows.push(Row::new(
            &format!("{what}: requests"),
            "",
            &[count(account.sent)],
        ));
        let failed = Row::new(&format!("{what}: failed"), "", &[count(account.failed)]);
        rows.push(failed.at_most(0.0));
        rows.push(Row::new(&format!("{what}: p50"), "ms", &[account.p50_ms]));
        rows.push(Row::new(&format!("{what}: p99"), "ms", &[account.p99_ms]));
    }
    rows
}

fn kills(town: &Town) -> Vec<Row> {
    let load = town.load(PACE);
    for _ in 0..KILLS {
        town.kill_a_pod();
        wait::pause(CALM);
        town.wait_until_whole();
    }
    let accounts = load.stop();
    let rows = accounts.iter().map(|(name, account)| {
        tell(name, account);
        let share = count(account.failed) * 100.0 / count(account.sent);
        Row::new(
            &format!("{KILLS} killed pods, {name}: failed"),
            "%",
            &[share],
        )
        .at_most(0.1)
    });
    rows.collect()
}
