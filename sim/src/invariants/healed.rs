//! Checks that the cluster converges after the faults have ended. It compares the users' objects directly with the
//! running containers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use skiff_api::{Kind, Object, Uid};
use skiff_engine::State;
use skiff_node_agent::pod::observed::{ObservedPods, is_running};
use skiff_objects::AnyObject as _;

use super::CheckResult;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "the cluster converges to the desired state within 45 s after the last fault, or 105 s with an unsteady node";

/// How long the cluster may take to heal.
pub const WITHIN: Duration = Duration::from_secs(45);

/// How long a node that has failed repeatedly stays unsteady. The replacements of its pods stay for that much longer.
pub const UNSTEADY_MAX: Duration = Duration::from_secs(60);

/// Whether a node is [unsteady](UNSTEADY_MAX).
pub(crate) fn has_unsteady_node(state: &State) -> bool {
    state.list(Kind::Node, None).filter_map(Object::node).any(|node| node.is_unsteady())
}

/// A snapshot of a server, taken by the simulator.
#[derive(Debug)]
pub struct ObservedServer {
    /// Whether the server considers itself the leader.
    pub leads: bool,
    /// Index of the last applied log entry.
    pub applied: u64,
    /// Index of the last log entry.
    pub last_index: u64,
    /// The server's state.
    pub state: State,
}

/// A snapshot of a node, taken by the simulator.
#[derive(Debug)]
pub struct ObservedNode {
    /// The node's name.
    pub name: String,
    /// Whether the node's machine is powered on.
    pub is_on: bool,
    /// The sandboxes and containers on the node, by pod.
    pub pods: ObservedPods,
}

/// Checks that the cluster has converged, and describes the first difference if not.
pub(crate) fn check(servers: &[Option<ObservedServer>], nodes: &[ObservedNode]) -> CheckResult {
    let state = servers_agree(servers)?;
    let live: BTreeSet<&str> =
        nodes.iter().filter(|node| node.is_on).map(|node| node.name.as_str()).collect();
    let wanted = jobs(state)
        .and_then(|()| workloads(state))
        .map_err(|why| format!("{why}; pods:{}", pods(state)))?;
    let mut bound: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let mut counts: BTreeMap<Uid, u64> = BTreeMap::new();
    let has_ended = |pod: &Object| pod.pod().is_some_and(|view| view.phase.is_terminal());
    for pod in state.list(Kind::Pod, None).filter(|pod| !has_ended(pod)) {
        if let Some(node) = settled(pod, &live)? {
            bound.entry(node).or_default().insert(pod.meta().uid.as_str());
            *counts.entry(workload_of(state, pod)?).or_default() += 1;
        }
    }
    if counts != wanted {
        return Err(format!(
            "the pod counts by workload UID are {counts:?}, but should be {wanted:?}"
        ));
    }
    for node in nodes.iter().filter(|node| node.is_on) {
        runs_exactly(node, bound.get(node.name.as_str()))?;
    }
    Ok(())
}

fn servers_agree(servers: &[Option<ObservedServer>]) -> Result<&State, String> {
    let mut all = Vec::new();
    for (index, server) in servers.iter().enumerate() {
        match server {
            Some(server) => all.push(server),
            None => return Err(format!("s{} is down", index + 1)),
        }
    }
    let leaders = all.iter().filter(|server| server.leads).count();
    if leaders != 1 {
        return Err(format!("there are {leaders} leaders"));
    }
    let ends: BTreeSet<(u64, u64)> =
        all.iter().map(|server| (server.applied, server.last_index)).collect();
    match (ends.len(), all.first()) {
        (1, Some(first)) => Ok(&first.state),
        _ => Err(format!("the servers differ in their (applied, last) Raft log indexes: {ends:?}")),
    }
}

/// Checks that all Jobs have finished.
fn jobs(state: &State) -> CheckResult {
    let has_ended =
        |job: &Value| ["Complete", "Failed"].iter().any(|end| job.condition(end).is_some());
    match state.list(Kind::Job, None).find(|job| !has_ended(&job.to_value())) {
        Some(job) => Err(format!("{} has not finished", job.key())),
        None => Ok(()),
    }
}

