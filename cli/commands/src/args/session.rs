//! Arguments of the commands that connect to a pod. The flags match kubectl's.

use std::time::Duration;

use clap::{ArgAction, Args, ValueEnum};

/// Arguments that select a pod.
#[derive(Clone, Debug, Args)]
pub struct PodArgs {
    /// Pod name, or a workload or Service to pick a pod from: POD, deploy/NAME, svc/NAME
    pub pod: String,
    /// How long to wait for the workload or Service to have a running pod
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = super::parse_timeout)]
    pub pod_running_timeout: Duration,
}

/// Flags that select a container and the standard streams to connect.
#[derive(Clone, Debug, Args)]
pub struct StdioArgs {
    /// Container name [default: the pod's default container, or a generated name for `skiff debug`]
    #[arg(short, long, value_name = "NAME")]
    pub container: Option<String>,
    /// Pass standard input to the container
    #[arg(short = 'i', long)]
    pub stdin: bool,
    /// Treat standard input as a terminal (TTY)
    #[arg(short, long, requires = "stdin")]
    pub tty: bool,
    /// Print only the container's output
    #[arg(short, long)]
    pub quiet: bool,
}

/// Arguments of `skiff attach`.
#[derive(Clone, Debug, Args)]
pub struct AttachArgs {
    #[command(flatten)]
    pub pod: PodArgs,
    #[command(flatten)]
    pub stdio: StdioArgs,
}

/// Arguments of `skiff exec`.
#[derive(Debug, Args)]
pub struct ExecArgs {
    #[command(flatten)]
    pub to: AttachArgs,
    /// Command to run, with its arguments
    #[arg(last = true, required = true)]
    pub command: Vec<String>,
}

/// Arguments of `skiff cp`.
#[derive(Debug, Args)]
pub struct CopyArgs {
    /// Source file or directory: PATH, POD:PATH or NAMESPACE/POD:PATH
    pub from: String,
    /// Destination path, or an existing directory to copy into
    pub to: String,
    /// Container name; the container must have `tar`
    #[arg(short, long, value_name = "NAME")]
    pub container: Option<String>,
    /// Do not preserve owners and permissions when copying into the container
    #[arg(long)]
    pub no_preserve: bool,
}

/// Arguments of `skiff port-forward`.
#[derive(Debug, Args)]
pub struct ForwardArgs {
    #[command(flatten)]
    pub pod: PodArgs,
    /// Ports to forward: PORT, LOCAL:PORT, or :PORT for any free local port; PORT is a number or a name
    #[arg(required = true)]
    pub ports: Vec<String>,
    /// Local addresses to listen on
    #[arg(long, value_delimiter = ',', default_value = "localhost")]
    pub address: Vec<String>,
}

/// Arguments of `skiff debug`.
#[derive(Debug, Args)]
pub struct DebugArgs {
    #[command(flatten)]
    pub pod: PodArgs,
    #[command(flatten)]
    pub stdio: StdioArgs,
    /// Image of the debug container; required without --copy-to
    #[arg(long, required_unless_present = "copy_to")]
    pub image: Option<String>,
    /// Image pull policy of the debug container
    #[arg(long, value_name = "POLICY", value_parser = ["Always", "IfNotPresent", "Never"])]
    pub image_pull_policy: Option<String>,
    /// Environment variables of the debug container
    #[arg(long, value_name = "NAME=VALUE", value_delimiter = ',', value_parser = pair)]
    pub env: Vec<(String, String)>,
    /// Security profile of the debug container
    #[arg(long, value_enum, default_value = "general")]
    pub profile: Profile,
    /// Container whose processes the debug container can see
    #[arg(long, value_name = "NAME", conflicts_with = "copy_to")]
    pub target: Option<String>,
    /// Attach to the debug container [default: true with -i]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub attach: Option<bool>,
    /// Pass the command as arguments to the image's entrypoint
    #[arg(long)]
    pub arguments_only: bool,
    /// Create a copy of the pod under this name and debug the copy, which has no labels, annotations or probes
    #[arg(long, value_name = "NAME")]
    pub copy_to: Option<String>,
    /// Change container images in the copy; * selects all containers
    #[arg(long, value_name = "NAME=IMAGE", value_delimiter = ',', value_parser = pair, requires = "copy_to")]
    pub set_image: Vec<(String, String)>,
    /// Share one process namespace among the containers of the copy
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, default_value = "true", requires = "copy_to")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub share_processes: bool,
    /// Run the copy on the same node as the original pod
    #[arg(long, requires = "copy_to")]
    pub same_node: bool,
    /// Delete the original pod after creating the copy
    #[arg(long, requires = "copy_to")]
    pub replace: bool,
    /// Command to run, with its arguments
    #[arg(last = true)]
    pub command: Vec<String>,
}

/// The security profile of a debug container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Profile {
    General,
    Baseline,
    Restricted,
    Netadmin,
    Sysadmin,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}
