//! The commands that run until they are stopped: `dev`, `server`, `agent`, and `dns`, which agents
//! start.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use skiff_client::Server;
use skiff_control_plane::network::Range;
use skiff_control_plane::server::Level;
use skiff_network::catalog::Cidr;
use skiff_node_agent::config::RESOLV_CONF;
use skiff_node_agent::images::Thresholds;

use super::{AccessArgs, GatewayArgs, GrantArgs, LogArgs, parse_duration};
use skiff_network::routes::Mode;

/// `skiff dev`.
#[derive(Clone, Debug, Args)]
pub(crate) struct DevArgs {
    /// How many nodes to run on this machine's Docker Engine
    #[arg(long, default_value_t = 1, value_name = "N", env = "SKIFF_NODES",
        value_parser = clap::value_parser!(u16).range(1..=64))]
    pub nodes: u16,
    /// Where the state is kept; ./.skiff if it exists, else ~/.skiff
    #[arg(long, value_name = "DIR", env = "SKIFF_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// The address of the API [default: 127.0.0.1:6443, or the next free port]
    #[arg(long, value_name = "ADDR:PORT", env = "SKIFF_LISTEN")]
    pub listen: Option<SocketAddr>,
    /// Leave the containers running at the end, for the next start with this data directory
    #[arg(long, env = "SKIFF_KEEP")]
    pub keep: bool,
    /// The Docker Engine that runs the containers
    #[arg(long, default_value_t = docker_host(), value_name = "URL", env = "SKIFF_DOCKER_HOST")]
    pub docker_host: String,
    /// What pods may have of the machine.
    #[command(flatten)]
    pub grants: GrantArgs,
    /// How pods reach those of other nodes: auto, direct (routes) or vxlan
    #[arg(long, default_value_t = Mode::Auto, value_name = "MODE", env = "SKIFF_NETWORK")]
    pub network: Mode,
    /// Manifests to apply once the API is up; may be repeated
    #[arg(long, value_name = "FILE", num_args = 1.., env = "SKIFF_APPLY", value_delimiter = ',')]
    pub apply: Vec<PathBuf>,
    /// The gateway, if it runs one.
    #[command(flatten)]
    pub gateway: GatewayArgs,
    /// The addresses of pods; decided when the cluster is made [default: 10.42.0.0/16, or the next
    /// range that this machine does not use]
    #[arg(long, value_name = "CIDR", env = "SKIFF_POD_CIDR")]
    pub pod_cidr: Option<Range>,
    /// The addresses of services; decided when the cluster is made [default: 10.43.0.0/16, or
    /// the next range that this machine does not use]
    #[arg(long, value_name = "CIDR", env = "SKIFF_SERVICE_CIDR")]
    pub service_cidr: Option<Range>,
    /// Logins and the audit log.
    #[command(flatten)]
    pub access: Box<AccessArgs>,
    /// What it logs.
    #[command(flatten)]
    pub log: LogArgs,
}

/// The Engine that `docker` itself would ask.
pub(super) fn docker_host() -> String {
    let named = std::env::var("DOCKER_HOST")
        .ok()
        .filter(|url| !url.is_empty());
    named.unwrap_or_else(|| "unix:///var/run/docker.sock".to_owned())
}

/// How `server` and `agent` get the token with which they join.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct TokenArgs {
    /// The file with the token for joining, as `skiff token create` prints it; needed at the first start
    #[arg(long, value_name = "FILE", env = "SKIFF_TOKEN_FILE")]
    pub token_file: Option<PathBuf>,
    /// The token itself; everybody on this machine can read it on a command line
    #[arg(
        long,
        value_name = "TOKEN",
        env = "SKIFF_TOKEN",
        hide_env_values = true
    )]
    pub token: Option<String>,
}

/// `skiff server`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ServerArgs {
    /// Where the state and the keys are kept
    #[arg(long, value_name = "DIR", env = "SKIFF_DATA_DIR")]
    pub data_dir: PathBuf,
    /// The address to listen on
    #[arg(
        long,
        default_value = "0.0.0.0:6443",
        value_name = "ADDR:PORT",
        env = "SKIFF_LISTEN"
    )]
    pub listen: SocketAddr,
    /// The address that others reach this server at, HOST:PORT
    #[arg(long, value_name = "HOST:PORT", env = "SKIFF_ADVERTISE")]
    pub advertise: Option<String>,
    /// Its name among the servers; the host's name if absent
    #[arg(long, value_name = "NAME", env = "SKIFF_NAME")]
    pub name: Option<String>,
    /// A server of the cluster to join, https://HOST:PORT[,…]; not needed again after the first start
    #[arg(long, value_name = "URL", value_delimiter = ',', env = "SKIFF_JOIN")]
    pub join: Vec<String>,
    /// The token for joining.
    #[command(flatten)]
    pub token: TokenArgs,
    /// The gateway, if it runs one.
    #[command(flatten)]
    pub gateway: GatewayArgs,
    /// The addresses of pods; decided when the cluster is made [default: 10.42.0.0/16, or the next
    /// range that this machine does not use]
    #[arg(long, value_name = "CIDR", env = "SKIFF_POD_CIDR")]
    pub pod_cidr: Option<Range>,
    /// The addresses of services; decided when the cluster is made [default: 10.43.0.0/16, or
    /// the next range that this machine does not use]
    #[arg(long, value_name = "CIDR", env = "SKIFF_SERVICE_CIDR")]
    pub service_cidr: Option<Range>,
    /// The file with the key that encrypts what is kept; one in the data directory if absent
    #[arg(long, value_name = "FILE", env = "SKIFF_STORAGE_KEY_FILE")]
    pub storage_key_file: Option<PathBuf>,
    /// How long the certificates of nodes live; for tests
    #[arg(long, hide = true, value_name = "DURATION", value_parser = parse_duration)]
    pub node_certificate_life: Option<Duration>,
    /// What pods may ask for in namespaces without a label: privileged, baseline or restricted; kept for
    /// the whole cluster [default: privileged]
    #[arg(long, value_name = "LEVEL", env = "SKIFF_POD_SECURITY")]
    pub pod_security: Option<Level>,
    /// Logins and the audit log.
    #[command(flatten)]
    pub access: Box<AccessArgs>,
    /// What it logs.
    #[command(flatten)]
    pub log: LogArgs,
}

