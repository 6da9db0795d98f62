//! Arguments of `skiff compose`, `deploy`, `releases` and `rollback`.

pub(super) mod docker;
mod inspect;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

pub use self::inspect::{
    ComposeCopyArgs, ComposeExecArgs, ComposeLogsArgs, ComposeRunArgs, ConfigArgs, ListingFormat,
    LsArgs, PsArgs, ServiceCommand,
};
use super::{VersionFormat, parse_duration};

/// Subcommands of `skiff compose`.
#[derive(Clone, Debug, Subcommand)]
pub enum ComposeCommand {
    /// Convert a Compose file to manifests; print them or write them to a directory
    Convert(ConvertArgs),
    /// Start the services in dependency order and wait until they are ready
    Up(UpArgs),
    /// Delete the objects that `up` created; volumes and their data stay
    Down(DownArgs),
    /// List the pods of the services
    Ps(PsArgs),
    /// List the projects
    Ls(LsArgs),
    /// Print the logs of the services
    #[command(mut_arg("files", |files| files.short(None)))]
    Logs(ComposeLogsArgs),
    /// Run a command in a running pod of a service
    Exec(ComposeExecArgs),
    /// Run a command once in a new pod of a service, and exit with its code
    Run(ComposeRunArgs),
    /// Copy files to or from a service's pods
    Cp(ComposeCopyArgs),
    /// Stop services, and keep their objects
    Stop(StopArgs),
    /// Start stopped services, and wait until they are ready
    Start(StartArgs),
    /// Replace the pods of services, and wait until they are ready
    Restart(RestartArgs),
    /// Build the images of services; the next `up` on this machine deploys them
    Build(BuildArgs),
    /// Pull the images of services; the next `up` deploys them
    Pull(PullArgs),
    /// Copy the volumes that the project has in this machine's Docker into the cluster
    Import(ImportArgs),
    /// Check the Compose files, and print them as one
    Config(ConfigArgs),
}

/// When `skiff compose up` pulls an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum PullPolicy {
    Always,
    Missing,
    Never,
}

/// Arguments of `skiff compose pull`.
#[derive(Clone, Debug, Args)]
pub struct PullArgs {
    #[command(flatten)]
    pub of: ServicesArgs,
    /// Use this machine's `docker login` for the services' registries, without asking
    #[arg(long)]
    pub with_registry_auth: bool,
    /// Also pull the images of the services that they depend on
    #[arg(long)]
    pub include_deps: bool,
    /// Go on after an image that cannot be pulled
    #[arg(long)]
    pub ignore_pull_failures: bool,
    /// Maximum time to wait for each image
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = super::parse_timeout)]
    pub timeout: Duration,
}

/// Arguments of `skiff compose build`.
#[derive(Clone, Debug, Args)]
pub struct BuildArgs {
    #[command(flatten)]
    pub of: ServicesArgs,
    /// Build argument; may be repeated
    #[arg(long = "build-arg", value_name = "NAME=VALUE")]
    pub arguments: Vec<String>,
    /// Use no cached layers
    #[arg(long)]
    pub no_cache: bool,
    /// Pull the base images again
    #[arg(long)]
    pub pull: bool,
    /// Push the images of the services with an `image`
    #[arg(long)]
    pub push: bool,
    /// Also build the services that they depend on
    #[arg(long)]
    pub with_dependencies: bool,
    /// SSH agent or key for the build, as in `docker build`
    #[arg(long, value_name = "ID")]
    pub ssh: Vec<String>,
    /// Builder of `docker buildx`
    #[arg(long, value_name = "NAME")]
    pub builder: Option<String>,
}

/// Arguments of `skiff compose import`.
#[derive(Clone, Debug, Args)]
pub struct ImportArgs {
    #[command(flatten)]
    pub target: TargetArgs,
    /// Volumes, claims or directories to import, such as data or ./data [default: all]
    #[arg(value_name = "DATA")]
    pub names: Vec<String>,
    /// Also replace the data of claims that exist; it is kept until you purge it
    #[arg(long)]
    pub replace: bool,
    /// Maximum time to wait for the services that use those claims
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = super::parse_timeout)]
    pub timeout: Duration,
}

