//! Removes the resources that agents have created on this machine. The order matters. The DNS server stops first, so
//! that it never returns the addresses of removed pods. Rules and routes are removed after the containers that need
//! them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use skiff_network::catalog::Cidr;
use skiff_network::dns::process::PID;
use skiff_network::routes::{self, Overlay};
use skiff_network::rules::{self, guard};
use skiff_util::Chain;
use tokio::time::{Instant, sleep};

use super::AgentResources;
use crate::config::LOG_LINK_DIR;
use crate::host::AgentId;
use crate::host::record::AgentRecord;
use crate::network::forward;
use crate::pod::SHUTDOWN_GRACE_MAX;
use crate::runtime::docker::DockerLeftovers;
use crate::sync::logs::links::{LAST_USED, Links};
use crate::volumes::{self, replicated};

/// How long the unmount of replicated volumes may wait for their other copies.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a process gets to exit after SIGTERM, before SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between checks whether a process has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Removes all resources of the agents in `gone`, none of which may be running. `others` are the agents that remain.
/// The rules, routes and device that a cluster's agents share are removed with its last agent. Data directories are
/// kept, so an agent can start again with new containers.
///
/// # Errors
/// One message for each resource that could not be removed. Everything else is removed.
pub async fn remove(gone: &[AgentResources], others: &[AgentResources]) -> Result<(), Vec<String>> {
    let mut failures: Vec<String> = Vec::new();
    for dir in gone.iter().filter_map(|resources| resources.data_dir.as_deref()) {
        stop_process(&dir.join(crate::network::dns_server::DIRECTORY)).await;
    }
    let mut left = containers(gone).await;
    let dirs: Vec<_> = gone.iter().filter_map(|agent| agent.data_dir.as_deref()).collect();
    failures.extend(replicated_volumes(dirs).await);
    if !left.is_empty() {
        // A container that waits for a replicated volume cannot exit before the volume process.
        left = containers(gone).await;
    }
    failures.extend(left);
    failures.extend(gone.iter().flat_map(log_links));
    for resources in gone.iter().filter(|resources| resources.has_rules) {
        let name = resources.agent.to_string();
        let table = name.strip_prefix("skiff-").unwrap_or(&name);
        if let Err(error) = rules::remove(table).await {
            failures.push(format!("the nftables table {name}: {}", Chain(&error)));
        }
    }
    for AgentId { instance, node } in gone.iter().map(|resources| &resources.agent) {
        if let Err(error) = skiff_network::floating::remove(Overlay::of(instance), node).await {
            failures.push(format!("the floating addresses of node {node}: {error}"));
        }
    }
    failures.extend(shared(gone, others).await);
    for resources in gone {
        for pod in &resources.pods {
            if let Err(error) = volumes::remove_pod_mounts(resources.data_dir.as_deref(), pod) {
                failures.push(format!("the mounts of pod {pod}: {error}"));
            }
        }
    }
    if !failures.is_empty() {
        return Err(failures);
    }
    // Delete the agents' records last: after a failure, the next scan needs them to find the remaining resources.
    let records = gone.iter().filter_map(|resources| resources.note.as_ref());
    let kept: Vec<String> = records
        .filter_map(|record| record.remove().err())
        .map(|error| format!("an agent's record: {error}"))
        .collect();
    if kept.is_empty() { Ok(()) } else { Err(kept) }
}

/// Stops what agents that are not running have left running: each container with its pod's grace period, and then the
/// replicated volumes. Removes nothing else. Returns a message for each failure.
pub async fn halt(agents: &[AgentRecord]) -> Vec<String> {
    let mut failures = Vec::new();
    for agent in agents.iter().filter(|agent| !agent.process.runs()) {
        failures.extend(stop_containers(agent).await);
        failures.extend(replicated_volumes(vec![&agent.data_dir]).await);
    }
    failures
}

/// Stops an agent's containers, each with its pod's grace period. Returns the message of a failure.
pub(crate) async fn stop_containers(agent: &AgentRecord) -> Option<String> {
    let stop = async {
        DockerLeftovers::connect(&agent.docker_host)?.stop(&agent.whose, SHUTDOWN_GRACE_MAX).await
    };
    stop.await.err().map(|error| format!("containers: {}", Chain(&error)))
}

