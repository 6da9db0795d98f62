//! Arguments of the long-running commands: `dev`, `server`, `agent`, and `dns` (which the agent starts).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use skiff_client::Server;
use skiff_control_plane::nodes::network::Range;
use skiff_control_plane::server::{AlternativeName, Level, parse_virtual_ip};
use skiff_network::catalog::Cidr;
use skiff_node_agent::config::{LOG_LINK_DIR, RESOLV_CONF, Thresholds};

use super::config::ConfigArgs;
use super::{AccessArgs, GatewayArgs, GrantArgs, LogArgs, docker_host, parse_duration};
use skiff_network::routes::Mode;

/// Arguments of `skiff dev`.
#[derive(Clone, Debug, Args)]
pub(crate) struct DevArgs {
    /// Number of nodes to run on this machine's Docker daemon
    #[arg(long, default_value_t = 1, value_name = "N", env = "SKIFF_NODES",
        value_parser = clap::value_parser!(u16).range(1..=64))]
    pub nodes: u16,
    /// Directory for the cluster's state [default: ./.skiff if it exists, otherwise ~/.skiff]
    #[arg(long, value_name = "DIR", env = "SKIFF_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address that the API listens on [default: 127.0.0.1:6443, or the next free port]
    #[arg(long, value_name = "ADDR:PORT", env = "SKIFF_LISTEN")]
    pub listen: Option<SocketAddr>,
    /// Leave the containers running on exit; the next start with this data directory reuses them
    #[arg(long, env = "SKIFF_KEEP")]
    pub keep: bool,
    /// Docker daemon that runs the containers
    #[arg(long, default_value_t = docker_host(), value_name = "URL", env = "SKIFF_DOCKER_HOST")]
    pub docker_host: String,
    /// Flags for the host resources that pods may use.
    #[command(flatten)]
    pub grants: GrantArgs,
    /// How pod traffic travels between nodes: auto, direct (plain routes), vxlan or wireguard (encrypted)
    #[arg(long, default_value_t = Mode::Auto, value_name = "MODE", env = "SKIFF_NETWORK")]
    pub network: Mode,
    /// Manifests to apply once the API is up; may be repeated
    #[arg(long, value_name = "FILE", num_args = 1.., env = "SKIFF_APPLY", value_delimiter = ',')]
    pub apply: Vec<PathBuf>,
    /// Gateway flags.
    #[command(flatten)]
    pub gateway: GatewayArgs,
    /// IP range for pods; fixed when the cluster is created [default: 10.42.0.0/16, or the next range not in use on
    /// this machine]
    #[arg(long, value_name = "CIDR", env = "SKIFF_POD_CIDR")]
    pub pod_cidr: Option<Range>,
    /// IP range for Services; fixed when the cluster is created [default: 10.43.0.0/16, or the next range not in use on
    /// this machine]
    #[arg(long, value_name = "CIDR", env = "SKIFF_SERVICE_CIDR")]
    pub service_cidr: Option<Range>,
    /// OIDC and audit log flags.
    #[command(flatten)]
    pub access: Box<AccessArgs>,
    /// Logging flags.
    #[command(flatten)]
    pub log: LogArgs,
}

/// Join token flags of `server` and `agent`.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct TokenArgs {
    /// File containing a join token from `skiff token create`; needed only at the first start
    #[arg(long, value_name = "FILE", env = "SKIFF_TOKEN_FILE")]
    pub token_file: Option<PathBuf>,
    /// Join token; prefer --token-file, because all users of this machine can read a command line
    #[arg(long, value_name = "TOKEN", env = "SKIFF_TOKEN", hide_env_values = true)]
    pub token: Option<String>,
}