/// Flags that select the Compose project.
#[derive(Clone, Debug, Default, Args)]
pub struct ProjectArgs {
    /// Compose file; may be repeated, and later files override earlier ones [default: compose.yaml in this directory or
    /// a parent]
    #[arg(
        short = 'f',
        long = "file",
        value_name = "FILE",
        env = "COMPOSE_FILE",
        value_delimiter = ':'
    )]
    pub files: Vec<PathBuf>,
    /// Project name [default: the name in the file, or the name of its directory]
    #[arg(short, long, value_name = "NAME", env = "COMPOSE_PROJECT_NAME", value_parser = docker::project_name)]
    pub project_name: Option<String>,
    /// Also include the services of this profile, or of all with '*'; may be repeated
    #[arg(long = "profile", value_name = "NAME", env = "COMPOSE_PROFILES", value_delimiter = ',')]
    pub profiles: Vec<String>,
    /// File of variables to read instead of .env; may be repeated
    #[arg(long = "env-file", value_name = "FILE")]
    pub env_files: Vec<PathBuf>,
    /// Directory that relative paths start from [default: that of the first Compose file]
    #[arg(long, value_name = "DIR")]
    pub project_directory: Option<PathBuf>,
}

/// Flags that select the Compose project and the node for its volumes.
#[derive(Clone, Debug, Default, Args)]
pub struct TargetArgs {
    #[command(flatten)]
    pub project: ProjectArgs,
    /// Node that stores the volumes; services that write to volumes run there
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
}

/// Arguments of `skiff compose convert`.
#[derive(Clone, Debug, Args)]
pub struct ConvertArgs {
    #[command(flatten)]
    pub target: TargetArgs,
    /// Write the manifests to this directory, one file per service
    #[arg(short, long, value_name = "DIR")]
    pub out: Option<PathBuf>,
}

/// Arguments of `skiff compose up`.
#[derive(Clone, Debug, Default, Args)]
pub struct UpArgs {
    #[command(flatten)]
    pub target: TargetArgs,
    /// Services to start, with those that they depend on [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Delete the project's services that are no longer in the Compose file
    #[arg(long)]
    pub remove_orphans: bool,
    /// Stop serving this host name, which is no longer in the Compose file; may be repeated
    #[arg(long = "drop-host", value_name = "NAME", value_delimiter = ',')]
    pub dropped_hosts: Vec<String>,
    /// Let this host name lose the `allow` or `auth` that is no longer in the Compose file; may be repeated
    #[arg(long = "open-host", value_name = "NAME", value_delimiter = ',')]
    pub opened_hosts: Vec<String>,
    /// Whether `run` only prepares its pod, and releases nothing.
    #[arg(skip)]
    pub is_for_run: bool,
    /// Build the images of the services with `build`, and send them to the cluster
    #[arg(long)]
    pub build: bool,
    /// Build nothing, and fail if a service has no image
    #[arg(long, conflicts_with = "build")]
    pub no_build: bool,
    /// Leave out the services that the named ones depend on
    #[arg(long)]
    pub no_deps: bool,
    /// Also replace the pods of services that have not changed
    #[arg(long)]
    pub force_recreate: bool,
    /// Number of a service's pods, in place of the file's; may be repeated
    #[arg(long, value_name = "SERVICE=N", value_parser = docker::scale)]
    pub scale: Vec<(String, u32)>,
    #[command(flatten)]
    pub grace: GraceArgs,
    /// When to pull images before the release; without a value, always [default: each service's pull_policy]
    #[arg(long, value_name = "WHEN", num_args = 0..=1, default_missing_value = "always")]
    pub pull: Option<PullPolicy>,
    /// Store this machine's `docker login` for the services' registries in a pull secret, without asking
    #[arg(long)]
    pub with_registry_auth: bool,
    /// Start with empty volumes although Docker has data of this project, or an external volume is missing
    #[arg(long)]
    pub start_empty: bool,
    /// Let a service write this claim or host path although another project does; may be repeated
    #[arg(long, value_name = "DATA")]
    pub share_data: Vec<String>,
    #[command(flatten)]
    pub release: ReleaseArgs,
}

