//! The whole command line: the commands of `skiff_commands`, and those that set up this machine or run a part of Skiff
//! on it. Every flag of a long-running command can also be set with a `SKIFF_*` environment variable.

mod access;
pub(crate) mod config;
mod gateway;
mod grants;
mod install;
mod log;
mod process;
mod sim;

use clap::{Parser, Subcommand};

pub(crate) use access::AccessArgs;
pub(crate) use gateway::GatewayArgs;
pub(crate) use grants::GrantArgs;
pub(crate) use install::{DaemonFlags, DoctorArgs, DoctorRole, InstallCommand, UninstallArgs};
pub(crate) use log::LogArgs;
pub(crate) use process::{AgentArgs, DevArgs, DnsArgs, ServerArgs};
pub(crate) use sim::SimArgs;
pub(crate) use skiff_commands::args::{
    AddNodeArgs, CleanArgs, Connection, DryRun, GatewayShowArgs, RecoverArgs, RestoreArgs,
    docker_host, help, parse_duration,
};

/// Runs Kubernetes manifests on plain Docker hosts.
#[derive(Debug, Parser)]
#[command(name = "skiff", version, max_term_width = 100, disable_help_subcommand = true)]
pub(crate) struct Cli {
    /// Flags for connecting to the cluster.
    #[command(flatten)]
    pub connection: Connection,
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Machine(Box<MachineCommand>),
    #[command(flatten)]
    Client(Box<skiff_commands::args::Command>),
}

/// The commands that set up this machine, or run a part of Skiff on it.
#[derive(Debug, Subcommand)]
pub(crate) enum MachineCommand {
    /// Run a local cluster (server and agents) in one process, for development
    Dev(DevArgs),
    /// Check whether this machine can run Skiff; changes nothing
    Doctor(DoctorArgs),
    /// Install a server or an agent on this machine, as systemd services
    ///
    /// The flags are stored in /etc/skiff. Repeating the command keeps the stored settings, and restarts a service only
    /// if its settings have changed. A server or agent that was started by hand is taken over with its flags and data.
    #[command(subcommand)]
    Install(InstallCommand),
    /// Remove the services, pods and binaries of Skiff from this machine
    Uninstall(UninstallArgs),
    /// Run a control plane server
    Server(ServerArgs),
    /// Run a node agent
    Agent(AgentArgs),
    /// Simulate clusters with injected faults and check their invariants
    Sim(SimArgs),
    /// Perform one machine's part of an upgrade (started by the server or the agent)
    #[command(hide = true, subcommand)]
    UpgradeStep(UpgradeStep),
    /// Perform one operation on a backup repository (started by the server)
    #[command(hide = true)]
    BackupWorker,
    /// Write a directory to standard output as a volume's archive (started by `compose import`)
    #[command(hide = true)]
    PackVolume {
        /// The directory
        dir: std::path::PathBuf,
    },
    /// Run a node's cluster DNS server (started by the agent)
    #[command(hide = true)]
    Dns(DnsArgs),
    /// Kill fenced pods whose lease has expired (started by the agent)
    #[command(hide = true)]
    Watchdog,
    /// Stop the pods that no agent has stopped, if the host is shutting down (started by systemd)
    #[command(hide = true)]
    HaltPods,
    /// Serve one copy of a replicated volume (started by the agent)
    #[command(hide = true)]
    VolumeProcess {
        /// Directory of the copy
        dir: std::path::PathBuf,
    },
    /// Flush a mounted replicated volume on request (started by the agent)
    #[command(hide = true)]
    FlushVolume,
    /// Resume containers that were paused for a backup, if the agent does not (started by the agent)
    #[command(hide = true)]
    ResumeContainers {
        /// Docker's socket
        docker: String,
        /// The limit of the pause
        millis: u64,
        /// The containers' ids
        ids: Vec<String>,
    },
}

/// Subcommands of `skiff upgrade-step`.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum UpgradeStep {
    /// Print this binary's version and storage formats as JSON
    Describe,
    /// Restart the installed server with another binary, and go back if that fails
    Server {
        /// Build id of the binary
        build: String,
    },
    /// Restart the installed agent with another binary, and go back if that fails
    Agent {
        /// Build id of the binary
        build: String,
    },
}

#[cfg(test)]
mod tests;
