//! Arguments of `skiff node`.

use clap::{Args, Subcommand};

use super::process::docker_host;

/// Subcommands of `skiff node`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Remove a node and revoke its credentials; first shows what will happen to its pods
    Remove(RemoveNodeArgs),
    /// Remove what permanently stopped agents have left on this machine
    ///
    /// The leftovers are Docker containers and networks, nftables rules, routes and the DNS server. They are listed
    /// before removal. Resources that a running agent uses are never removed.
    Clean(CleanArgs),
}

/// Arguments of `skiff node clean`.
#[derive(Clone, Debug, Args)]
pub(crate) struct CleanArgs {
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// Also remove the leftovers of stopped agents that could be restarted
    #[arg(long)]
    pub all: bool,
    /// Only remove leftovers of this cluster, by its name in the listing (such as skiff-a1b2c3); with --all, also those
    /// whose agent is unknown
    #[arg(long, value_name = "NAME")]
    pub instance: Option<String>,
    /// Docker daemon to check, in addition to those that agents on this machine have used
    #[arg(long, default_value_t = docker_host(), value_name = "URL", env = "SKIFF_DOCKER_HOST")]
    pub docker_host: String,
}

/// Arguments of `skiff node remove`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RemoveNodeArgs {
    /// Name of the node
    #[arg(value_name = "NODE")]
    pub node: String,
    /// Remove the node; without this flag, only show what would happen
    #[arg(long)]
    pub yes: bool,
}
