//! Arguments of the commands that modify objects.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use skiff_client::WriteOptions;

use super::Files;
use super::read::Selection;

/// The values of `--dry-run`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum DryRun {
    /// Apply the change
    #[default]
    None,
    /// Preview without sending the change
    Client,
    /// Validate on the server without storing
    Server,
}

impl DryRun {
    /// The options for a write by the field manager `manager`.
    pub(crate) fn options(self, manager: &'static str) -> WriteOptions {
        WriteOptions { dry_run: self == Self::Server, ..WriteOptions::by(manager) }
    }

    /// Like [`DryRun::options`], but the server rejects unknown fields.
    pub(crate) fn strict_options(self, manager: &'static str) -> WriteOptions {
        WriteOptions { field_validation: Some("Strict"), ..self.options(manager) }
    }

    /// The suffix of result lines, such as ` (dry run)`.
    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Client => " (dry run)",
            Self::Server => " (server dry run)",
        }
    }
}

/// Flags of `skiff apply` and `skiff plan` that select manifests and delete what they lack.
#[derive(Clone, Debug, Args)]
pub struct Pruning {
    /// Apply only the manifests with these labels, and prune only such objects
    #[arg(short = 'l', long, value_name = "LABELS", group = "pruned")]
    pub selector: Option<String>,
    /// Delete earlier applied objects that the manifests no longer have; needs --selector or --all
    #[arg(long, requires = "pruned")]
    pub prune: bool,
    /// Prune objects with any labels, in the namespaces of the manifests
    #[arg(long, group = "pruned", requires = "prune")]
    pub all: bool,
    /// Kind to prune, such as pvc or core/v1/ConfigMap; may be repeated [default: workloads, Services, Ingresses, ConfigMaps and Secrets]
    #[arg(long, value_name = "KIND", requires = "prune")]
    pub prune_allowlist: Vec<String>,
}

/// Arguments of `skiff apply`.
#[derive(Clone, Debug, Args)]
pub struct ApplyArgs {
    #[command(flatten)]
    pub files: Files,
    /// Whether to only preview the change
    #[arg(long, value_enum, default_value_t, value_name = "MODE")]
    pub dry_run: DryRun,
    #[command(flatten)]
    pub pruning: Pruning,
    /// Wait until the workloads are ready; exit with 2 if one fails, or 3 on timeout
    #[arg(long)]
    pub wait: bool,
    /// Maximum time to wait with --wait
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = super::parse_timeout)]
    pub timeout: Duration,
}

/// Arguments of `skiff create`.
#[derive(Clone, Debug, Args)]
#[command(subcommand_negates_reqs = true)]
pub struct CreateArgs {
    #[command(subcommand)]
    pub kind: Option<super::CreateKind>,
    #[command(flatten)]
    pub files: Files,
    /// Whether to only preview the change
    #[arg(long, value_enum, default_value_t, value_name = "MODE", global = true)]
    pub dry_run: DryRun,
}

/// Arguments of `skiff replace`.
#[derive(Clone, Debug, Args)]
pub struct ReplaceArgs {
    #[command(flatten)]
    pub files: Files,
    /// Whether to only preview the change
    #[arg(long, value_enum, default_value_t, value_name = "MODE")]
    pub dry_run: DryRun,
}

/// Arguments of `skiff scale`.
#[derive(Clone, Debug, Args)]
pub struct ScaleArgs {
    /// Workloads as TYPE NAME… or TYPE/NAME…
    #[arg(required = true, value_name = "TYPE/NAME")]
    pub resources: Vec<String>,
    /// New number of replicas
    #[arg(long, value_name = "N")]
    pub replicas: u32,
    /// Scale only if the workload currently has this many replicas
    #[arg(long, value_name = "N")]
    pub current_replicas: Option<u32>,
}