/// Arguments of `skiff deploy`.
#[derive(Clone, Debug, Args)]
pub struct DeployArgs {
    /// Directory with the Dockerfile
    #[arg(value_name = "DIR", default_value = ".")]
    pub dir: PathBuf,
    /// Name of the application [default: that of the directory]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Host name under which the gateways serve it; may be repeated, and '' removes all [default: as last time]
    #[arg(long = "host", value_name = "NAME", value_delimiter = ',')]
    pub hosts: Vec<String>,
    /// Port on which it listens [default: as last given, or the image's EXPOSE]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// Number of pods [default: unchanged, at first 1]
    #[arg(long, value_name = "N")]
    pub replicas: Option<u32>,
    /// File of variables, which are stored in a Secret; may be repeated [default: the values of last time]
    #[arg(long = "env-file", value_name = "FILE")]
    pub env_files: Vec<PathBuf>,
    /// Variable to set, which is stored in a Secret and kept; without a value, that of this shell; may be repeated
    #[arg(short, long = "env", value_name = "NAME=VALUE")]
    pub env: Vec<String>,
    /// Command that runs once in the new image before it replaces the old one; '' removes it [default: as last time]
    #[arg(long, value_name = "COMMAND")]
    pub migrate: Option<String>,
    /// Whether its volumes get a restore point each day [default: as last time, at first true]
    #[arg(long, value_name = "BOOL")]
    pub daily_points: Option<bool>,
    /// Go on without the flags that a failed deployment had, and that this one lacks
    #[arg(long)]
    pub discard_flags: bool,
    /// Platform to build for and to run on, such as linux/arm64 [default: as last time, at first that of most nodes]
    #[arg(long, value_name = "PLATFORM")]
    pub platform: Option<String>,
    /// Admit only visitors from this address or range; may be repeated, and '' admits all [default: as last time]
    #[arg(long, value_name = "RANGE", value_delimiter = ',')]
    pub allow: Vec<String>,
    /// Ask visitors for this login; may be repeated, and '' removes all [default: as last time]
    #[arg(long, value_name = "USER:PASSWORD")]
    pub auth: Vec<String>,
    /// Serve plain HTTP, until the next --host
    #[arg(long)]
    pub no_https: bool,
    #[command(flatten)]
    pub release: ReleaseArgs,
}

/// Arguments that select services of a running project.
#[derive(Clone, Debug, Args)]
pub struct ServicesArgs {
    #[command(flatten)]
    pub project: ProjectArgs,
    /// Services [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// Docker Compose's `-t`.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct GraceArgs {
    /// Kill a stopping pod after this time, which is at most its stop_grace_period
    #[arg(short = 't', long = "grace-period", value_name = "SECONDS")]
    pub seconds: Option<u32>,
}

/// Arguments of `skiff compose start`.
#[derive(Clone, Debug, Args)]
pub struct StartArgs {
    #[command(flatten)]
    pub of: ServicesArgs,
    /// Maximum time to wait for the services
    #[arg(long, alias = "wait-timeout", value_name = "TIME", default_value = "5m", value_parser = super::parse_timeout)]
    pub timeout: Duration,
}

/// Arguments of `skiff compose stop`.
#[derive(Clone, Debug, Args)]
pub struct StopArgs {
    #[command(flatten)]
    pub control: StartArgs,
    #[command(flatten)]
    pub grace: GraceArgs,
}

/// Arguments of `skiff compose restart`.
#[derive(Clone, Debug, Args)]
pub struct RestartArgs {
    #[command(flatten)]
    pub stop: StopArgs,
    /// Leave out the services that depend on the named ones with `restart: true`
    #[arg(long)]
    pub no_deps: bool,
    /// Restart with the deployed copies of mounted files, although those here differ
    #[arg(long)]
    pub keep_files: bool,
}

/// Flags of both `skiff compose up` and `skiff deploy`.
#[derive(Clone, Debug, Default, Args)]
pub struct ReleaseArgs {
    /// Accept the terms of Let's Encrypt for this cluster, with this contact address, or change that; needed once, for HTTPS
    #[arg(long, value_name = "ADDRESS", env = "SKIFF_ACME_EMAIL")]
    pub acme_email: Option<String>,
    /// Build and show the plan, but change nothing in the cluster; exit with 3 if something would not run
    #[arg(long)]
    pub dry_run: bool,
    /// Maximum time to wait for the services to become ready
    #[arg(long, alias = "wait-timeout", value_name = "TIME", default_value = "5m", value_parser = super::parse_timeout)]
    pub timeout: Duration,
    /// Keep watching for errors and restarts this long after the services are ready
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub watch: Option<Duration>,
    /// First try the release on a clone with the present data, and stop if it fails there
    #[arg(long, conflicts_with = "dry_run")]
    pub rehearse: bool,
    #[command(flatten)]
    pub point: PointArgs,
    /// Go on although a service no longer gets the files of this claim or host path, which stay there; may be repeated
    #[arg(long, value_name = "DATA")]
    pub leave_data: Vec<String>,
    /// Close a project of an earlier version to the cluster's other workloads, which may use it today
    #[arg(long)]
    pub isolate: bool,
    /// Go on although this may harm the project, and accept any answer of the new version
    #[arg(long)]
    pub force: bool,
}

