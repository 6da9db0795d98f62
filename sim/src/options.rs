//! The parameters of a simulation: seed, cluster size, workload and faults.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::mutation::Mutation;

/// A kind of fault. The seed determines which faults occur, when and where.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// Servers, agents and whole nodes crash and restart. Unsynced data is lost.
    Crash,
    /// Links are cut, some in one direction only.
    Partition,
    /// Messages between servers are lost, and connections break.
    Loss,
    /// Messages between servers are reordered.
    Reorder,
    /// An fdatasync takes up to about a second.
    SlowDisk,
    /// A server crashes in the middle of a write.
    TornWrite,
    /// A server's disk is full for a while.
    DiskFull,
    /// A server's wall clock jumps.
    Clock,
    /// A server is paused for a while, as with SIGSTOP.
    Pause,
    /// The leader transfers leadership.
    Transfer,
    /// A server's machine is lost, and a new server replaces it in the Raft group.
    Replace,
    /// An agent shuts down gracefully and is restarted.
    Restart,
    /// A follower boots from an earlier snapshot of its disk. With [`Workload::Volume`], so does a copy's node.
    Rollback,
    /// With two servers and [`Workload::Volume`]: the voter's machine is lost, the other is recovered, and the first returns.
    Takeover,
}

impl Fault {
    /// All kinds of faults.
    pub const ALL: [Self; 14] = [
        Self::Crash,
        Self::Partition,
        Self::Loss,
        Self::Reorder,
        Self::SlowDisk,
        Self::TornWrite,
        Self::DiskFull,
        Self::Clock,
        Self::Pause,
        Self::Transfer,
        Self::Replace,
        Self::Restart,
        Self::Rollback,
        Self::Takeover,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::Crash => "crash",
            Self::Partition => "partition",
            Self::Loss => "loss",
            Self::Reorder => "reorder",
            Self::SlowDisk => "slow-disk",
            Self::TornWrite => "torn-write",
            Self::DiskFull => "disk-full",
            Self::Clock => "clock",
            Self::Pause => "pause",
            Self::Transfer => "transfer",
            Self::Replace => "replace",
            Self::Restart => "restart",
            Self::Rollback => "rollback",
            Self::Takeover => "takeover",
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let known = Self::ALL.into_iter().find(|fault| fault.name() == text);
        known.ok_or_else(|| {
            let all = Self::ALL.map(Self::name).join(", ");
            format!("unknown fault {text:?}; expected one of {all}")
        })
    }
}

/// The workload that the clients deploy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Deployments that are scaled and rolled out.
    Shop,
    /// `Shop` plus a fenced StatefulSet, Jobs, a CronJob, claims, a disruption budget and priorities.
    Stack,
    /// A pod that writes to a replicated volume. [`Fault::Crash`] then includes the faults of its copies.
    Volume,
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Shop => "shop",
            Self::Stack => "stack",
            Self::Volume => "volume",
        })
    }
}

impl FromStr for Workload {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let known = [Self::Shop, Self::Stack, Self::Volume]
            .into_iter()
            .find(|workload| workload.to_string() == text);
        known.ok_or_else(|| format!("unknown workload {text:?}; expected shop, stack or volume"))
    }
}

/// The parameters of one simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The seed for all randomness.
    pub seed: u64,
    /// Number of servers.
    pub servers: usize,
    /// Number of nodes.
    pub nodes: usize,
    /// How long faults are injected and clients are active. The time for healing is extra.
    pub length: Duration,
    /// The workload that the clients deploy.
    pub workload: Workload,
    /// The kinds of faults that may occur.
    pub faults: Vec<Fault>,
    /// A deliberate bug to inject, to check that the invariants detect it.
    pub mutation: Option<Mutation>,
    /// Whether to keep the whole trace instead of only its end.
    pub whole_trace: bool,
}

impl Options {
    /// A short simulation with all faults, as used for runs over many seeds.
    #[must_use]
    pub fn short(seed: u64) -> Self {
        Self {
            seed,
            servers: 3,
            nodes: 5,
            length: Duration::from_secs(60),
            workload: Workload::Shop,
            faults: Fault::ALL.to_vec(),
            mutation: None,
            whole_trace: false,
        }
    }

    /// Whether a kind of fault is enabled.
    #[must_use]
    pub fn has(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }
}

/// Formats the `skiff sim` arguments that replay this run.
impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, servers, nodes, workload, .. } = self;
        let seconds = self.length.as_secs();
        let faults: Vec<&str> = self.faults.iter().map(|fault| fault.name()).collect();
        write!(
            f,
            "--seed {seed} --servers {servers} --nodes {nodes} --seconds {seconds} --workload {workload} --faults {}",
            faults.join(",")
        )
    }
}
