//! Arguments of the subcommands of `skiff compose` that look at a project, or run something in it.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::{ProjectArgs, ServicesArgs, docker};
use crate::args::{Moment, VersionFormat, parse_timeout};

/// A command for one service.
#[derive(Clone, Debug, Args)]
pub struct ServiceCommand {
    #[command(flatten)]
    pub project: ProjectArgs,
    /// Do not allocate a terminal [default: only if standard input and output are one]
    #[arg(short = 'T', long, alias = "no-TTY")]
    pub no_tty: bool,
    /// Variable to set; without a value, that of this shell; may be repeated
    #[arg(short, long = "env", value_name = "NAME=VALUE")]
    pub env: Vec<String>,
    /// User to run as, by name or ID, with an optional :GROUP
    #[arg(short, long, value_name = "USER")]
    pub user: Option<String>,
    /// Working directory
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Service, and the command with its arguments
    #[arg(value_name = "SERVICE [COMMAND]", required = true, trailing_var_arg = true)]
    pub words: Vec<String>,
}

/// Arguments of `skiff compose exec`.
#[derive(Clone, Debug, Args)]
pub struct ComposeExecArgs {
    #[command(flatten)]
    pub replica: ReplicaArgs,
    #[command(flatten)]
    pub of: ServiceCommand,
}

/// Arguments of `skiff compose run`.
#[derive(Clone, Debug, Args)]
pub struct ComposeRunArgs {
    /// Program to run in place of the service's entrypoint
    #[arg(long, value_name = "PROGRAM")]
    pub entrypoint: Option<String>,
    /// Build the service's image first; the running service keeps its own
    #[arg(long)]
    pub build: bool,
    /// Do not start the services that it depends on
    #[arg(long)]
    pub no_deps: bool,
    /// Maximum time to wait for the pod to start
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_timeout)]
    pub timeout: Duration,
    #[command(flatten)]
    pub of: ServiceCommand,
}

/// Arguments of `skiff compose logs`.
#[derive(Clone, Debug, Args)]
pub struct ComposeLogsArgs {
    #[command(flatten)]
    pub of: ServicesArgs,
    /// Stream new lines as they are written
    #[arg(short, long)]
    pub follow: bool,
    /// Number of most recent lines to show of each container [default: all]
    #[arg(long, value_name = "LINES", value_parser = docker::tail)]
    pub tail: Option<i64>,
    /// Only show lines newer than this, such as 5m, 1h or 2026-05-01T12:00:00Z, also those of replaced pods
    #[arg(long, value_name = "TIME", value_parser = crate::args::parse_moment)]
    pub since: Option<Moment>,
    /// Only show lines older than this, also those of replaced pods
    #[arg(long, value_name = "TIME", value_parser = crate::args::parse_moment, conflicts_with = "follow")]
    pub until: Option<Moment>,
    /// Prefix each line with its timestamp
    #[arg(short, long)]
    pub timestamps: bool,
    /// Do not prefix each line with its pod
    #[arg(long)]
    pub no_log_prefix: bool,
    #[command(flatten)]
    pub replica: ReplicaArgs,
}

/// Arguments of `skiff compose cp`.
#[derive(Clone, Debug, Args)]
pub struct ComposeCopyArgs {
    #[command(flatten)]
    pub project: ProjectArgs,
    /// Source file or directory: PATH or SERVICE:PATH; the image must have `tar`
    pub from: String,
    /// Destination path, or an existing directory to copy into
    pub to: String,
    /// Keep the owners of the files that are copied into a pod
    #[arg(short, long)]
    pub archive: bool,
    #[command(flatten)]
    pub replica: ReplicaArgs,
}

/// Selects one of a service's pods.
#[derive(Clone, Copy, Debug, Args)]
pub struct ReplicaArgs {
    /// Number of the replica, counted from 1 in the order of `ps`
    #[arg(long, value_name = "N")]
    pub index: Option<usize>,
}

/// How `ps` and `ls` print.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ListingFormat {
    Table,
    Json,
}

/// Flags of both `ps` and `ls`.
#[derive(Clone, Debug, Args)]
pub struct Listing {
    /// Also list what has stopped
    #[arg(short, long)]
    pub all: bool,
    /// Print only the names
    #[arg(short, long)]
    pub quiet: bool,
    /// Output format
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub format: ListingFormat,
}

/// Arguments of `skiff compose ps`.
#[derive(Clone, Debug, Args)]
pub struct PsArgs {
    #[command(flatten)]
    pub of: ServicesArgs,
    #[command(flatten)]
    pub listing: Listing,
    /// Print only the services
    #[arg(long = "services")]
    pub only_services: bool,
    /// Only list the pods in this state: created, running, restarting, removing or exited; may be repeated
    #[arg(long, alias = "filter", value_name = "STATE", value_parser = docker::state)]
    pub status: Vec<String>,
}

/// Arguments of `skiff compose ls`.
#[derive(Clone, Debug, Args)]
pub struct LsArgs {
    #[command(flatten)]
    pub listing: Listing,
    /// Only list the projects whose names contain a text
    #[arg(long, value_name = "name=TEXT", value_parser = docker::name_filter)]
    pub filter: Option<String>,
}

/// Arguments of `skiff compose config`.
#[derive(Clone, Debug, Args)]
pub struct ConfigArgs {
    #[command(flatten)]
    pub of: ServicesArgs,
    /// Only check the files
    #[arg(short, long)]
    pub quiet: bool,
    /// Output format
    #[arg(long, value_name = "FORMAT", default_value = "yaml")]
    pub format: VersionFormat,
    /// Write to this file
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Print only the names of the services
    #[arg(long = "services", group = "names")]
    pub only_services: bool,
    /// Print only the names of the images
    #[arg(long, group = "names")]
    pub images: bool,
    /// Print only the names of the volumes
    #[arg(long, group = "names")]
    pub volumes: bool,
    /// Print only the names of the networks
    #[arg(long, group = "names")]
    pub networks: bool,
    /// Print only the names of the profiles
    #[arg(long = "profiles", group = "names")]
    pub only_profiles: bool,
}
