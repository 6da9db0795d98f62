//! Helpers with which benchmarks restart servers and wait for them to catch up.

use std::time::Duration;

use serde_json::Value;
use skiff_tests::cluster::{Cluster, members};
use skiff_tests::wait;

/// The catch-up timeout. A server that missed minutes of writes must install a snapshot, on two busy cores.
const CATCH_UP_MAX: Duration = Duration::from_secs(120);

/// Restarts a killed server, and waits until it has everything that was committed when it first responded.
pub(crate) fn restart_and_catch_up(cluster: &mut Cluster, number: usize) {
    cluster.start_server_again(number);
    cluster.wait_for_server(number);
    wait_until_caught_up(cluster, number);
}

/// Waits until a server has everything that is committed now.
pub(crate) fn wait_until_caught_up(cluster: &Cluster, number: usize) {
    let address = cluster.identity_of(number).address().to_owned();
    let mut goal = None;
    let fact = format!("server {number} has caught up");
    wait::until(&fact, CATCH_UP_MAX, || {
        let status = cluster.status()?;
        let goal = *goal.get_or_insert(committed(&status)?);
        let member = members(&status).find(|member| member["address"] == address.as_str());
        // Only the leader reports `matched`; other servers return null.
        let matched = member.and_then(|member| member["matched"].as_u64());
        match matched {
            Some(matched) if matched >= goal => Ok(()),
            Some(_) | None => Err(format!("waiting for commit index {goal}: {status}")),
        }
    });
}

fn committed(status: &Value) -> Result<u64, String> {
    status["commit"].as_u64().ok_or_else(|| status.to_string())
}

/// The current Raft term, which increases with each election.
pub(crate) fn term(cluster: &Cluster) -> u64 {
    wait::until("a server reports the term", CATCH_UP_MAX, || {
        let status = cluster.status()?;
        status["term"].as_u64().ok_or_else(|| status.to_string())
    })
}
