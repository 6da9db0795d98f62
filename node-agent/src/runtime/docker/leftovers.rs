//! Finds and removes the containers and networks that agents of any cluster have created, by their labels. A running
//! agent uses [`DockerRuntime`](super::DockerRuntime) instead, which sees only its own node's containers.

use std::collections::HashMap;
use std::future::ready;
use std::time::Duration;

use bollard::Docker;
use bollard::models::{ContainerSummary, Network};
use bollard::query_parameters::{
    ListContainersOptionsBuilder, ListNetworksOptionsBuilder, StopContainerOptionsBuilder,
};
use futures_util::{StreamExt as _, stream};

use super::client::open;
use super::error::{Subject, within};
use super::names::{Labels, Owner, UID, agent_of, home, is_sandbox};
use super::{END_TIMEOUT, force_remove, ignore_gone, network};
use crate::host::AgentId;
use crate::host::resources::{DockerObject, DockerObjectKind};
use crate::runtime::{RuntimeError, RuntimeOperation};

/// Grace period between the stop signal and SIGKILL, in seconds. It is short because the user is waiting. Pods that
/// need longer should be drained first.
const GRACE_SECONDS: i32 = 2;

/// Containers stopped concurrently. Most of the time is spent waiting for the grace period.
const CONCURRENCY: usize = 16;

/// Maximum cleanup rounds. Docker may still be executing an agent's last requests, and refuses to remove a network
/// until its last container is fully removed.
const ROUNDS: usize = 20;
const ROUND_PAUSE: Duration = Duration::from_millis(200);

/// A Docker client for cleanup, not tied to any agent.
pub(crate) struct DockerLeftovers {
    docker: Docker,
    host: String,
}

/// A container or network that an agent created.
struct Found {
    id: String,
    owner: AgentId,
    is_sandbox: bool,
    what: DockerObjectKind,
}

impl DockerLeftovers {
    /// Creates the client.
    ///
    /// # Errors
    /// The socket does not exist, or `host` is not a Unix socket address.
    pub(crate) fn connect(host: &str) -> Result<Self, RuntimeError> {
        let (docker, host) = (open(host)?, host.to_owned());
        Ok(Self { docker, host })
    }

    /// Lists all containers and networks that agents have created.
    ///
    /// # Errors
    /// Docker does not respond.
    pub(crate) async fn list_all(&self) -> Result<Vec<DockerObject>, RuntimeError> {
        let mut found = self.containers().await?;
        found.extend(self.networks().await?);
        let made = found.into_iter().map(|found| DockerObject {
            agent: found.owner,
            docker_host: self.host.clone(),
            what: found.what,
        });
        Ok(made.collect())
    }

    /// The subnets of all Docker networks, including those that Skiff did not create.
    ///
    /// # Errors
    /// Docker does not respond.
    pub(crate) async fn ranges(&self) -> Result<Vec<String>, RuntimeError> {
        let ranges = self
            .list_networks(&HashMap::new())
            .await?
            .into_iter()
            .filter_map(|network| network.ipam?.config)
            .flatten();
        Ok(ranges.filter_map(|range| range.subnet).collect())
    }

    /// Stops and removes the containers of the given agents, then their networks.
    ///
    /// # Errors
    /// Docker does not respond, or a removal fails in every round.
    pub(crate) async fn remove(&self, of: &[AgentId]) -> Result<(), RuntimeError> {
        let is_theirs = |found: &Found| of.contains(&found.owner);
        let mut last = Ok(());
        for _ in 0..ROUNDS {
            let mut found = self.containers().await?;
            found.retain(is_theirs);
            // Remove sandboxes last, so that the other containers keep their network while they shut down.
            let (sandboxes, others): (Vec<_>, Vec<_>) =
                found.into_iter().partition(|found| found.is_sandbox);
            let mut networks = self.networks().await?;
            networks.retain(is_theirs);
            if sandboxes.is_empty() && others.is_empty() && networks.is_empty() {
                return Ok(());
            }
            last = self.remove_containers(&others).await;
            last = last.and(self.remove_containers(&sandboxes).await);
            for network in networks {
                let removed = network::remove(&self.docker, &network.id).await;
                last = last.and(ignore_gone(removed));
            }
            if last.is_err() {
                tokio::time::sleep(ROUND_PAUSE).await;
            }
        }
        last
    }

