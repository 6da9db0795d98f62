//! Arguments of `skiff cluster`, which manages the control plane.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::servers::{AddArgs, ClusterStatusArgs, MemberArgs, RotateArgs, TransferArgs};

/// Subcommands of `skiff cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the servers, the leader and each server's replication progress
    Status(ClusterStatusArgs),
    /// Print the command to run on a new machine to add it as a server
    Add(AddArgs),
    /// Remove a server from the cluster, unless that would lose quorum
    Remove(MemberArgs),
    /// Make a joining server a voter now; with three or more servers, this happens once it has caught up
    Promote(MemberArgs),
    /// Transfer leadership to another server
    Transfer(TransferArgs),
    /// Rotate the cluster's CA without downtime
    RotateCa(RotateArgs),
    /// Back up all objects to a file while the cluster is running
    Backup(BackupArgs),
    /// Create a new control plane from a backup
    Restore(super::RestoreArgs),
    /// Go on with this server alone, after the only voter or the quorum is lost
    Recover(super::RecoverArgs),
}

/// Arguments of `skiff cluster backup`.
#[derive(Clone, Debug, Args)]
pub struct BackupArgs {
    /// File to write, or - for standard output
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Include the cluster's CA key; anyone with the file then has full admin access
    #[arg(long)]
    pub with_keys: bool,
}
