//! Decides which machine may reboot next, and when it is back. Does no I/O.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::volume::replicated::{Health, Record};
use skiff_api::{LabelSelector, Labels};
use skiff_objects::{AnyObject as _, PersistentVolume, Pod, PodDisruptionBudget};
use skiff_upgrade::Role;
use skiff_upgrade::wire::{Process, View};

use crate::admin::node::remove_server;
use crate::admin::upgrade::VOTERS_FOR_QUORUM;
use crate::json;

/// The state of the cluster.
pub(super) struct Snapshot {
    pub nodes: Vec<skiff_objects::Node>,
    /// The cluster status, which has the servers' addresses.
    pub status: Value,
    pub view: View,
    pub volumes: Vec<PersistentVolume>,
    pub budgets: Vec<PodDisruptionBudget>,
    pub pods: Vec<Pod>,
}

/// Why the command cannot continue.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
    #[error(transparent)]
    Permanent(#[from] Refusal),
    #[error("the API does not respond")]
    NoApi,
    #[error("{0}")]
    Request(String),
    #[error("the agent of node/{0} is unreachable")]
    Unreachable(String),
    #[error("{0} is restarting")]
    Switching(String),
    #[error("{0} is not ready")]
    Server(String),
    #[error("pv/{volume} is not in sync: {summary}")]
    Volume { volume: String, summary: String },
    #[error("PodDisruptionBudget {budget} has too few ready pods outside node/{node}")]
    Budget { budget: String, node: String },
    #[error("node/{0} has not booted again")]
    SameBoot(String),
    #[error("node/{0} is not ready")]
    Node(String),
    #[error("pod {0} is not ready")]
    Pod(String),
}

/// An obstacle that no wait removes.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("node/{0} was not found; see `skiff get nodes`")]
    Unknown(String),
    #[error(
        "cannot reboot node/{0}: its agent is not the systemd service that `skiff install` sets up"
    )]
    NotInstalled(String),
    #[error(
        "pv/{0} cannot be in sync with only one node; add a node, or run `systemctl reboot` on the machine"
    )]
    OnlyCopy(String),
    #[error(
        "cannot reboot node/{node}: it has more pods than PodDisruptionBudget {budget} ever allows to be unavailable; \
         add replicas, move pods with `skiff drain {node}`, or relax the budget"
    )]
    Budget { budget: String, node: String },
}

