//! Measures how long a Service is affected when a node loses power, with default settings: the time until no more
//! requests fail, and until the full number of replicas is serving again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use skiff_tests::wait;

use crate::report::Row;
use crate::testbed::{Testbed, count, log_failures};

/// The replica counts to measure. The remaining hosts must start a third of them, on CPUs that all hosts share.
const REPLICAS: [usize; 2] = [9, 30];
/// The request interval: short enough to see when requests fail, without taking CPU time from Docker.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
/// The pause before and after each outage.
const PAUSE: Duration = Duration::from_secs(2);
/// The documented failover time, in seconds.
const SERVED_MAX: f64 = 5.0;

/// Runs the benchmark with this many outages and returns its result rows.
pub(crate) fn rows(outages: u32) -> Vec<Row> {
    REPLICAS.into_iter().flat_map(|all| with(all, outages)).collect()
}

/// The result rows for a Service with `all` replicas.
fn with(all: usize, outages: u32) -> Vec<Row> {
    let mut testbed = Testbed::start(all);
    let mut whole = Vec::new();
    let mut failing: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for number in 1..=outages {
        let replicas = testbed.replicas_at_stake();
        assert!(replicas >= all / 3, "the node runs less than a third of the replicas");
        let load = testbed.load(REQUEST_INTERVAL);
        wait::pause(PAUSE);
        let (lost, began) = (SystemTime::now(), Instant::now());
        testbed.lose_a_node();
        testbed.wait_until_served_elsewhere();
        let seconds = began.elapsed().as_secs_f64();
        eprintln!(
            "outage {number}, of {replicas} replica(s): all replicas serve after {seconds:.2} s"
        );
        whole.push(seconds);
        wait::pause(PAUSE);
        let lost_ms = lost
            .duration_since(SystemTime::UNIX_EPOCH)
            .map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(0));
        for (name, account) in load.stop() {
            log_failures(&name, &account);
            let over = account.failures_since(0);
            let over = over
                .map(|failure| failure.sent_ms + failure.took_ms)
                .max()
                .unwrap_or(0)
                .saturating_sub(lost_ms);
            failing.entry(name).or_default().push(count(over) / 1000.0);
        }
        testbed.restore_the_node();
    }
    let whole = Row::new(&format!("{all} replicas: until all serve"), "s", &whole);
    let longest = Row::new("the same, the longest", "s", &whole.spread[1..]);
    let failing = failing.iter().map(|(name, seconds)| {
        let what = format!("{all} replicas, {name}: until nothing fails");
        Row::new(&what, "s", seconds).at_most(SERVED_MAX)
    });
    [whole, longest.at_most(SERVED_MAX)].into_iter().chain(failing).collect()
}