    /// Stops an agent's containers together, each with its own stop timeout, which is at most `grace_max`.
    pub(crate) async fn stop(&self, of: &AgentId, grace_max: Duration) -> Result<(), RuntimeError> {
        let found = self.containers().await?;
        let stops = found
            .iter()
            .filter(|container| container.owner == *of && !container.is_sandbox)
            .map(|container| {
                let stop = self.docker.stop_container(&container.id, None);
                within(
                    RuntimeOperation::StopContainer,
                    Subject::Existing(&container.id),
                    grace_max + END_TIMEOUT,
                    stop,
                )
            });
        futures_util::future::join_all(stops).await.into_iter().try_for_each(ignore_gone)
    }

    /// Stops and removes all `containers`. Returns the last error, if any.
    async fn remove_containers(&self, containers: &[Found]) -> Result<(), RuntimeError> {
        let results = stream::iter(containers)
            .map(|found| self.remove_container(found))
            .buffer_unordered(CONCURRENCY);
        results.fold(Ok(()), |all, result| ready(result.and(all))).await
    }

    async fn remove_container(&self, found: &Found) -> Result<(), RuntimeError> {
        let subject = Subject::Existing(&found.id);
        if !found.is_sandbox {
            let grace = StopContainerOptionsBuilder::default().t(GRACE_SECONDS);
            let stop = self.docker.stop_container(&found.id, Some(grace.build()));
            // If stopping fails, the forced removal below kills the container.
            if let Err(error) =
                within(RuntimeOperation::StopContainer, subject, END_TIMEOUT, stop).await
            {
                tracing::debug!(%error, id = found.id, "cannot stop container; removing it by force");
            }
        }
        force_remove(&self.docker, RuntimeOperation::RemoveContainer, &found.id).await
    }

    async fn containers(&self) -> Result<Vec<Found>, RuntimeError> {
        let options = ListContainersOptionsBuilder::default().all(true);
        let options = options.filters(&Owner::any_agent_filter()).build();
        let call = self.docker.list_containers(Some(options));
        let all = within(RuntimeOperation::List, Subject::Daemon, END_TIMEOUT, call).await?;
        let read = |container: ContainerSummary| {
            let labels = container.labels.unwrap_or_default();
            let pod = labels.get(UID).cloned().unwrap_or_default();
            found(container.id, &labels, DockerObjectKind::Container(pod))
        };
        Ok(all.into_iter().filter_map(read).collect())
    }

    async fn networks(&self) -> Result<Vec<Found>, RuntimeError> {
        let read = |network: Network| {
            let labels = network.labels.unwrap_or_default();
            let kind = DockerObjectKind::Network(home(&labels));
            found(network.id, &labels, kind)
        };
        let all = self.list_networks(&Owner::any_agent_filter()).await?;
        Ok(all.into_iter().filter_map(read).collect())
    }

    async fn list_networks(
        &self,
        filters: &HashMap<&'static str, Vec<String>>,
    ) -> Result<Vec<Network>, RuntimeError> {
        let options = ListNetworksOptionsBuilder::default().filters(filters);
        let call = self.docker.list_networks(Some(options.build()));
        within(RuntimeOperation::List, Subject::Daemon, END_TIMEOUT, call).await
    }
}

/// Builds a [`Found`] from labels. Returns `None` unless they identify an agent.
fn found(id: Option<String>, labels: &Labels, what: DockerObjectKind) -> Option<Found> {
    Some(Found { id: id?, owner: agent_of(labels)?, is_sandbox: is_sandbox(labels), what })
}
