//! Arguments of `skiff why`, `plan`, `history`, `undo` and `ui`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use skiff_api::Millis;

use super::{VersionFormat, parse_duration};

/// Arguments of `skiff why`.
#[derive(Clone, Debug, Args)]
pub struct WhyArgs {
    /// A name such as web, a host name, TYPE/NAME or TYPE NAME, project/NAME, or server/NAME [default: this directory's project]
    #[arg(value_name = "OBJECT", num_args = 1..=2)]
    pub object: Vec<String>,
    /// For a project: also show the evidence, the output, the Kubernetes objects and further problems
    #[arg(long)]
    pub all: bool,
    /// For a Service: check the NetworkPolicies for this client pod, given as NAME or NAMESPACE/NAME
    #[arg(long, value_name = "POD")]
    pub from: Option<String>,
    /// Show the plan of the first offered fix, ask, and apply it
    #[arg(long, conflicts_with = "output")]
    pub fix: bool,
    /// Apply the fix without asking
    #[arg(short, long, requires = "fix")]
    pub yes: bool,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<VersionFormat>,
}

/// Arguments of `skiff plan`.
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true)))]
pub struct PlanArgs {
    /// Apply this manifest file or directory, or - for standard input; may be repeated
    #[arg(short = 'f', long = "filename", value_name = "FILE", group = "change")]
    pub files: Vec<PathBuf>,
    #[command(flatten)]
    pub pruning: super::Pruning,
    /// Scale a workload, as in deploy/web=5; may be repeated
    #[arg(long, value_name = "TYPE/NAME=N", group = "change", value_parser = parse_scale)]
    pub scale: Vec<(String, u32)>,
    /// Delete an object; may be repeated
    #[arg(long, value_name = "TYPE/NAME", group = "change")]
    pub delete: Vec<String>,
    /// Cordon a node and evict its pods; may be repeated
    #[arg(long, value_name = "NODE", group = "change")]
    pub drain: Vec<String>,
    /// Assume that a node loses power; may be repeated
    #[arg(long, value_name = "NODE", group = "change")]
    pub without_node: Vec<String>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<VersionFormat>,
}

fn parse_scale(text: &str) -> Result<(String, u32), &'static str> {
    let parts = text
        .split_once('=')
        .and_then(|(object, count)| Some((object.to_owned(), count.parse().ok()?)));
    parts.ok_or("write the workload and its replicas, as in deploy/web=5")
}

/// Arguments of `skiff history`.
#[derive(Clone, Debug, Args)]
pub struct HistoryArgs {
    /// Object as TYPE/NAME or TYPE NAME; it may already be deleted [default: list commands]
    #[arg(value_name = "OBJECT", num_args = 1..=2)]
    pub object: Vec<String>,
    /// Show the values of a Secret
    #[arg(long)]
    pub show_secrets: bool,
    /// Erase the version that this revision wrote from the journal of every server; for administrators
    #[arg(long, value_name = "REVISION", requires = "object")]
    pub erase: Option<u64>,
    /// Erase without asking for confirmation
    #[arg(short, long, requires = "erase")]
    pub yes: bool,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<VersionFormat>,
}

/// Arguments of `skiff undo`.
#[derive(Clone, Debug, Args)]
pub struct UndoCommandArgs {
    /// A command's ID or one of its revisions, from `skiff history`; with --to, an object as TYPE/NAME [default: your last command, or your last in --namespace]
    #[arg(value_name = "ID", num_args = 1..=2)]
    pub subject: Vec<String>,
    /// Return the object, even a deleted one, to a time ago, such as 10m, or to a time, such as 2026-12-24T18:00:00Z
    #[arg(long, value_name = "TIME", requires = "subject")]
    pub to: Option<Moment>,
    /// Do not ask for confirmation; deleting a claim also needs the ID
    #[arg(short, long)]
    pub yes: bool,
    /// Also restart the workloads whose pods hold an undone value
    #[arg(long)]
    pub restart: bool,
    /// Only show the plan
    #[arg(long)]
    pub dry_run: bool,
    /// Maximum time to wait for objects that are still being deleted, and for the services of a release
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = super::parse_timeout)]
    pub timeout: Duration,
    #[command(flatten)]
    pub point: super::compose::PointArgs,
    /// Output format of the plan
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<VersionFormat>,
}

/// Arguments of `skiff ui`.
#[derive(Clone, Debug, Args)]
pub struct UiArgs {
    /// Port on 127.0.0.1; 0 chooses a free one
    #[arg(long, value_name = "PORT", default_value_t = 8801, env = "SKIFF_UI_PORT")]
    pub port: u16,
}

/// A time in the past.
#[derive(Clone, Copy, Debug)]
pub enum Moment {
    Ago(Duration),
    At(Millis),
}

impl Moment {
    pub(crate) fn time(self, now: Millis) -> Millis {
        match self {
            Self::Ago(duration) => now.before(duration).max(Millis(0)),
            Self::At(time) => time,
        }
    }
}

impl std::str::FromStr for Moment {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // A bare number would be seconds, but may be meant as a revision.
        let ago = || {
            parse_duration(text.trim_start_matches('-'))
                .ok()
                .filter(|_| text.ends_with(char::is_alphabetic))
        };
        let found = Millis::parse(text).map(Self::At).or_else(|| ago().map(Self::Ago));
        found.ok_or(
            "write a duration such as 10m, or a time with its zone such as 2026-12-24T18:00:00Z",
        )
    }
}