/// Arguments of `skiff expose`.
#[derive(Clone, Debug, Args)]
pub struct ExposeArgs {
    /// Deployments, ReplicaSets, pods or Services to expose, as TYPE NAME… or TYPE/NAME…
    #[arg(required = true, value_name = "TYPE/NAME")]
    pub resources: Vec<String>,
    /// Port of the Service [default: the ports that the containers declare]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// Container port to forward to, by number or name [default: the Service's port]
    #[arg(long, value_name = "PORT")]
    pub target_port: Option<String>,
    /// Name of the Service [default: the name of the exposed object]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Service type: ClusterIP, NodePort or LoadBalancer
    #[arg(long = "type", value_name = "TYPE")]
    pub service_type: Option<String>,
    /// Protocol: TCP or UDP
    #[arg(long, value_name = "PROTOCOL", default_value = "TCP")]
    pub protocol: String,
    /// Cluster IP to assign, or None for a headless Service
    #[arg(long, value_name = "IP")]
    pub cluster_ip: Option<String>,
    /// Whether to only preview the change
    #[arg(long, value_enum, default_value_t, value_name = "MODE")]
    pub dry_run: DryRun,
}

/// Subcommands of `skiff set`.
#[derive(Clone, Debug, Subcommand)]
pub enum SetCommand {
    /// Update the container images of a workload
    Image {
        /// Workloads as TYPE/NAME…, then CONTAINER=IMAGE…; `*` selects all containers
        #[arg(required = true, value_name = "TYPE/NAME CONTAINER=IMAGE")]
        items: Vec<String>,
    },
}

/// The workloads that a `skiff rollout` subcommand acts on.
#[derive(Clone, Debug, Args)]
pub struct RolloutTarget {
    /// Workloads as deployment/NAME…, statefulset/NAME… or daemonset/NAME…
    #[arg(required = true, value_name = "TYPE/NAME")]
    pub resources: Vec<String>,
}

/// Subcommands of `skiff rollout`.
#[derive(Clone, Debug, Subcommand)]
pub enum Rollout {
    /// Watch a rollout until it finishes
    Status(StatusArgs),
    /// List the revisions available for rollback
    History(UndoArgs),
    /// Roll back to the previous revision, or to a given one
    Undo(UndoArgs),
    /// Restart a workload by replacing all of its pods
    Restart(RolloutTarget),
    /// Pause a rollout; changes are saved but not rolled out
    Pause(RolloutTarget),
    /// Resume a paused rollout
    Resume(RolloutTarget),
}

/// Arguments of `skiff rollout status`.
#[derive(Clone, Debug, Args)]
pub struct StatusArgs {
    #[command(flatten)]
    pub target: RolloutTarget,
    /// Watch until the rollout finishes; `false` prints the current status and exits
    #[arg(short, long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1,
        default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    pub watch: bool,
    /// Maximum time to watch; 0 means no limit
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = super::parse_timeout)]
    pub timeout: Duration,
}

/// Arguments of `skiff rollout history` and `undo`.
#[derive(Clone, Debug, Args)]
pub struct UndoArgs {
    #[command(flatten)]
    pub target: RolloutTarget,
    /// Revision to show or roll back to [default: all revisions for history, the previous one for undo]
    #[arg(long, alias = "revision", value_name = "N")]
    pub to_revision: Option<u64>,
}

/// Arguments of `skiff delete`.
#[derive(Clone, Debug, Args)]
pub struct DeleteArgs {
    /// Objects as TYPE NAME… or TYPE/NAME…
    #[arg(value_name = "TYPE", required_unless_present = "files", conflicts_with = "files")]
    pub resources: Vec<String>,
    /// Delete the objects in this manifest file or directory, or - for standard input; may be repeated
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    pub files: Vec<std::path::PathBuf>,
    /// Select objects by label
    #[arg(short = 'l', long, value_name = "LABELS")]
    pub selector: Option<String>,
    /// Delete all objects of the given types
    #[arg(long, conflicts_with = "selector")]
    pub all: bool,
    /// Select objects in all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Seconds that pods get to terminate [default: each pod's own grace period]
    #[arg(long, value_name = "SECONDS")]
    pub grace_period: Option<u32>,
    /// Delete pods without waiting for their node to confirm; --grace-period then defaults to 0
    #[arg(long)]
    pub force: bool,
    /// How to handle dependents of the deleted objects
    #[arg(long, value_enum, default_value = "background", value_name = "MODE")]
    pub cascade: Cascade,
    /// Wait until the objects are gone; `false` returns immediately
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1,
        default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    pub wait: bool,
    /// Maximum time to wait; 0 means no limit
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = super::parse_timeout)]
    pub timeout: Duration,
    /// Do not fail if an object does not exist
    #[arg(long)]
    pub ignore_not_found: bool,
    /// Whether to only preview the change
    #[arg(long, value_enum, default_value_t, value_name = "MODE")]
    pub dry_run: DryRun,
}

