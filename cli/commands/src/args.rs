//! Command-line definitions: one struct per command, parsing only. Every connection flag and every flag of a
//! long-running command can also be set with a `SKIFF_*` environment variable.

#![expect(missing_docs, reason = "clap shows a doc comment as help")]

pub mod absent;
mod alert;
mod backups;
mod clone;
mod cluster;
mod compose;
mod create;
mod diagnose;
mod env;
mod gateways;
pub mod help;
mod image;
mod node;
mod read;
mod recovery;
mod servers;
mod session;
mod token;
mod upgrade;
mod usage;
mod user;
mod volume;
mod write;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use skiff_client::Server;

pub use alert::{AddAlertArgs, AlertCommand, AlertFormat, FindingsArgs};
pub use backups::{
    AcceptArgs, BackupCommand, BackupRestoreArgs, BackupsArgs, KeyArgs, ScheduleArgs, SourceArgs,
};
pub use clone::{CloneArgs, DrillArgs};
pub use cluster::{BackupArgs, ClusterCommand};
pub use compose::{
    BuildArgs, ComposeCommand, ComposeCopyArgs, ComposeExecArgs, ComposeLogsArgs, ComposeRunArgs,
    ConfigArgs, ConvertArgs, DeployArgs, DownArgs, GraceArgs, ImportArgs, ListingFormat, LsArgs,
    ProjectArgs, PsArgs, PullArgs, PullPolicy, ReleaseArgs, ReleasesArgs, RestartArgs,
    RollbackArgs, ServiceCommand, StartArgs, StopArgs, TargetArgs, UpArgs, docker::reorder,
};
pub use create::{BindingArgs, CreateKind, DataArgs, NewObject, SecretKind};
pub use diagnose::{HistoryArgs, Moment, PlanArgs, UiArgs, UndoCommandArgs, WhyArgs};
pub use env::{EnvArgs, EnvCommand};
pub use gateways::{GatewayCommand, GatewayShowArgs, HostArgs, ShareArgs};
pub use image::{ImageCommand, LoadArgs, docker_host};
pub use node::{AddNodeArgs, CleanArgs, NodeCommand, RebootArgs, RemoveNodeArgs};
pub use read::{
    DescribeArgs, EventsArgs, ExplainArgs, GetArgs, LogsArgs, OutputFormat, VersionArgs,
    VersionFormat, WaitArgs,
};
pub use recovery::{RecoverArgs, RestoreArgs};
pub use servers::{AddArgs, ClusterStatusArgs, MemberArgs, RotateArgs, TransferArgs};
pub use session::{
    AttachArgs, CopyArgs, DebugArgs, ExecArgs, ForwardArgs, PodArgs, Profile, StdioArgs,
};
pub use token::{CreateTokenArgs, RevokeTokenArgs, TokenCommand};
pub use upgrade::UpgradeArgs;
pub use usage::{AutoscaleArgs, SortBy, TopArgs};
pub use user::{AddUserArgs, UserCommand};
pub use volume::VolumeCommand;
pub use write::{
    ApplyArgs, Cascade, ChangeArgs, CordonArgs, CreateArgs, DeleteArgs, DrainArgs, DryRun,
    EditArgs, ExposeArgs, PatchArgs, PatchType, Pruning, ReplaceArgs, Rollout, ScaleArgs,
    SetCommand, StatusArgs, UndoArgs,
};

/// Runs Kubernetes manifests on plain Docker hosts.
#[derive(Debug, Parser)]
#[command(name = "skiff", version, max_term_width = 100, disable_help_subcommand = true)]
pub struct Cli {
    /// Flags for connecting to the cluster.
    #[command(flatten)]
    pub connection: Connection,
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// Flags for connecting to the cluster.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Connection")]
pub struct Connection {
    /// Path to the kubeconfig [default: $KUBECONFIG, ~/.kube/config, that of `skiff dev`, or that of the
    /// installed server]
    #[arg(long, global = true, value_name = "FILE", env = "SKIFF_KUBECONFIG")]
    pub kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use [default: the current context]
    #[arg(long, global = true, value_name = "NAME", env = "SKIFF_CONTEXT")]
    pub context: Option<String>,
    /// Namespace to use [default: the context's namespace]
    #[arg(short, long, global = true, value_name = "NAME", env = "SKIFF_NAMESPACE")]
    pub namespace: Option<String>,
    /// Server URLs, https://HOST:PORT[,…] [default: the servers in the kubeconfig]
    #[arg(
        short,
        long,
        global = true,
        value_name = "URL",
        value_delimiter = ',',
        env = "SKIFF_SERVER"
    )]
    pub server: Vec<Server>,
    /// The namespace of this directory's project, which replaces that of the kubeconfig.
    #[arg(skip)]
    pub project_namespace: Option<String>,
    /// The command's name, for the journal.
    #[arg(skip)]
    pub command_name: Option<String>,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Build a directory's Dockerfile, run it on the cluster, and print its URL
    Deploy(DeployArgs),
    /// List the releases of a project, with their commits and outcomes
    Releases(ReleasesArgs),
    /// Return a project to the code and settings of an earlier release
    Rollback(RollbackArgs),
    /// Keep a project's variables, such as its passwords, in the cluster
    Env(EnvArgs),
    /// Run a Compose file, with the commands and flags of `docker compose`
    #[command(subcommand)]
    Compose(ComposeCommand),
    /// Manage the control plane: servers, leader, CA and backups
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Upgrade all servers and agents, one at a time
    Upgrade(UpgradeArgs),
    /// Show whether all is well, or what is wrong and how to fix it
    Status(FindingsArgs),
    /// Send problems and their recovery to webhooks
    #[command(subcommand)]
    Alert(AlertCommand),
    /// Back up and restore objects and volumes
    Backup(BackupsArgs),
    /// Copy a namespace with its data into an isolated, temporary one
    Clone(CloneArgs),
    /// Show gateways and their routes, and manage host names
    #[command(subcommand)]
    Gateway(GatewayCommand),
    /// Load images onto nodes
    #[command(subcommand)]
    Image(ImageCommand),
    /// List, back up, restore and move persistent volumes
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// Add, reboot or remove a node, or clean up this machine
    #[command(subcommand)]
    Node(NodeCommand),
    /// Create, list and revoke join tokens
    #[command(subcommand)]
    Token(TokenCommand),
    /// Add, list and revoke users
    #[command(subcommand)]
    User(UserCommand),
    #[command(flatten)]
    Api(ApiCommand),
    /// Show the client and server versions
    Version(VersionArgs),
    /// Print a shell completion script
    Completion {
        /// Shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Write the man pages (used by `cargo xtask dist`)
    #[command(hide = true)]
    ManPages {
        /// Directory to write them to
        directory: PathBuf,
    },
}

