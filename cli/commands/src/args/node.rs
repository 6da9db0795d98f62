//! Arguments of `skiff node`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};

/// Subcommands of `skiff node`.
#[derive(Clone, Debug, Subcommand)]
pub enum NodeCommand {
    /// Install Skiff on another machine over SSH, and join it to the cluster
    Add(AddNodeArgs),
    /// Reboot one machine, or all of them one at a time
    ///
    /// Before each reboot, waits for the other servers, replicated volumes and PodDisruptionBudgets. Afterwards, waits
    /// for the machine's node, server, volumes and pods.
    Reboot(RebootArgs),
    /// Remove a node and revoke its credentials; first shows what will happen to its pods
    Remove(RemoveNodeArgs),
    /// Remove what permanently stopped agents have left on this machine
    ///
    /// The leftovers are Docker containers and networks, nftables rules, routes and the DNS server. They are listed
    /// before removal. Resources that a running agent uses are never removed.
    Clean(CleanArgs),
}

/// Arguments of `skiff node add`.
#[derive(Clone, Debug, Args)]
pub struct AddNodeArgs {
    /// SSH destination, optionally with :PORT; the user must be root, or be allowed to use sudo without a password
    #[arg(value_name = "USER@HOST")]
    pub destination: String,
    /// Make the machine a server with an agent and a gateway, instead of only an agent
    #[arg(long)]
    pub server_role: bool,
    /// The .deb, tarball or binary to install, for a machine of another architecture [default: this binary]
    #[arg(long, value_name = "FILE")]
    pub package: Option<PathBuf>,
    /// Private key for SSH
    #[arg(short, long, value_name = "FILE")]
    pub identity_file: Option<PathBuf>,
    /// Option for SSH, such as ProxyJump=HOST; may be repeated
    #[arg(short = 'o', long, value_name = "OPTION")]
    pub ssh_option: Vec<String>,
    /// Flags for `skiff install` on that machine
    #[arg(last = true, value_name = "FLAG")]
    pub flags: Vec<String>,
}

/// Arguments of `skiff node reboot`.
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("machines").required(true).args(["node", "all"])))]
pub struct RebootArgs {
    /// Name of the node
    #[arg(value_name = "NODE")]
    pub node: Option<String>,
    /// Reboot every node; the leader and then this machine go last
    #[arg(long)]
    pub all: bool,
    /// Maximum time to wait before each reboot, and again after it; 0 means no limit
    #[arg(long, value_name = "TIME", default_value = "30m", value_parser = super::parse_timeout)]
    pub timeout: Duration,
}

/// Arguments of `skiff node clean`.
#[derive(Clone, Debug, Args)]
pub struct CleanArgs {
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
    #[arg(long, default_value_t = super::docker_host(), value_name = "URL", env = "SKIFF_DOCKER_HOST")]
    pub docker_host: String,
}

/// Arguments of `skiff node remove`.
#[derive(Clone, Debug, Args)]
pub struct RemoveNodeArgs {
    /// Name of the node
    #[arg(value_name = "NODE")]
    pub node: String,
    /// Remove the node; without this flag, only show what would happen
    #[arg(long)]
    pub yes: bool,
    /// Also remove the server on that machine from the cluster, to replace a failed host
    #[arg(long)]
    pub server_role: bool,
    /// With --server-role: remove the host even if it is still running
    #[arg(long, requires = "server_role")]
    pub force: bool,
}
