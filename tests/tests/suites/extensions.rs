//! Tests of extension API servers and conversion webhooks, alive and dead. They run on loopback, behind a Service of type
//! ExternalName.

mod aggregation;
mod conversion;
mod server;

use std::time::Duration;

use skiff_tests::clients::shell;
use skiff_tests::cluster::Cluster;
use skiff_tests::wait;

/// Timeout for the leader's loops, the slowest of which runs every 15 seconds.
const SETTLED_MAX: Duration = Duration::from_secs(90);

/// Runs a command line, and returns its output and errors whether or not it succeeds.
fn output(cluster: &Cluster, line: &str) -> String {
    let done = shell(cluster, "kubectl-1.37", line);
    done.out + &done.err
}

#[track_caller]
fn assert_prints(cluster: &Cluster, line: &str, words: &str) {
    let printed = output(cluster, line);
    assert!(printed.contains(words), "{line} does not print {words:?}: {printed}");
}

/// Waits until the response to a GET contains `words`.
fn wait_for(cluster: &Cluster, path: &str, words: &str) {
    wait::until(&format!("{path} contains {words}"), SETTLED_MAX, || {
        let body = cluster.api().try_send(&skiff_tests::api::Call::get(path))?.text();
        body.contains(words).then_some(()).ok_or(body)
    });
}
