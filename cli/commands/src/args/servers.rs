//! Arguments of the `skiff cluster` commands for membership, leadership and CA rotation.

use std::path::PathBuf;

use clap::Args;

use super::VersionFormat;

/// Arguments of `skiff cluster status`.
#[derive(Clone, Debug, Args)]
pub struct ClusterStatusArgs {
    /// Output format [default: a table]
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<VersionFormat>,
}

/// Arguments of `skiff cluster add`.
#[derive(Clone, Debug, Args)]
pub struct AddArgs {
    /// Name of the new server [default: its hostname]
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
    /// Data directory of the new server
    #[arg(long, value_name = "DIR", default_value = "/var/lib/skiff")]
    pub data_dir: PathBuf,
    /// Address at which the cluster reaches the new server [default: that machine's own address]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
}

/// Arguments of `skiff cluster remove` and `skiff cluster promote`.
#[derive(Clone, Debug, Args)]
pub struct MemberArgs {
    /// Name or ID of the server, as shown by `skiff cluster status`
    #[arg(value_name = "SERVER")]
    pub member: String,
    /// Proceed even if the cluster may lose quorum, which blocks writes
    #[arg(long)]
    pub force: bool,
}

/// Arguments of `skiff cluster transfer`.
#[derive(Clone, Debug, Args)]
pub struct TransferArgs {
    /// Name or ID of the new leader [default: the most up-to-date server]
    #[arg(long, value_name = "SERVER")]
    pub to: Option<String>,
}

/// Arguments of `skiff cluster rotate-ca`.
#[derive(Clone, Debug, Args)]
pub struct RotateArgs {
    /// Only show the rotation's progress and what still depends on the old CA
    #[arg(long, conflicts_with = "finish")]
    pub status: bool,
    /// Switch the servers to the new CA, then stop trusting the old one
    #[arg(long)]
    pub finish: bool,
    /// Finish even if some nodes have no certificate from the new CA; those nodes then need a new join token
    #[arg(long, requires = "finish")]
    pub force: bool,
}
