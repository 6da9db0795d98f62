//! Measures whether clients notice rollouts and pod crashes. A Service with four replicas on three hosts is under
//! steady load, through the gateway and its cluster IP, over both keep-alive and new connections.

use std::time::Duration;

use skiff_tests::wait;

use crate::report::Row;
use crate::testbed::{Testbed, count, log_failures};

const REPLICAS: usize = 4;
/// The request interval per client. It gives a few hundred requests per second in total, which leaves CPU time for the
/// rollout.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
/// The number of rolling updates under load.
const UPDATES: usize = 20;
/// The number of pods killed under load.
const KILLS: usize = 10;
/// The pause between two kills, long enough for the killed pod to restart.
const PAUSE: Duration = Duration::from_secs(6);

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows() -> Vec<Row> {
    let testbed = Testbed::start(REPLICAS);
    let mut rows = updates(&testbed);
    rows.extend(kills(&testbed));
    rows
}

fn updates(testbed: &Testbed) -> Vec<Row> {
    let load = testbed.load(REQUEST_INTERVAL);
    let mut seconds = Vec::new();
    for number in 0..UPDATES {
        let began = std::time::Instant::now();
        testbed.roll_out(number);
        seconds.push(began.elapsed().as_secs_f64());
    }
    let accounts = load.stop();
    let mut rows = vec![Row::new("a rolling update of 4 replicas", "s", &seconds)];
    for (name, account) in &accounts {
        log_failures(name, account);
        let what = format!("{UPDATES} rolling updates, {name}");
        rows.push(Row::new(&format!("{what}: requests"), "", &[count(account.sent)]));
        let failed = Row::new(&format!("{what}: failed"), "", &[count(account.failed)]);
        rows.push(failed.at_most(0.0));
        rows.push(Row::new(&format!("{what}: p50"), "ms", &[account.p50_ms]));
        rows.push(Row::new(&format!("{what}: p99"), "ms", &[account.p99_ms]));
    }
    rows
}

fn kills(testbed: &Testbed) -> Vec<Row> {
    let load = testbed.load(REQUEST_INTERVAL);
    for _ in 0..KILLS {
        testbed.kill_a_pod();
        wait::pause(PAUSE);
        testbed.wait_until_rolled_out();
    }
    let accounts = load.stop();
    let rows = accounts.iter().map(|(name, account)| {
        log_failures(name, account);
        let share = count(account.failed) * 100.0 / count(account.sent);
        Row::new(&format!("{KILLS} killed pods, {name}: failed"), "%", &[share]).at_most(0.1)
    });
    rows.collect()
}
