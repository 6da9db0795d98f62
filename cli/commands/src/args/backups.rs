//! Arguments of `skiff backup`. No flag takes a password, which other users could see in the process list.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use skiff_operations::data::restore::Hazard;

use super::{DrillArgs, VersionFormat};

/// Arguments of `skiff backup`.
#[derive(Clone, Debug, Args)]
pub struct BackupsArgs {
    #[command(subcommand)]
    pub command: BackupCommand,
    /// Output format [default: text]
    #[arg(short, long, global = true, value_name = "FORMAT")]
    pub output: Option<VersionFormat>,
}

/// Subcommands of `skiff backup`.
#[derive(Clone, Debug, Subcommand)]
pub enum BackupCommand {
    /// Create, change, remove or show backup schedules
    Schedule(Box<ScheduleArgs>),
    /// Run a schedule now, and wait for the result
    Now {
        /// Name of the schedule [default: the only one]
        name: Option<String>,
    },
    /// List the backups in a repository, or the claims in one backup
    List {
        /// ID of the backup whose claims to list
        id: Option<String>,
        #[command(flatten)]
        source: SourceArgs,
    },
    /// Check a repository for damage, reading all its data
    Verify {
        /// Check only the structure, and that no file is missing
        #[arg(long)]
        quick: bool,
        #[command(flatten)]
        source: SourceArgs,
    },
    /// Restore a project, a claim, a namespace or everything
    Restore(Box<BackupRestoreArgs>),
    /// Test the newest backup of a namespace in a clone, now or on a schedule
    Drill(Box<DrillArgs>),
}

/// Arguments of `skiff backup schedule`.
#[derive(Clone, Debug, Args)]
pub struct ScheduleArgs {
    /// Name of the schedule; settings that are not given stay as they are [default: show all schedules]
    pub name: Option<String>,
    /// Repository: s3://BUCKET[/PREFIX] or node/NODE[/NAME]; created if it does not exist
    #[arg(long, value_name = "LOCATION")]
    pub to: Option<String>,
    #[command(flatten)]
    pub keys: KeyArgs,
    /// Interval between backups, such as 1h or 7d [default: 24h]
    #[arg(long, value_name = "TIME", conflicts_with = "cron")]
    pub every: Option<String>,
    /// Times of the backups, as in a CronJob, such as "0 3 * * *"
    #[arg(long, value_name = "SCHEDULE")]
    pub cron: Option<String>,
    /// Time zone of --cron and of the retention periods [default: UTC]
    #[arg(long, value_name = "ZONE")]
    pub time_zone: Option<String>,
    /// Namespaces to back up, separated by commas; "" means all [default: the whole cluster]
    #[arg(long, value_name = "NAMES")]
    pub namespaces: Option<String>,
    /// Keep the last N backups; without any --keep flag, all are kept
    #[arg(long, value_name = "N")]
    pub keep_last: Option<u32>,
    /// Keep the newest backup of each of the last N hours that have one
    #[arg(long, value_name = "N")]
    pub keep_hourly: Option<u32>,
    /// Keep the newest backup of each of the last N days that have one
    #[arg(long, value_name = "N")]
    pub keep_daily: Option<u32>,
    /// Keep the newest backup of each of the last N weeks that have one
    #[arg(long, value_name = "N")]
    pub keep_weekly: Option<u32>,
    /// Keep the newest backup of each of the last N months that have one
    #[arg(long, value_name = "N")]
    pub keep_monthly: Option<u32>,
    /// Keep the newest backup of each of the last N years that have one
    #[arg(long, value_name = "N")]
    pub keep_yearly: Option<u32>,
    /// Longest pause of the containers that write to a claim [default: 10s]
    #[arg(long, value_name = "TIME")]
    pub max_pause: Option<String>,
    /// Longest time for all backup hooks of one namespace in a run [default: 10m for a new schedule]
    #[arg(long, value_name = "TIME")]
    pub max_hook_time: Option<String>,
    /// Whether a failed hook fails its claims, or they are saved with a pause [default: pause for a new schedule]
    #[arg(long, value_name = "ACTION", value_parser = ["fail", "pause"])]
    pub on_hook_failure: Option<String>,
    /// Back up all loaded images [default: those that workloads use]
    #[arg(long, conflicts_with = "no_images")]
    pub images: bool,
    /// Back up no images
    #[arg(long)]
    pub no_images: bool,
    /// Run the schedule only on `skiff backup now`
    #[arg(long, conflicts_with = "resume")]
    pub suspend: bool,
    /// Undo --suspend
    #[arg(long)]
    pub resume: bool,
    /// Remove the schedule; its backups and its password are kept
    #[arg(long)]
    pub remove: bool,
}