/// Arguments of `skiff server`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ServerArgs {
    /// The configuration file.
    #[command(flatten)]
    pub file: ConfigArgs,
    /// Directory for the cluster's state and keys
    #[arg(long, value_name = "DIR", env = "SKIFF_DATA_DIR")]
    pub data_dir: PathBuf,
    /// Address that the API listens on [default: port 6443 on all IPv4 and IPv6 addresses]
    #[arg(long, value_name = "ADDR:PORT", env = "SKIFF_LISTEN")]
    pub listen: Option<SocketAddr>,
    /// Address at which other servers, agents and clients reach this server [default: --listen, with this machine's
    /// address in place of 0.0.0.0]
    #[arg(long, value_name = "HOST:PORT", env = "SKIFF_ADVERTISE")]
    pub advertise: Option<String>,
    /// Additional host name or IP address for this server's certificate; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', env = "SKIFF_TLS_SAN")]
    pub tls_san: Vec<AlternativeName>,
    /// Unused address of the servers' subnet at which the API and the gateway answer; it moves to another machine when
    /// one fails, and applies to the whole cluster
    #[arg(long, value_name = "IP", env = "SKIFF_VIRTUAL_IP", value_parser = parse_virtual_ip)]
    pub virtual_ip: Option<Ipv4Addr>,
    /// Name of this server [default: the hostname]
    #[arg(long, value_name = "NAME", env = "SKIFF_NAME")]
    pub name: Option<String>,
    /// Join an existing cluster through these servers, https://HOST:PORT[,…]; later only used to find servers that have moved
    #[arg(long, value_name = "URL", value_delimiter = ',', env = "SKIFF_JOIN")]
    pub join: Vec<String>,
    /// Join token flags.
    #[command(flatten)]
    pub token: TokenArgs,
    /// Gateway flags.
    #[command(flatten)]
    pub gateway: GatewayArgs,
    /// IP range for pods; fixed when the cluster is created [default: 10.42.0.0/16, or the next range not in use on
    /// this machine]
    #[arg(long, value_name = "CIDR", env = "SKIFF_POD_CIDR")]
    pub pod_cidr: Option<Range>,
    /// IP range for Services; fixed when the cluster is created [default: 10.43.0.0/16, or the next range not in use on
    /// this machine]
    #[arg(long, value_name = "CIDR", env = "SKIFF_SERVICE_CIDR")]
    pub service_cidr: Option<Range>,
    /// File with the key that encrypts the state on disk [default: pki/storage.key in the data directory]
    #[arg(long, value_name = "FILE", env = "SKIFF_STORAGE_KEY_FILE")]
    pub storage_key_file: Option<PathBuf>,
    /// Lifetime of node certificates (for tests)
    #[arg(long, hide = true, value_name = "TIME", value_parser = parse_duration)]
    pub node_certificate_life: Option<Duration>,
    /// Pod Security level of namespaces without an enforce label: privileged, baseline or restricted; applies to the
    /// whole cluster [default: privileged]
    #[arg(long, value_name = "LEVEL", env = "SKIFF_POD_SECURITY")]
    pub pod_security: Option<Level>,
    /// OIDC and audit log flags.
    #[command(flatten)]
    pub access: Box<AccessArgs>,
    /// Logging flags.
    #[command(flatten)]
    pub log: LogArgs,
}

impl ServerArgs {
    const PORT: u16 = 6443;

    /// The API's address.
    pub(crate) fn listen(&self) -> SocketAddr {
        self.listen.unwrap_or((Ipv4Addr::UNSPECIFIED, Self::PORT).into())
    }

    /// The API's second address, if the user has named none.
    pub(crate) fn listen_v6(&self) -> Option<SocketAddr> {
        self.listen.is_none().then_some((Ipv6Addr::UNSPECIFIED, Self::PORT).into())
    }
}