/// Returns the desired replicas of each Deployment and StatefulSet, after checking that its status reports them.
fn workloads(state: &State) -> Result<BTreeMap<Uid, u64>, String> {
    let mut wanted = BTreeMap::new();
    for workload in state.list(Kind::Deployment, None).chain(state.list(Kind::StatefulSet, None)) {
        let value = workload.to_value();
        let number = |path: &str| value.pointer(path).and_then(Value::as_u64).unwrap_or(0);
        let replicas = number("/spec/replicas");
        let told = [
            "/status/replicas",
            "/status/readyReplicas",
            "/status/updatedReplicas",
            "/status/availableReplicas",
        ];
        for path in told {
            if number(path) != replicas {
                let found = number(path);
                return Err(format!(
                    "{} should have {replicas} replicas, but its {path} is {found}",
                    workload.key()
                ));
            }
        }
        if number("/status/observedGeneration") != number("/metadata/generation") {
            return Err(format!("{} has a stale observedGeneration", workload.key()));
        }
        if replicas > 0 {
            wanted.insert(workload.meta().uid.clone(), replicas);
        }
    }
    Ok(wanted)
}

/// Describes all pods, one line each.
fn pods(state: &State) -> String {
    let words = state.list(Kind::Pod, None).map(|pod| {
        let view = pod.pod().cloned().unwrap_or_default();
        format!(
            "\n  {} on {}, {:?}, {}{}, as of revision {}",
            pod.key(),
            view.node.as_deref().unwrap_or("no node"),
            view.phase,
            if view.ready { "ready" } else { "not ready" },
            if pod.meta().deletion.is_some() { ", being deleted" } else { "" },
            pod.revision()
        )
    });
    words.collect()
}

/// The node on which a pod is running and ready. `None` for a deleted or replaced pod that is waiting for its dead node
/// to return.
fn settled<'a>(pod: &'a Object, live: &BTreeSet<&str>) -> Result<Option<&'a str>, String> {
    let key = pod.key();
    let view = pod.pod().ok_or_else(|| format!("{key} is not a pod"))?;
    let node = view.node.as_deref();
    let node = node.ok_or_else(|| format!("{key} is not bound to a node"))?;
    let leaving = pod.meta().deletion.is_some();
    if !live.contains(node) {
        return if leaving || view.lost {
            Ok(None)
        } else {
            Err(format!("{key} is on {node}, which is dead"))
        };
    }
    if leaving {
        return Err(format!("{key} is still being deleted"));
    }
    if !view.ready {
        return Err(format!("{key} is not ready"));
    }
    Ok(Some(node))
}

/// The UID of the Deployment or StatefulSet that owns a pod.
fn workload_of(state: &State, pod: &Object) -> Result<Uid, String> {
    let nobody = || format!("{} has no owning workload", pod.key());
    let owner = pod.meta().controller().ok_or_else(nobody)?;
    if owner.served_kind() == Some(Kind::StatefulSet) {
        return Ok(owner.uid.clone());
    }
    let mut sets = state.list(Kind::ReplicaSet, Some(&pod.key().namespace));
    let set = sets.find(|set| set.meta().uid == owner.uid).ok_or_else(nobody)?;
    let above = set.meta().controller().ok_or_else(nobody)?;
    Ok(above.uid.clone())
}

/// Checks that a node runs exactly the pods that are bound to it.
fn runs_exactly(node: &ObservedNode, bound: Option<&BTreeSet<&str>>) -> CheckResult {
    let none = BTreeSet::new();
    let bound = bound.unwrap_or(&none);
    let running: BTreeSet<&str> = node
        .pods
        .iter()
        .filter(|(_, observed)| observed.all().any(is_running))
        .map(|(uid, _)| &**uid)
        .collect();
    let name = &node.name;
    if let Some(extra) = running.difference(bound).next() {
        return Err(format!("{name} still runs pod {extra}"));
    }
    if let Some(missing) = bound.difference(&running).next() {
        return Err(format!("{name} does not run pod {missing}"));
    }
    let twice =
        node.pods.iter().find(|(_, observed)| {
            observed.containers.values().into_iter().any(|attempts| {
                attempts.iter().filter(|container| is_running(container)).count() > 1
            })
        });
    match twice {
        Some((uid, _)) => Err(format!("{name} runs a container of pod {uid} twice")),
        None => Ok(()),
    }
}
