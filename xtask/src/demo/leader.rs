//! The leader failure in a demo with several servers: the leader is killed during a stream of writes.

use std::time::{Duration, Instant};

use super::cluster::{Cluster, server_name};
use super::title;
use super::writes::Writes;
use crate::shell::{self, Done, TaskError, say};
use crate::table::Table;

/// How long writes run before the leader is killed, and again after a new one is elected.
const UNDISTURBED: Duration = Duration::from_secs(3);
const STATUS: [&str; 2] = ["cluster", "status"];

/// Kills the leader during a stream of writes, shows that the writes continue, and restarts the server.
///
/// # Errors
/// If no new leader is elected, a write is lost, the server does not catch up, or a pod is restarted.
pub(super) fn killed(cluster: &mut Cluster) -> Done {
    title("Leader failure: the leader is killed during a stream of writes");
    let before = cluster.containers_of_shop()?;
    let leader = leader(cluster)?;
    let name = server_name(leader);
    say(&format!(
        "{name} is the leader; kubectl patches a ConfigMap about every 100 ms, initially through {}",
        server_name(cluster.active_server())
    ));
    let kubeconfigs = rotated(cluster);
    let writes = Writes::start(cluster.demo_dir(), kubeconfigs)?;
    shell::pause(UNDISTURBED);
    cluster.kill_server(leader);
    if cluster.active_server() == leader {
        let survivor = (leader + 1) % cluster.servers();
        cluster.use_server(survivor);
        say(&format!(
            "the current kubeconfig points to {name}, which is down; switching to that of {}",
            server_name(survivor)
        ));
    }
    let outcome = wait_for_failover(cluster, leader);
    // Stop the writes even after a failure, and before the servers stop.
    let stats = writes.stop(&cluster.kubeconfig(cluster.active_server()));
    outcome?;
    let stats = stats?;
    say(&format!(
        "writes that succeeded: {}; attempts that failed: {}; acknowledged and lost: none; longest \
         time between two successes: {} ms",
        stats.succeeded,
        stats.failed,
        stats.longest_gap.as_millis()
    ));
    come_back(cluster, leader)?;
    if cluster.containers_of_shop()? != before {
        return Err(TaskError::Broken(
            "the shop's containers changed during the failover".to_owned(),
        ));
    }
    say("the shop's containers are the same as before: no pod was restarted");
    Ok(())
}

fn wait_for_failover(cluster: &mut Cluster, killed: usize) -> Done {
    let name = server_name(killed);
    let began = Instant::now();
    cluster.until("another server is the leader", &STATUS, |status| {
        find(status, "ROLE", "leader").is_some_and(|leader| leader != name)
    })?;
    let after = began.elapsed().as_millis();
    say(&format!("a new leader was elected after {after} ms"));
    cluster.show_kubectl(&["get", "nodes"])?;
    cluster.show_kubectl(&["get", "deployments", "-n", super::SHOP])?;
    shell::pause(UNDISTURBED);
    cluster.show(&STATUS)
}

fn come_back(cluster: &mut Cluster, killed: usize) -> Done {
    let name = server_name(killed);
    title(&format!("{name} comes back and catches up"));
    cluster.start_server(killed)?;
    let began = Instant::now();
    cluster.until("the server has caught up", &STATUS, |status| {
        let names = status.column("NAME");
        let health = status.column("HEALTH");
        let lag = status.column("LAG");
        let mut servers = names.iter().zip(health.iter().zip(&lag));
        servers.any(|(server, (health, lag))| *server == name && *health == "ok" && *lag == "0")
    })?;
    let after = began.elapsed().as_millis();
    say(&format!("{name} has caught up after {after} ms"));
    cluster.show(&STATUS)
}

/// The index of the server that is the leader.
fn leader(cluster: &Cluster) -> Done<usize> {
    let text = cluster.read(&STATUS)?;
    let name = find(&Table::parse(&text), "ROLE", "leader");
    (0..cluster.servers())
        .find(|number| name.as_ref() == Some(&server_name(*number)))
        .ok_or_else(|| TaskError::Broken(format!("there is no leader:\n{text}")))
}

/// The NAME of the first row whose value in `column` equals `cell`.
fn find(status: &Table<'_>, column: &str, cell: &str) -> Option<String> {
    let names = status.column("NAME");
    let cells = status.column(column);
    names.iter().zip(&cells).find(|(_, found)| **found == cell).map(|(name, _)| (*name).to_owned())
}

/// The kubeconfigs of all servers, starting with the one in use.
fn rotated(cluster: &Cluster) -> Vec<std::path::PathBuf> {
    (0..cluster.servers())
        .map(|step| cluster.kubeconfig((cluster.active_server() + step) % cluster.servers()))
        .collect()
}