/// How dependents of the deleted objects are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Cascade {
    /// Delete dependents after their owner
    Background,
    /// Delete dependents before their owner
    Foreground,
    /// Keep dependents
    Orphan,
}

/// Arguments of `skiff cordon` and `skiff uncordon`.
#[derive(Clone, Debug, Args)]
pub struct CordonArgs {
    /// Node names
    #[arg(required = true, value_name = "NODE")]
    pub nodes: Vec<String>,
}

/// Arguments of `skiff drain`.
#[derive(Clone, Debug, Args)]
pub struct DrainArgs {
    /// Node names
    #[arg(required = true, value_name = "NODE")]
    pub nodes: Vec<String>,
    /// Also evict pods that no controller will replace
    #[arg(long)]
    pub force: bool,
    /// Also evict pods with emptyDir volumes; their data is lost
    #[arg(long)]
    pub delete_emptydir_data: bool,
    /// Proceed even if the node has DaemonSet pods; they keep running
    #[arg(long)]
    pub ignore_daemonsets: bool,
    /// Seconds that pods get to terminate [default: each pod's own grace period]
    #[arg(long, value_name = "SECONDS")]
    pub grace_period: Option<u32>,
    /// Maximum time to wait; 0 means no limit
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = super::parse_timeout)]
    pub timeout: Duration,
    /// Whether to only preview the change
    #[arg(long, value_enum, default_value_t, value_name = "MODE")]
    pub dry_run: DryRun,
}

/// Arguments of `skiff label` and `skiff annotate`.
#[derive(Clone, Debug, Args)]
pub struct ChangeArgs {
    /// Objects as TYPE NAME… or TYPE/NAME…, then KEY=VALUE to set a key or KEY- to remove it
    #[arg(required = true, value_name = "TYPE/NAME KEY=VALUE", allow_hyphen_values = false)]
    pub items: Vec<String>,
    /// Select objects by label
    #[arg(short = 'l', long, value_name = "LABELS")]
    pub selector: Option<String>,
    /// Select all objects of the given type
    #[arg(long, conflicts_with = "selector")]
    pub all: bool,
    /// Allow overwriting existing values
    #[arg(long)]
    pub overwrite: bool,
}

/// Arguments of `skiff patch`.
#[derive(Clone, Debug, Args)]
pub struct PatchArgs {
    /// Objects as TYPE NAME… or TYPE/NAME…
    #[arg(required = true, value_name = "TYPE/NAME")]
    pub resources: Vec<String>,
    /// Patch to apply, as JSON or YAML
    #[arg(short, long, value_name = "PATCH", conflicts_with = "patch_file")]
    pub patch: Option<String>,
    /// File containing the patch
    #[arg(long, value_name = "FILE")]
    pub patch_file: Option<std::path::PathBuf>,
    /// Patch type
    #[arg(long = "type", value_enum, default_value = "strategic", value_name = "KIND")]
    pub patch_type: PatchType,
    /// Patch a subresource: status, scale or resize
    #[arg(long, value_name = "NAME")]
    pub subresource: Option<String>,
    /// Whether to only preview the change
    #[arg(long, value_enum, default_value_t, value_name = "MODE")]
    pub dry_run: DryRun,
}

/// The values of `skiff patch --type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum PatchType {
    /// Strategic merge patch: lists of named items are merged by name
    Strategic,
    /// JSON merge patch: lists are replaced, and null removes a field
    Merge,
    /// JSON patch: a list of operations
    Json,
}

/// Arguments of `skiff edit`.
#[derive(Clone, Debug, Args)]
pub struct EditArgs {
    #[command(flatten)]
    pub selection: Selection,
}
