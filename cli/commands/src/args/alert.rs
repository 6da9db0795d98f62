//! Arguments of `skiff status` and `skiff alert`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use super::{VersionFormat, parse_duration};

/// Arguments of `skiff status`.
#[derive(Clone, Debug, Args)]
pub struct FindingsArgs {
    /// Output format [default: text]
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<VersionFormat>,
    /// Show the details of every finding, even if they do not fit on one screen
    #[arg(long)]
    pub all: bool,
    /// Show what the loss of each machine would cost, and which precautions are missing
    #[arg(long, conflicts_with = "all")]
    pub risks: bool,
}

/// Subcommands of `skiff alert`.
#[derive(Clone, Debug, Subcommand)]
pub enum AlertCommand {
    /// Add a webhook that is told about problems and their recovery, or a heartbeat URL
    Add(AddAlertArgs),
    /// List the alert targets and their latest delivery errors
    List {
        /// Output format [default: a table]
        #[arg(short, long, value_name = "FORMAT")]
        output: Option<VersionFormat>,
    },
    /// Have the leader send a test message to a target
    Test {
        /// Name of the target
        name: String,
    },
    /// Remove a target
    Remove {
        /// Name of the target
        name: String,
    },
}

/// Arguments of `skiff alert add`.
#[derive(Clone, Debug, Args)]
pub struct AddAlertArgs {
    /// Name for the target
    pub name: String,
    /// URL of the webhook, or - to read it from standard input
    pub url: String,
    /// What the target receives [default: slack for hooks.slack.com, ntfy for ntfy.sh, otherwise json]
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<AlertFormat>,
    /// How long a problem must last before it is sent [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub after: Option<Duration>,
    /// Interval between requests, with --format heartbeat [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub every: Option<Duration>,
    /// Include the last log lines of crashed containers, which may hold secrets
    #[arg(long)]
    pub logs: bool,
    /// CA certificates to trust for the URL, as PEM [default: those of the leader's system]
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
}

/// The values of `skiff alert add --format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AlertFormat {
    Json,
    Slack,
    Ntfy,
    Heartbeat,
}