/// The secrets that open a repository.
#[derive(Clone, Debug, Default, Args)]
pub struct KeyArgs {
    /// File with the repository's password, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Create the Secret kube-system/skiff-s3 from AWS_ACCESS_KEY_ID and the other AWS variables
    #[arg(long)]
    pub s3_from_env: bool,
}

/// The repository that a command reads.
#[derive(Clone, Debug, Default, Args)]
pub struct SourceArgs {
    /// Schedule whose repository and password to use [default: the only one]
    #[arg(long, value_name = "NAME", conflicts_with = "from")]
    pub schedule: Option<String>,
    /// Repository to use instead: s3://BUCKET[/PREFIX] or node/NODE[/NAME]
    #[arg(long, value_name = "LOCATION", requires = "password_file")]
    pub from: Option<String>,
    #[command(flatten)]
    pub keys: KeyArgs,
}

/// Arguments of `skiff backup restore`.
#[derive(Clone, Debug, Args)]
pub struct BackupRestoreArgs {
    /// What to restore: project/NAME, namespace/NAME or pvc/NAME
    #[arg(required_unless_present = "all")]
    pub what: Option<String>,
    /// Restore everything in the backup
    #[arg(long, conflicts_with_all = ["what", "new_name"])]
    pub all: bool,
    /// Restore under this name; a claim may be given as NAMESPACE/NAME
    #[arg(long = "as", value_name = "NAME")]
    pub new_name: Option<String>,
    /// Use the newest backup finished by this time: 2026-03-01T14:00Z, or an age such as 2h
    #[arg(long, value_name = "TIME", conflicts_with = "id")]
    pub at: Option<String>,
    /// Use the backup with this ID
    #[arg(long, value_name = "ID")]
    pub id: Option<String>,
    #[command(flatten)]
    pub source: SourceArgs,
    /// Also replace existing objects, and the data of existing claims, which is kept as a copy
    #[arg(long)]
    pub overwrite: bool,
    /// Replace the data of claims that are in use, and restart their pods [default: ask on a terminal, else refuse]
    #[arg(long)]
    pub restart_pods: bool,
    /// Put the claims and pinned pods of one node on another; can be repeated
    #[arg(long, value_name = "OLD=NEW")]
    pub map_node: Vec<String>,
    /// Where an image's digest can no longer be had, run what its tag means now
    #[arg(long)]
    pub use_tags: bool,
    #[command(flatten)]
    pub accept: AcceptArgs,
    /// Only show what would be restored
    #[arg(long)]
    pub dry_run: bool,
    /// How long to wait for webhooks, and for restarted pods
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = super::parse_timeout)]
    pub timeout: Duration,
}

/// The flag by which a restore goes on despite a hazard.
#[derive(Clone, Debug, Args)]
pub struct AcceptArgs {
    /// Go on despite a hazard that the restore has named; can be repeated
    #[arg(long = "accept", value_name = "HAZARD", value_delimiter = ',', value_parser = hazard_parser())]
    pub hazards: Vec<Hazard>,
}

fn hazard_parser() -> impl TypedValueParser<Value = Hazard> {
    PossibleValuesParser::new(Hazard::ALL.map(Hazard::name)).try_map(|name| {
        Hazard::ALL.into_iter().find(|hazard| hazard.name() == name).ok_or("no such hazard")
    })
}
