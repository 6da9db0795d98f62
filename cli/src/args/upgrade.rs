//! Arguments of `skiff upgrade`, and of the hidden command through which one version runs another.

use std::path::PathBuf;

use clap::{ArgGroup, Args};

/// Arguments of `skiff upgrade`.
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("action").required(true).args(["files", "confirm", "rollback"])))]
pub(crate) struct UpgradeArgs {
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

/// Subcommands of `skiff upgrade-step`.
#[cfg(feature = "node")]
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