/// `skiff agent`. The servers are `--server` of the connection.
#[derive(Clone, Debug, Args)]
pub(crate) struct AgentArgs {
    /// The servers, https://HOST:PORT[,…]
    #[arg(
        long,
        required = true,
        value_name = "URL",
        value_delimiter = ',',
        env = "SKIFF_SERVER"
    )]
    pub server: Vec<Server>,
    /// The token for joining.
    #[command(flatten)]
    pub token: TokenArgs,
    /// Where the node's certificate and the pods' files are kept
    #[arg(long, value_name = "DIR", env = "SKIFF_DATA_DIR")]
    pub data_dir: PathBuf,
    /// The node's name; the host's name if absent
    #[arg(long, value_name = "NODE", env = "SKIFF_NAME")]
    pub name: Option<String>,
    /// The node's address; that of the route to the servers if absent
    #[arg(long, value_name = "IP", env = "SKIFF_NODE_IP")]
    pub node_ip: Option<IpAddr>,
    /// The Docker Engine that runs the containers
    #[arg(long, default_value_t = docker_host(), value_name = "URL", env = "SKIFF_DOCKER_HOST")]
    pub docker_host: String,
    /// What pods may have of the machine.
    #[command(flatten)]
    pub grants: GrantArgs,
    /// How full the disk may be with images, in percent, before unused ones are removed; 100 for any
    #[arg(long, default_value_t = Thresholds::default().high, value_name = "PERCENT",
        env = "SKIFF_IMAGE_GC_HIGH_THRESHOLD", value_parser = clap::value_parser!(u64).range(..=100))]
    pub image_gc_high_threshold: u64,
    /// Down to how many percent of the disk unused images are removed
    #[arg(long, default_value_t = Thresholds::default().low, value_name = "PERCENT",
        env = "SKIFF_IMAGE_GC_LOW_THRESHOLD", value_parser = clap::value_parser!(u64).range(..=100))]
    pub image_gc_low_threshold: u64,
    /// The file that names the servers for names outside the cluster
    #[arg(
        long,
        default_value = RESOLV_CONF,
        value_name = "FILE",
        env = "SKIFF_RESOLV_CONF"
    )]
    pub resolv_conf: PathBuf,
    /// How pods reach those of other nodes: auto, direct (routes) or vxlan
    #[arg(long, default_value_t = Mode::Auto, value_name = "MODE", env = "SKIFF_NETWORK")]
    pub network: Mode,
    /// How long to wait before replacing this node's pods after the agent stops; 0 turns it off
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration,
        env = "SKIFF_RESTART_GRACE")]
    pub restart_grace: Duration,
    /// Labels of the node, KEY=VALUE; may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", env = "SKIFF_LABEL", value_delimiter = ',',
        value_parser = parse_label)]
    pub labels: Vec<(String, String)>,
    /// The gateway, if it runs one.
    #[command(flatten)]
    pub gateway: GatewayArgs,
    /// What it logs.
    #[command(flatten)]
    pub log: LogArgs,
}

/// `skiff dns`, which agents start.
#[derive(Clone, Debug, Args)]
pub(crate) struct DnsArgs {
    /// The address to answer at
    #[arg(long, value_name = "ADDR:PORT")]
    pub listen: SocketAddr,
    /// Where the agent finds this process
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// The cluster's domain
    #[arg(long, value_name = "DOMAIN")]
    pub cluster_domain: String,
    /// A range of addresses of services or pods; may be repeated
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    pub range: Vec<Cidr>,
    /// The file that names the servers for all other names
    #[arg(long, value_name = "FILE")]
    pub resolv_conf: PathBuf,
    /// What it logs.
    #[command(flatten)]
    pub log: LogArgs,
}

pub(super) fn parse_label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("{text:?} is not a label; write KEY=VALUE")),
    }
}
