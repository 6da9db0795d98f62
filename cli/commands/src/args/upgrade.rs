//! Arguments of `skiff upgrade`, and of the hidden command through which one version runs another.

use std::path::PathBuf;

use clap::{ArgGroup, Args};

/// Arguments of `skiff upgrade`.
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("action").required(true).args(["files", "confirm", "rollback"])))]
pub struct UpgradeArgs {
    /// The new `skiff` binary, or the tarball or .deb that contains it; one for each architecture in the cluster
    #[arg(value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Keep the new version: allows new storage formats, and ends the possibility of a rollback
    #[arg(long)]
    pub confirm: bool,
    /// Go back to the version before an unconfirmed upgrade
    #[arg(long)]
    pub rollback: bool,
    /// Leave a machine alone: NAME, server/NAME or agent/NAME; may be repeated
    #[arg(long, value_name = "NAME", conflicts_with = "confirm")]
    pub skip: Vec<String>,
}