/// Arguments for the restore point of a release.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct PointArgs {
    /// Take no restore point before a migration or a new image for a service with a volume
    #[arg(long)]
    pub no_restore_point: bool,
    /// Longest time for which the restore point may pause the writers of a volume, up to 5m [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = parse_pause, conflicts_with = "no_restore_point")]
    pub max_pause: Option<Duration>,
}

/// A pause has the upper limit of a backup schedule's.
#[derive(Debug, thiserror::Error)]
#[error("give a time above 0 and up to 5m, such as 30s")]
struct InvalidPause;

fn parse_pause(text: &str) -> Result<Duration, InvalidPause> {
    match super::parse_duration(text) {
        Ok(pause) if !pause.is_zero() && pause <= Duration::from_secs(300) => Ok(pause),
        Ok(_) | Err(_) => Err(InvalidPause),
    }
}

/// Arguments of `skiff releases`.
#[derive(Clone, Debug, Args)]
pub struct ReleasesArgs {
    /// Release to show in full, with its images and the output of its migrations
    #[arg(value_name = "NUMBER")]
    pub number: Option<u32>,
    /// Project [default: that of this directory, or the only one in the namespace]
    #[arg(short, long, value_name = "NAME", env = "COMPOSE_PROJECT_NAME")]
    pub project_name: Option<String>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<VersionFormat>,
}

/// Arguments of `skiff rollback`.
#[derive(Clone, Debug, Args)]
pub struct RollbackArgs {
    /// Release to return to [default: the last good one that differs from what runs]
    #[arg(value_name = "NUMBER")]
    pub number: Option<u32>,
    /// Project [default: that of this directory, or the only one in the namespace]
    #[arg(short, long, value_name = "NAME", env = "COMPOSE_PROJECT_NAME")]
    pub project_name: Option<String>,
    /// Also return the data to its restore point, and lose all later writes; without NUMBER, take back the last change of data
    #[arg(long)]
    pub with_data: bool,
    /// Use the restore point from before this release [default: the first release since NUMBER that has changed data]
    #[arg(long, value_name = "RELEASE", requires = "with_data")]
    pub data_before: Option<u32>,
    /// Use the newest restore point taken by this time, with the code that ran then: 2026-03-01T14:00Z, or an age such as 1d
    #[arg(long, value_name = "TIME", requires = "with_data", conflicts_with = "data_before")]
    pub at: Option<String>,
    /// Only show the plan
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation, which without --with-data is asked only on a terminal
    #[arg(short, long)]
    pub yes: bool,
    #[command(flatten)]
    pub point: PointArgs,
    /// Go on although this may harm the project, and accept any answer of that release
    #[arg(long)]
    pub force: bool,
    /// Maximum time to wait for the services to become ready
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = super::parse_timeout)]
    pub timeout: Duration,
}

/// Arguments of `skiff compose down`.
#[derive(Clone, Debug, Args)]
pub struct DownArgs {
    #[command(flatten)]
    pub project: ProjectArgs,
    /// Services, with those that depend on them [default: all, except those of other profiles]
    #[arg(value_name = "SERVICE", conflicts_with = "purge")]
    pub services: Vec<String>,
    #[command(flatten)]
    pub grace: GraceArgs,
    /// Also delete the project's claims and their data, except those of external volumes
    #[arg(short, long)]
    pub volumes: bool,
    /// Like --volumes, and also delete their trash, copies and restore points, and the releases, for good; needs an administrator
    #[arg(long)]
    pub purge: bool,
    /// Do not ask before --purge
    #[arg(short, long, requires = "purge")]
    pub yes: bool,
    /// Maximum time to wait for the deletion
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = super::parse_timeout)]
    pub timeout: Duration,
}