impl Snapshot {
    /// The node of `left` to reboot now. `local` is the one on which this command runs.
    pub(super) fn next<'a>(
        &self,
        left: &[&'a str],
        local: Option<&str>,
    ) -> Result<&'a str, Obstacle> {
        // Look at all nodes, so that a run that cannot finish does not begin.
        for node in left {
            self.check_agent(node)?;
            let mut obstacles = self.unsynced(node).chain(self.unmet_budgets(node));
            let permanent = obstacles.find(|obstacle| matches!(obstacle, Obstacle::Permanent(_)));
            permanent.map_or(Ok(()), Err)?;
        }
        // The leader goes last, to be elected once. The only voter goes first instead: replicated volumes then leave the
        // other machines for its own.
        let voters = self.view.processes.iter().filter(|process| process.voter).count();
        // A server that is down goes first, because all others would wait for it.
        let first = left.iter().copied().min_by_key(|node| {
            let server = self.server(node);
            let is_leader = server.is_some_and(|process| process.leader);
            (
                local == Some(*node),
                is_leader != (voters == 1),
                server.is_none_or(|process| process.ready),
            )
        });
        let node = first.unwrap_or_default();
        let own = self.server(node);
        for process in &self.view.processes {
            if process.voter && !process.ready && own != Some(process) {
                return Err(Obstacle::Server(process.id.clone()));
            }
            if process.report.as_ref().is_some_and(|report| report.switching) {
                return Err(Obstacle::Switching(process.id.clone()));
            }
        }
        let obstacle = self.unsynced(node).chain(self.unmet_budgets(node)).next();
        obstacle.map_or(Ok(node), Err)
    }

    /// Succeeds once `node` has rebooted since the snapshot `before`, and has recovered.
    pub(super) fn check_back(&self, node: &str, before: &Self) -> Result<(), Obstacle> {
        let agent = self.agent(node)?;
        if self.boot_id(node) == before.boot_id(node) {
            return Err(Obstacle::SameBoot(node.into()));
        }
        if !agent.ready {
            return Err(Obstacle::Node(node.into()));
        }
        if let Some(server) = self.server(node).filter(|process| !process.ready) {
            return Err(Obstacle::Server(server.id.clone()));
        }
        self.unsynced(node).next().map_or(Ok(()), Err)?;
        let pod = self.awaited_pod(node, before).map(|pod| full_name(pod));
        pod.map(Obstacle::Pod).map_or(Ok(()), Err)
    }

    /// Whether the servers have no quorum while `node` is down.
    pub(super) fn interrupts_api(&self, node: &str) -> bool {
        let voters = self.view.processes.iter().filter(|process| process.voter);
        voters.count() < VOTERS_FOR_QUORUM && self.server(node).is_some_and(|process| process.voter)
    }

    pub(super) fn boot_id(&self, node: &str) -> &str {
        let object = self.node(node);
        object.map_or("", |node| node.status().node_info().boot_id())
    }

    fn node(&self, name: &str) -> Option<&skiff_objects::Node> {
        self.nodes.iter().find(|node| json::name(node) == name)
    }

    fn process(&self, role: Role, name: &str) -> Option<&Process> {
        let id = format!("{role}/{name}");
        self.view.processes.iter().find(|process| process.id == id)
    }

    /// The server on a node's machine.
    fn server(&self, node: &str) -> Option<&Process> {
        let member = remove_server::find(&self.status, node, self.node(node))?;
        self.process(Role::Server, json::text(member, "/name"))
    }

    fn agent(&self, node: &str) -> Result<&Process, Refusal> {
        let agent = self.process(Role::Agent, node);
        agent.ok_or_else(|| Refusal::Unknown(node.into()))
    }

    /// The node need not be Ready, since a reboot may be its repair.
    fn check_agent(&self, node: &str) -> Result<(), Obstacle> {
        match &self.agent(node)?.report {
            None => Err(Obstacle::Unreachable(node.into())),
            Some(report) if report.refusal.is_some() => {
                Err(Refusal::NotInstalled(node.into()).into())
            }
            Some(_) => Ok(()),
        }
    }

    /// The replicated volumes with a copy on `node` that are not in sync.
    fn unsynced(&self, node: &str) -> impl Iterator<Item = Obstacle> {
        self.volumes.iter().filter_map(move |object| {
            let record = Record::of(object).filter(|record| record.health != Health::InSync)?;
            record.placement.copies.get(node)?;
            let volume = json::name(object).to_owned();
            let summary = record.summary();
            Some(match self.nodes.len() {
                1 => Obstacle::Permanent(Refusal::OnlyCopy(volume)),
                _ => Obstacle::Volume { volume, summary },
            })
        })
    }

    /// The budgets that cannot spare all their pods on `node` at once.
    fn unmet_budgets(&self, node: &str) -> impl Iterator<Item = Obstacle> {
        self.budgets.iter().filter_map(move |object| {
            let pods = self.selected_pods(object)?;
            let here = pods.iter().filter(|pod| is_ready_on(pod, node)).count();
            let ready = pods.iter().filter(|pod| is_ready(pod)).count();
            let number = |path: &str| usize::try_from(json::int(object, path)).unwrap_or(0);
            let is_current = number("/status/observedGeneration") == number("/metadata/generation");
            let needed = number("/status/desiredHealthy") + here;
            if here == 0 || (is_current && ready >= needed) {
                return None;
            }
            let expected = number("/status/expectedPods");
            let budget = full_name(object);
            let node = node.to_owned();
            // Surplus pods, such as the replacements from the previous reboot, may yet leave this node.
            Some(if is_current && expected < needed && pods.len() <= expected {
                Obstacle::Permanent(Refusal::Budget { budget, node })
            } else {
                Obstacle::Budget { budget, node }
            })
        })
    }

    fn selected_pods(&self, budget: &Value) -> Option<Vec<&Pod>> {
        let selector = budget.pointer("/spec/selector").filter(|selector| selector.is_object())?;
        let selector = LabelSelector::from_json(selector).ok()?;
        let selected = self.active_pods().filter(|pod| {
            json::namespace(pod) == json::namespace(budget)
                && selector.matches(&Labels::from_json(Some(pod.metadata().labels())))
        });
        Some(selected.collect())
    }

    /// A pod that was ready on `node` and is not ready again, or an unready replacement for one that is gone.
    fn awaited_pod(&self, node: &str, before: &Self) -> Option<&Pod> {
        let started = |pod: &Pod| {
            let first = pod.status().container_statuses().first()?;
            Some(first.state().running().started_at_text().to_owned())
        };
        let known: BTreeSet<&str> = before.pods.iter().map(|pod| uid(pod)).collect();
        let mut stopped = before.active_pods().filter(|pod| is_ready_on(pod, node));
        stopped.find_map(|old| {
            if let Some(pod) = self.active_pods().find(|pod| uid(pod) == uid(old)) {
                // The status may still be the one from before the reboot.
                let is_back = is_ready(pod) && started(pod) != started(old);
                return (!is_back).then_some(pod);
            }
            let owner = json::controller(old)?;
            self.active_pods().find(|pod| {
                let is_sibling = json::namespace(pod) == json::namespace(old)
                    && json::controller(pod) == Some(owner);
                is_sibling && !known.contains(uid(pod)) && !is_ready(pod)
            })
        })
    }

    fn active_pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(|pod| !pod.metadata().has_deletion_timestamp() && !pod.has_ended())
    }
}

fn is_ready(pod: &Value) -> bool {
    pod.is("Ready")
}

fn is_ready_on(pod: &Pod, node: &str) -> bool {
    pod.spec().node_name() == node && is_ready(pod)
}

fn uid(pod: &Value) -> &str {
    pod.metadata().uid()
}

fn full_name(object: &Value) -> String {
    format!("{}/{}", json::namespace(object), json::name(object))
}

#[cfg(test)]
mod tests;
