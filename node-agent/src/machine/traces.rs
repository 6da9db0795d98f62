//! Groups a machine's resources by the agent that created them, and determines each agent's status. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use super::{Note, Whose};

/// The raw result of scanning a machine.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// Each agent record, and whether its process is running.
    pub notes: Vec<(Note, bool)>,
    /// The containers and networks of all Docker daemons.
    pub made: Vec<Made>,
    /// The names of the nftables tables.
    pub tables: Vec<String>,
    /// The owner of each data directory named by a record or a network label.
    pub homes: BTreeMap<PathBuf, Home>,
}

/// A Docker container or network that an agent created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Made {
    /// The owning agent, according to the object's labels.
    pub whose: Whose,
    /// The address of the object's Docker daemon.
    pub engine: String,
    /// Whether the object is a container or a network.
    pub what: What,
}

/// The kind of a Docker object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// A container or sandbox, with its pod's uid.
    Container(String),
    /// A node's pod network, with the data directory named in its label.
    Network(Option<PathBuf>),
}

/// The agent that a data directory belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Home {
    /// The directory holds this agent's identity.
    Of(Whose),
    /// The directory does not exist or holds no identity.
    Nobody,
    /// This process cannot read the directory.
    Closed,
}

/// All resources of one agent, in use or left over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Traces {
    /// The owning agent.
    pub whose: Whose,
    /// Whether the agent is running, stopped or permanently gone.
    pub standing: Standing,
    /// The agent's data directory, if known.
    pub data_dir: Option<PathBuf>,
    /// Whether the agent could restart from its data directory.
    pub can_return: bool,
    /// The agent's record, if there is one.
    pub note: Option<Note>,
    /// The Docker daemons on which the agent has containers or networks.
    pub engines: BTreeSet<String>,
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
pub enum Standing {
    /// Running, with this PID.
    Runs(u32),
    /// Not running, but it can restart from its data directory.
    Stopped,
    /// Not running, and its data directory is unknown.
    Unknown,
    /// Permanently gone: its data directory was deleted or belongs to another agent, or it was a `skiff dev` that has
    /// exited.
    Gone,
}

impl Traces {
    fn new(whose: Whose) -> Self {
        Self {
            whose,
            standing: Standing::Unknown,
            data_dir: None,
            can_return: false,
            note: None,
            engines: BTreeSet::new(),
            containers: 0,
            pods: BTreeSet::new(),
            networks: 0,
            has_rules: false,
        }
    }

    /// Whether these are leftovers of a `skiff dev` that has exited.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        let passing = self
            .note
            .as_ref()
            .is_some_and(|note| note.ends_with_process);
        passing && !matches!(self.standing, Standing::Runs(_))
    }
}

/// A summary such as `4 containers, 1 network, nftables rules`.
impl fmt::Display for Traces {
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
        match parts.is_empty() {
            true => f.write_str("an agent record"),
            false => f.write_str(&parts.join(", ")),
        }
    }
}

/// Groups the scanned resources by agent, sorted by agent name.
#[must_use]
pub fn sort(seen: &Seen) -> Vec<Traces> {
    let mut all: BTreeMap<Whose, Traces> = BTreeMap::new();
    let mut of = |whose: &Whose, add: &mut dyn FnMut(&mut Traces)| {
        let traces = all.entry(whose.clone());
        add(traces.or_insert_with(|| Traces::new(whose.clone())));
    };
    for made in &seen.made {
        of(&made.whose, &mut |traces| {
            traces.engines.insert(made.engine.clone());
            match &made.what {
                What::Container(pod) => {
                    traces.containers += 1;
                    traces.pods.insert(pod.clone());
                }
                What::Network(home) => {
                    traces.networks += 1;
                    traces.data_dir = traces.data_dir.take().or_else(|| home.clone());
                }
            }
        });
    }
    for whose in seen.tables.iter().filter_map(|name| Whose::parse(name)) {
        of(&whose, &mut |traces| traces.has_rules = true);
    }
    for (note, _) in &seen.notes {
        of(&note.whose, &mut |traces| {
            traces.data_dir = Some(note.data_dir.clone());
            traces.note = Some(note.clone());
        });
    }
    let mut all: Vec<Traces> = all.into_values().collect();
    for traces in &mut all {
        let home = traces.data_dir.as_ref().and_then(|dir| seen.homes.get(dir));
        traces.can_return = match home {
            Some(Home::Of(whose)) => *whose == traces.whose,
            Some(Home::Closed) => true,
            Some(Home::Nobody) | None => false,
        };
        traces.standing = standing(seen, traces);
    }
    all
}

fn standing(seen: &Seen, traces: &Traces) -> Standing {
    let note = seen
        .notes
        .iter()
        .find(|(note, _)| note.whose == traces.whose);
    match note {
        Some((note, true)) => return Standing::Runs(note.process.pid),
        Some((note, false)) if note.ends_with_process => return Standing::Gone,
        Some(_) | None => {}
    }
    match &traces.data_dir {
        None => Standing::Unknown,
        Some(_) if traces.can_return => Standing::Stopped,
        Some(_) => Standing::Gone,
    }
}

#[cfg(test)]
mod tests;
