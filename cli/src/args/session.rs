//! The arguments of the verbs that connect to a pod. The flags are kubectl's.

use std::time::Duration;

use clap::{ArgAction, Args, ValueEnum};

use super::parse_duration;

/// Which pod.
#[derive(Debug, Args)]
pub(crate) struct PodArgs {
    /// A pod, or a workload or service whose pod is taken: POD, deploy/NAME, svc/NAME
    pub pod: String,
    /// How long to wait for a workload or service to have a running pod
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_duration)]
    pub pod_running_timeout: Duration,
}

/// Which streams of which container.
#[derive(Debug, Args)]
pub(crate) struct StdioArgs {
    /// The container
    #[arg(short, long, value_name = "NAME")]
    pub container: Option<String>,
    /// Pass standard input to the container
    #[arg(short = 'i', long)]
    pub stdin: bool,
    /// Standard input is a terminal
    #[arg(short, long, requires = "stdin")]
    pub tty: bool,
    /// Print only the container's output
    #[arg(short, long)]
    pub quiet: bool,
}

/// `skiff attach`.
#[derive(Debug, Args)]
pub(crate) struct AttachArgs {
    #[command(flatten)]
    pub pod: PodArgs,
    #[command(flatten)]
    pub stdio: StdioArgs,
}

/// `skiff exec`.
#[derive(Debug, Args)]
pub(crate) struct ExecArgs {
    #[command(flatten)]
    pub to: AttachArgs,
    /// The program and its arguments
    #[arg(last = true, required = true)]
    pub command: Vec<String>,
}

/// `skiff cp`.
#[derive(Debug, Args)]
pub(crate) struct CopyArgs {
    /// A file or folder: PATH, POD:PATH or NAMESPACE/POD:PATH
    pub from: String,
    /// The name of the copy, or an existing folder to put it in
    pub to: String,
    /// The container; it needs the program tar
    #[arg(short, long, value_name = "NAME")]
    pub container: Option<String>,
    /// Do not keep owners and permissions in the container
    #[arg(long)]
    pub no_preserve: bool,
}

/// `skiff port-forward`.
#[derive(Debug, Args)]
pub(crate) struct ForwardArgs {
    #[command(flatten)]
    pub pod: PodArgs,
    /// PORT, LOCAL:PORT, or :PORT for any free local port; PORT is a number or a name
    #[arg(required = true)]
    pub ports: Vec<String>,
    /// The addresses to listen on
    #[arg(long, value_delimiter = ',', default_value = "localhost")]
    pub address: Vec<String>,
}

/// `skiff debug`.
#[derive(Debug, Args)]
pub(crate) struct DebugArgs {
    #[command(flatten)]
    pub pod: PodArgs,
    #[command(flatten)]
    pub stdio: StdioArgs,
    /// The image of the debugging container
    #[arg(long, required_unless_present = "copy_to")]
    pub image: Option<String>,
    /// When the image is fetched
    #[arg(long, value_name = "POLICY", value_parser = ["Always", "IfNotPresent", "Never"])]
    pub image_pull_policy: Option<String>,
    /// Variables of the debugging container
    #[arg(long, value_name = "NAME=VALUE", value_delimiter = ',', value_parser = pair)]
    pub env: Vec<(String, String)>,
    /// The rights of the debugging container
    #[arg(long, value_enum, default_value = "general")]
    pub profile: Profile,
    /// The container whose processes are seen
    #[arg(long, value_name = "NAME", conflicts_with = "copy_to")]
    pub target: Option<String>,
    /// Attach to the debugging container; the default with -i
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub attach: Option<bool>,
    /// Pass the command as arguments to the image's entrypoint
    #[arg(long)]
    pub arguments_only: bool,
    /// Debug a copy of the pod, without its labels, annotations and probes
    #[arg(long, value_name = "NAME")]
    pub copy_to: Option<String>,
    /// Other images in the copy; * names all containers
    #[arg(long, value_name = "NAME=IMAGE", value_delimiter = ',', value_parser = pair, requires = "copy_to")]
    pub set_image: Vec<(String, String)>,
    /// Whether the containers of the copy see each other's processes
    #[arg(long, action = ArgAction::Set, default_value = "true", requires = "copy_to")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub share_processes: bool,
    /// Run the copy on the node of the pod
    #[arg(long, requires = "copy_to")]
    pub same_node: bool,
    /// Delete the pod once the copy is made
    #[arg(long, requires = "copy_to")]
    pub replace: bool,
    /// The program and its arguments
    #[arg(last = true)]
    pub command: Vec<String>,
}

/// The rights of a debugging container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Profile {
    General,
    Baseline,
    Restricted,
    Netadmin,
    Sysadmin,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("a = is missing")?;
    Ok((name.to_owned(), value.to_owned()))
}