/// Stops and removes the agents' containers and networks on each Docker daemon.
async fn containers(gone: &[AgentResources]) -> Vec<String> {
    let hosts: BTreeSet<&String> =
        gone.iter().flat_map(|resources| &resources.docker_hosts).collect();
    let agents: Vec<AgentId> = gone.iter().map(|resources| resources.agent.clone()).collect();
    let mut failures = Vec::new();
    for host in hosts {
        let removed = async { DockerLeftovers::connect(host)?.remove(&agents).await };
        if let Err(error) = removed.await {
            failures.push(format!("containers or networks: {}", Chain(&error)));
        }
    }
    failures
}

/// Removes an agent's links to log files. A reboot clears its record and its data directory may be gone, so every
/// directory that it may have used is searched.
fn log_links(resources: &AgentResources) -> Vec<String> {
    let recorded = resources.note.as_ref().and_then(|note| note.log_link_dir.clone());
    let data_dir = resources.data_dir.as_ref();
    let last_used = data_dir.and_then(|dir| fs::read_link(dir.join(LAST_USED)).ok());
    let dirs = [recorded, last_used, Some(LOG_LINK_DIR.into())];
    let dirs: BTreeSet<_> = dirs.into_iter().flatten().collect();
    let failures = dirs.into_iter().filter_map(|dir| {
        let agent = resources.agent.clone();
        let links = Links { dir, agent };
        let error = links.remove_all().err()?;
        Some(format!("the log links in {}: {error}", links.dir.display()))
    });
    failures.collect()
}

/// Removes the per-cluster rules and routes of clusters that have no remaining agent on this machine.
async fn shared(gone: &[AgentResources], others: &[AgentResources]) -> Vec<String> {
    let mut failures = Vec::new();
    let mut done = BTreeSet::new();
    let records = gone.iter().filter_map(|resources| resources.note.as_ref());
    for record in records.filter(|record| record.is_in_own_namespace()) {
        let instance = &record.whose.instance;
        let is_needed = others.iter().any(|other| other.agent.instance == *instance);
        let pods = record.ranges.as_ref().map(|all| all.pods.parse::<Cidr>()).and_then(Result::ok);
        let Some(pods) = pods.filter(|_| !is_needed && done.insert(instance)) else {
            continue;
        };
        let overlay = Overlay::of(instance);
        if let Err(why) = forward::remove(pods, overlay).await {
            failures.push(format!("the iptables rules for {pods}: {why}"));
        }
        if let Err(error) = routes::remove(pods, overlay).await {
            failures.push(format!("the routes to {pods}: {error}"));
        }
        if let Err(error) = guard::remove(overlay).await {
            let name = guard::name(overlay);
            failures.push(format!("the nftables table {name}: {}", Chain(&error)));
        }
    }
    failures
}

/// Unmounts replicated volumes, and then stops their processes. An unmount that waits for another copy ends with the process.
async fn replicated_volumes(dirs: Vec<&Path>) -> Vec<String> {
    for dir in &dirs {
        replicated::unmount_all(dir, UNMOUNT_TIMEOUT).await.ok();
    }
    let mut failures = Vec::new();
    for dir in dirs {
        for copy in replicated::copies(dir) {
            stop_process(&copy).await;
        }
        // The first attempt may be finishing at the same time.
        if replicated::unmount_all(dir, UNMOUNT_TIMEOUT).await.is_err()
            && let Err(error) = replicated::unmount_all(dir, UNMOUNT_TIMEOUT).await
        {
            failures.push(format!("the mounts of replicated volumes: {error}"));
        }
    }
    failures
}

/// Stops the DNS server or the volume process that uses `dir`. If that was deleted, the process exits by itself.
pub(crate) async fn stop_process(dir: &Path) {
    let Some(pid) = pid_in(dir) else {
        return;
    };
    let until = Instant::now() + STOP_TIMEOUT;
    let mut signal = Signal::TERM;
    // `kill_process` fails once the process has exited.
    while kill_process(pid, signal).is_ok() && pid_in(dir).is_some() {
        if Instant::now() > until {
            signal = Signal::KILL;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The PID of the process that uses `dir`. Verifies the PID file against the command line, since PIDs are reused.
fn pid_in(dir: &Path) -> Option<Pid> {
    let pid = fs::read_to_string(dir.join(PID)).ok()?;
    let line = fs::read(format!("/proc/{}/cmdline", pid.trim())).ok()?;
    let wanted = dir.as_os_str().as_encoded_bytes();
    let uses_dir = line.split(|byte| *byte == 0).any(|arg| arg == wanted);
    let pid = pid.trim().parse().ok()?;
    if !uses_dir {
        return None;
    }
    Pid::from_raw(pid)
}