/// The kubectl-style commands, all of which need a connection to a server.
#[derive(Debug, Subcommand)]
pub enum ApiCommand {
    /// Create or update objects from manifests
    Apply(ApplyArgs),
    /// Create objects from manifests, or a namespace, ConfigMap, Secret or Deployment
    Create(CreateArgs),
    /// Replace objects from manifests
    Replace(ReplaceArgs),
    /// List or show objects
    Get(GetArgs),
    /// Show details and events of objects
    Describe(DescribeArgs),
    /// Show the fields of a resource type
    Explain(ExplainArgs),
    /// Print container logs
    Logs(LogsArgs),
    /// Run a command in a container
    Exec(ExecArgs),
    /// Attach to the main process of a container
    Attach(AttachArgs),
    /// Copy files to and from a container
    Cp(CopyArgs),
    /// Forward local ports to a pod
    PortForward(ForwardArgs),
    /// Start a debug container in a pod, in a copy of a pod, or on a node (node/NAME)
    Debug(DebugArgs),
    /// Set the replica count of a workload
    Scale(ScaleArgs),
    /// Scale a workload automatically based on its load
    Autoscale(AutoscaleArgs),
    /// Show CPU and memory usage of pods or nodes
    Top(TopArgs),
    /// Create a Service for a workload or pod
    Expose(ExposeArgs),
    /// Update a specific field of a workload
    #[command(subcommand)]
    Set(SetCommand),
    /// Manage the rollout of a Deployment, StatefulSet or DaemonSet
    #[command(subcommand)]
    Rollout(Rollout),
    /// Delete objects
    Delete(DeleteArgs),
    /// Mark a node as unschedulable
    Cordon(CordonArgs),
    /// Mark a node as schedulable
    Uncordon(CordonArgs),
    /// Cordon a node and evict its pods
    Drain(DrainArgs),
    /// List events, oldest first
    Events(EventsArgs),
    /// Explain why an object does not work, and how to fix it
    Why(WhyArgs),
    /// Show what a change would do, without making it
    Plan(PlanArgs),
    /// List recent commands, or the changes to one object
    History(HistoryArgs),
    /// Take back your last command or a chosen one, or return an object to a past time
    Undo(UndoCommandArgs),
    /// Serve the web UI on this machine
    Ui(UiArgs),
    /// Wait until objects meet a condition
    Wait(WaitArgs),
    /// Set or remove labels
    Label(ChangeArgs),
    /// Set or remove annotations
    Annotate(ChangeArgs),
    /// Edit objects with $KUBE_EDITOR, $EDITOR or $VISUAL
    Edit(EditArgs),
    /// Update objects with a patch
    Patch(PatchArgs),
}

/// The `-f` flag, which selects manifests.
#[derive(Clone, Debug, Args)]
pub struct Files {
    /// Manifest file, directory of *.yaml, *.yml and *.json files, or - for standard input; may be repeated
    #[arg(short = 'f', long = "filename", value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
}

/// The value of a flag is no duration.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a duration; write 30s, 5m, 1h30m or 7d")]
pub struct NoDuration(String);

pub fn parse_duration(text: &str) -> Result<Duration, NoDuration> {
    skiff_api::duration::read(text).ok_or_else(|| NoDuration(text.to_owned()))
}

/// A duration as for [`parse_duration`], which is that long ago, or a time.
fn parse_moment(text: &str) -> Result<Moment, <Moment as std::str::FromStr>::Err> {
    parse_duration(text).map(Moment::Ago).or_else(|_| text.parse())
}

/// Like [`parse_duration`]. A negative timeout means a week, as in kubectl.
pub fn parse_timeout(text: &str) -> Result<Duration, NoDuration> {
    const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);
    let negated = text.strip_prefix('-').and_then(skiff_api::duration::read);
    negated.map_or_else(|| parse_duration(text), |_| Ok(WEEK))
}
