//! Groups a machine's resources by the agent that created them, and determines each agent's status. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use super::AgentId;
use super::record::AgentRecord;

/// The raw result of scanning a machine.
#[derive(Clone, Debug, Default)]
pub struct MachineScan {
    /// Each agent record, and whether its process is running.
    pub notes: Vec<(AgentRecord, bool)>,
    /// The containers and networks of all Docker daemons.
    pub objects: Vec<DockerObject>,
    /// The names of the nftables tables.
    pub tables: Vec<String>,
    /// The owner of each data directory named by a record or a network label.
    pub data_dirs: BTreeMap<PathBuf, DataDirOwner>,
}

/// A Docker container or network that an agent created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DockerObject {
    /// The owning agent, according to the object's labels.
    pub agent: AgentId,
    /// The address of the object's Docker daemon.
    pub docker_host: String,
    /// Whether the object is a container or a network.
    pub what: DockerObjectKind,
}

/// The kind of a Docker object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DockerObjectKind {
    /// A container or sandbox, with its pod's uid.
    Container(String),
    /// A node's pod network, with the data directory named in its label.
    Network(Option<PathBuf>),
}

/// The agent that a data directory belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataDirOwner {
    /// The directory holds this agent's identity.
    Of(AgentId),
    /// The directory does not exist or holds no identity.
    Nobody,
    /// This process cannot read the directory.
    Unreadable,
}

/// All resources of one agent, in use or left over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentResources {
    /// The owning agent.
    pub agent: AgentId,
    /// Whether the agent is running, stopped or permanently gone.
    pub status: AgentStatus,
    /// The agent's data directory, if known.
    pub data_dir: Option<PathBuf>,
    /// Whether the agent could restart from its data directory.
    pub can_restart: bool,
    /// The agent's record, if there is one.
    pub note: Option<AgentRecord>,
    /// The Docker daemons on which the agent has containers or networks.
    pub docker_hosts: BTreeSet<String>,
    /// The number of containers.
    pub containers: usize,
    /// The uids of the pods that the containers belong to.
    pub pods: BTreeSet<String>,
    /// The number of Docker networks.
    pub networks: usize,
    /// Whether the agent has an nftables table.
    pub has_rules: bool,
}

/// The status of an agent on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentStatus {
    /// Running, with this PID.
    Running(u32),
    /// Not running, but it can restart from its data directory.
    Stopped,
    /// Not running, and its data directory is unknown.
    Unknown,
    /// Permanently gone: its data directory was deleted or belongs to another agent, or it was a `skiff dev` that has
    /// exited.
    Gone,
}

impl AgentResources {
    fn new(agent: AgentId) -> Self {
        Self {
            agent,
            status: AgentStatus::Unknown,
            data_dir: None,
            can_restart: false,
            note: None,
            docker_hosts: BTreeSet::new(),
            containers: 0,
            pods: BTreeSet::new(),
            networks: 0,
            has_rules: false,
        }
    }

    /// Whether these are leftovers of a `skiff dev` that has exited.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        let is_dev = matches!(&self.note, Some(record) if record.ends_with_process);
        is_dev && !matches!(self.status, AgentStatus::Running(_))
    }
}

/// A summary such as `4 containers, 1 network, nftables rules`.
impl fmt::Display for AgentResources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |count: usize, what: &str| match count {
            0 => None,
            1 => Some(format!("1 {what}")),
            more => Some(format!("{more} {what}s")),
        };
        let parts = [
            count(self.containers, "container"),
            count(self.networks, "network"),
            self.has_rules.then(|| "nftables rules".to_owned()),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        if parts.is_empty() {
            f.write_str("an agent record")
        } else {
            f.write_str(&parts.join(", "))
        }
    }
}

/// Groups the scanned resources by agent, sorted by agent name.
#[must_use]
pub fn group_by_agent(seen: &MachineScan) -> Vec<AgentResources> {
    let mut all: BTreeMap<AgentId, AgentResources> = BTreeMap::new();
    let mut of = |agent: &AgentId, add: &mut dyn FnMut(&mut AgentResources)| {
        let resources = all.entry(agent.clone());
        add(resources.or_insert_with(|| AgentResources::new(agent.clone())));
    };
    for objects in &seen.objects {
        of(&objects.agent, &mut |resources| {
            resources.docker_hosts.insert(objects.docker_host.clone());
            match &objects.what {
                DockerObjectKind::Container(pod) => {
                    resources.containers += 1;
                    resources.pods.insert(pod.clone());
                }
                DockerObjectKind::Network(home) => {
                    resources.networks += 1;
                    resources.data_dir = resources.data_dir.take().or_else(|| home.clone());
                }
            }
        });
    }
    for agent in seen.tables.iter().filter_map(|name| AgentId::parse(name)) {
        of(&agent, &mut |resources| resources.has_rules = true);
    }
    for (note, _) in &seen.notes {
        of(&note.whose, &mut |resources| {
            resources.data_dir = Some(note.data_dir.clone());
            resources.note = Some(note.clone());
        });
    }
    let mut all: Vec<AgentResources> = all.into_values().collect();
    for resources in &mut all {
        let home = resources.data_dir.as_ref().and_then(|dir| seen.data_dirs.get(dir));
        resources.can_restart = match home {
            Some(DataDirOwner::Of(agent)) => *agent == resources.agent,
            Some(DataDirOwner::Unreadable) => true,
            Some(DataDirOwner::Nobody) | None => false,
        };
        resources.status = status(seen, resources);
    }
    all
}

fn status(seen: &MachineScan, resources: &AgentResources) -> AgentStatus {
    let note = seen.notes.iter().find(|(note, _)| note.whose == resources.agent);
    match note {
        Some((note, true)) => return AgentStatus::Running(note.process.pid),
        Some((note, false)) if note.ends_with_process => return AgentStatus::Gone,
        Some(_) | None => {}
    }
    match &resources.data_dir {
        None => AgentStatus::Unknown,
        Some(_) if resources.can_restart => AgentStatus::Stopped,
        Some(_) => AgentStatus::Gone,
    }
}

#[cfg(test)]
mod tests;
