//! `skiff node`: what is done about one machine.

use clap::{Args, Subcommand};

use super::process::docker_host;

/// The verbs about nodes.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Remove a node and lock its machine out; says first what becomes of its pods
    Remove(RemoveNodeArgs),
    /// Remove what agents that are gone for good have left on this machine
    ///
    /// That is containers and networks of the Docker Engine, packet rules, routes, and the process that
    /// answers names. What is there is shown first. Nothing that a running agent uses is touched.
    Clean(CleanArgs),
}

/// `skiff node clean`.
#[derive(Clone, Debug, Args)]
pub(crate) struct CleanArgs {
    /// Remove it without asking
    #[arg(short, long)]
    pub yes: bool,
    /// Remove also what agents have left that are stopped and could start again
    #[arg(long)]
    pub all: bool,
    /// Only what is left of this cluster, by the name that is shown: skiff-a1b2c3; with --all also what
    /// nobody knows the agent of
    #[arg(long, value_name = "NAME")]
    pub instance: Option<String>,
    /// The Docker Engine to look at, beside those that agents of this machine have used
    #[arg(long, default_value_t = docker_host(), value_name = "URL", env = "SKIFF_DOCKER_HOST")]
    pub docker_host: String,
}

/// `skiff node remove`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RemoveNodeArgs {
    /// The node's name
    #[arg(value_name = "NODE")]
    pub node: String,
    /// Do it; without this, only say what would happen
    #[arg(long)]
    pub yes: bool,
}