/// Arguments of `skiff agent`. Its `--server` flag has the same name as the global connection flag.
#[derive(Clone, Debug, Args)]
pub(crate) struct AgentArgs {
    /// The configuration file.
    #[command(flatten)]
    pub file: ConfigArgs,
    /// Server URLs, https://HOST:PORT[,…]
    #[arg(long, required = true, value_name = "URL", value_delimiter = ',', env = "SKIFF_SERVER")]
    pub server: Vec<Server>,
    /// Join token flags.
    #[command(flatten)]
    pub token: TokenArgs,
    /// Directory for the node's certificate and the pods' files
    #[arg(long, value_name = "DIR", env = "SKIFF_DATA_DIR")]
    pub data_dir: PathBuf,
    /// Name of this node [default: the hostname]
    #[arg(long, value_name = "NODE", env = "SKIFF_NAME")]
    pub name: Option<String>,
    /// IP address of this node [default: the source address of the route to the servers]
    #[arg(long, value_name = "IP", env = "SKIFF_NODE_IP")]
    pub node_ip: Option<IpAddr>,
    /// IP address at which clients reach this node; behind NAT it is on no interface [default: its public address]
    #[arg(long, value_name = "IP", env = "SKIFF_NODE_EXTERNAL_IP")]
    pub node_external_ip: Option<IpAddr>,
    /// Address ranges outside the cluster that may reach pod addresses and ClusterIPs, such as a VPN's
    #[arg(long, value_name = "CIDR", value_delimiter = ',', env = "SKIFF_ALLOW_POD_ACCESS_FROM")]
    pub allow_pod_access_from: Vec<skiff_network::catalog::Cidr>,
    /// Program that routes a floating address to this machine on a network without ARP; it gets the address and the
    /// node's name as arguments
    #[arg(long, value_name = "FILE", env = "SKIFF_ADDRESS_HOOK")]
    pub address_hook: Option<PathBuf>,
    /// TCP port on which other nodes reach this node's copies of replicated volumes
    #[arg(long, default_value_t = skiff_api::volume::replication::PORT, value_name = "PORT")]
    #[arg(env = "SKIFF_REPLICATION_PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub replication_port: u16,
    /// Docker daemon that runs the containers
    #[arg(long, default_value_t = docker_host(), value_name = "URL", env = "SKIFF_DOCKER_HOST")]
    pub docker_host: String,
    /// Flags for the host resources that pods may use.
    #[command(flatten)]
    pub grants: GrantArgs,
    /// Disk usage (%) at which unused images are removed; 100 disables the removal
    #[arg(long, default_value_t = Thresholds::default().high, value_name = "PERCENT",
        env = "SKIFF_IMAGE_GC_HIGH_THRESHOLD", value_parser = clap::value_parser!(u64).range(..=100))]
    pub image_gc_high_threshold: u64,
    /// Disk usage (%) at which the removal of unused images stops
    #[arg(long, default_value_t = Thresholds::default().low, value_name = "PERCENT",
        env = "SKIFF_IMAGE_GC_LOW_THRESHOLD", value_parser = clap::value_parser!(u64).range(..=100))]
    pub image_gc_low_threshold: u64,
    /// Directory in whose pods/ and containers/ the containers' log files are linked for log collectors, or `none`
    #[arg(long, default_value = LOG_LINK_DIR, value_name = "DIR", env = "SKIFF_LOG_LINK_DIR")]
    pub log_link_dir: PathBuf,
    /// How long the logs of deleted pods are kept; 0 keeps none
    #[arg(long, value_name = "TIME", default_value = "168h", value_parser = parse_duration,
        env = "SKIFF_POD_LOG_RETENTION")]
    pub pod_log_retention: Duration,
    /// Start a pause container for every pod, so that /dev/shm also survives a single container's first restart; pods
    /// start more slowly
    #[arg(long, env = "SKIFF_EAGER_SANDBOXES")]
    pub eager_sandboxes: bool,
    /// File that lists the upstream DNS servers for names outside the cluster
    #[arg(
        long,
        default_value = RESOLV_CONF,
        value_name = "FILE",
        env = "SKIFF_RESOLV_CONF"
    )]
    pub resolv_conf: PathBuf,
    /// How pod traffic travels between nodes: auto, direct (plain routes), vxlan or wireguard (encrypted)
    #[arg(long, default_value_t = Mode::Auto, value_name = "MODE", env = "SKIFF_NETWORK")]
    pub network: Mode,
    /// How long the agent may be stopped before this node's pods are replaced; 0 disables the grace period
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration,
        env = "SKIFF_RESTART_GRACE")]
    pub restart_grace: Duration,
    /// Memory that pods cannot request, such as 512Mi [default: a tenth, from 256Mi to 1Gi]
    #[arg(long, value_name = "SIZE", env = "SKIFF_RESERVED_MEMORY", value_parser = parse_memory)]
    pub reserved_memory: Option<i64>,
    /// Label to set on the node; may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", env = "SKIFF_LABEL", value_delimiter = ',',
        value_parser = parse_label)]
    pub labels: Vec<(String, String)>,
    /// Gateway flags.
    #[command(flatten)]
    pub gateway: GatewayArgs,
    /// Logging flags.
    #[command(flatten)]
    pub log: LogArgs,
}

/// Arguments of `skiff dns`, which the agent starts.
#[derive(Clone, Debug, Args)]
pub(crate) struct DnsArgs {
    /// Address to serve DNS on
    #[arg(long, value_name = "ADDR:PORT")]
    pub listen: SocketAddr,
    /// Directory through which the agent finds this process
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// DNS domain of the cluster
    #[arg(long, value_name = "DOMAIN")]
    pub cluster_domain: String,
    /// IP range of Services or pods; may be repeated
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    pub range: Vec<Cidr>,
    /// File that lists the upstream DNS servers for names outside the cluster
    #[arg(long, value_name = "FILE")]
    pub resolv_conf: PathBuf,
    /// Logging flags.
    #[command(flatten)]
    pub log: LogArgs,
}

pub(super) fn parse_label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("{text:?} is not a label; write KEY=VALUE")),
    }
}

/// Parses an amount of memory. A few bytes are a forgotten unit.
fn parse_memory(text: &str) -> Result<i64, &'static str> {
    let bytes =
        skiff_api::quantity::units(text).ok().filter(|bytes| *bytes == 0 || *bytes >= 1_000_000);
    bytes.ok_or("expected 0, or a size in Mi, Gi, M or G, such as 512Mi")
}
