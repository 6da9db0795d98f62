//! The agent's configuration, with the unit, default and limits of each field. The CLI parses the flags; this module
//! validates the values once.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use skiff_client::Server;
use skiff_network::routes::Mode;

use crate::host::devices::Device;
use crate::host::record::AgentRecord;

/// Default interval between heartbeats.
pub const HEARTBEAT: Duration = Duration::from_secs(1);

/// The default wait before a node's pods are replaced after its agent stops: enough for an upgrade.
pub const RESTART_GRACE: Duration = Duration::from_secs(300);

/// The longest restart grace period that the servers accept.
const RESTART_GRACE_MAX: Duration = Duration::from_secs(24 * 3600);

/// Default directory for the links to containers' log files, in `pods/` and `containers/`.
pub const LOG_LINK_DIR: &str = "/var/log";

/// Default time for which the last lines of a removed container are kept.
pub const LOG_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// Default maximum number of pods per node, as in Kubernetes.
pub const PODS_MAX: u32 = 110;

/// Default path of the file that lists the host's name servers.
pub const RESOLV_CONF: &str = "/etc/resolv.conf";

/// Maximum number of processes and threads per container. Keeps a runaway container from exhausting the host's PIDs, of
/// which there may be only 32,768. JVMs and databases need hundreds, at most one per connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PidsLimit(pub Option<u64>);

impl Default for PidsLimit {
    fn default() -> Self {
        Self(Some(4096))
    }
}

/// Same format as the flag: a number, or -1 for no limit.
impl fmt::Display for PidsLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(limit) => write!(f, "{limit}"),
            None => f.write_str("-1"),
        }
    }
}

impl FromStr for PidsLimit {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "-1" {
            return Ok(Self(None));
        }
        let limit = text
            .parse()
            .ok()
            .filter(|limit| *limit > 0)
            .ok_or("must be a positive number, or -1 for no limit")?;
        Ok(Self(Some(limit)))
    }
}

/// The host resources that the node's administrator allows pods to use.
#[derive(Clone, Debug, Default)]
pub struct Grants {
    /// Maximum processes and threads per container. Default: 4,096.
    pub pids_limit: PidsLimit,
    /// Sysctls that pods may set in addition to the safe ones: exact names, or prefixes ending in `*`.
    pub sysctls: Vec<String>,
    /// Devices that can be allocated exclusively to a container.
    pub devices: Vec<Device>,
}

/// The agent's configuration.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// The servers to connect to. At least one is required, and all must use TLS.
    pub servers: Vec<Server>,
    /// The join token, `<id>.<secret>.<sha256 of the CA>`. Needed for the first join, and to rejoin after the
    /// certificate has expired.
    pub token: Option<String>,
    /// A file with the join token, used if `token` is not set. It is read only when needed.
    pub token_file: Option<PathBuf>,
    /// The directory for the agent's key, certificates and pod volumes.
    pub data_dir: PathBuf,
    /// The node's name: a DNS-1123 subdomain.
    pub name: String,
    /// The IP address that the node reports. Default: the local address used to reach a server, updated when it
    /// changes.
    pub node_ip: Option<IpAddr>,
    /// The address at which clients reach the node. Defaults to a public address of the machine.
    pub external_ip: Option<IpAddr>,
    /// The ranges outside the cluster that may reach pod and Service addresses.
    pub allow_pod_access_from: Vec<skiff_network::catalog::Cidr>,
    /// The command that routes a floating address to this machine. Default: none, and the agent uses ARP.
    pub address_hook: Option<PathBuf>,
    /// The TCP port for replicated volumes. It is open only while the node holds a copy.
    pub replication_port: u16,
    /// Node labels, in addition to the standard Kubernetes ones.
    pub labels: BTreeMap<String, String>,
    /// Interval between heartbeats. Default: [`HEARTBEAT`]; at least 100 ms.
    pub heartbeat: Duration,
    /// How long to wait before replacing the node's pods after the agent stops cleanly; zero disables the grace period.
    /// Default: [`RESTART_GRACE`]; at most a day.
    pub restart_grace: Duration,
    /// How traffic is routed to pods on other nodes. Default: [`Mode::Auto`].
    pub network: Mode,
    /// The capacity that the node reports. Default: the machine's actual resources.
    pub capacity: Capacity,
    /// The host resources that pods may use.
    pub grants: Grants,
    /// Disk usage thresholds for image garbage collection and disk pressure.
    pub disk: Thresholds,
    /// The absolute path of the directory in which containers' log files are linked. Default: no links.
    pub log_link_dir: Option<PathBuf>,
    /// How long the log of a removed container is kept; zero keeps none. Default: [`LOG_RETENTION`].
    pub log_retention: Duration,
    /// The file that lists the host's name servers. Default: [`RESOLV_CONF`].
    pub resolv_conf: PathBuf,
    /// The `skiff` binary that runs the DNS server and the fencing watchdog. Default: the current executable.
    pub program: PathBuf,
    /// Maximum number of concurrent container starts. Default: twice Docker's CPU count. Agents that share a Docker
    /// daemon should split that number.
    pub starts_max: Option<usize>,
    /// Whether every pod's sandbox starts before its containers. Default: it is deferred where possible.
    pub eager_sandboxes: bool,
    /// The gateway's configuration; `None` if the node runs no gateway.
    pub gateway: Option<skiff_gateway::Config>,
    /// This agent's record in `/run/skiff`. The agent adds the cluster's address ranges to it.
    pub note: Option<AgentRecord>,
}

/// Overrides of the node's capacity, for tests and for machines that run several agents.
#[derive(Clone, Copy, Debug, Default)]
pub struct Capacity {
    /// CPU in thousandths of a core.
    pub cpu_millicores: Option<i64>,
    /// Memory in bytes.
    pub memory_bytes: Option<i64>,
    /// The memory that pods cannot request, in bytes.
    pub reserved_bytes: Option<i64>,
    /// Number of pods; default [`PODS_MAX`].
    pub pods: Option<u32>,
}

/// Why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// No server is configured.
    #[error("no server given: specify at least one, as https://HOST:PORT")]
    NoServer,
    /// A server URL without TLS, which would leave both sides unauthenticated.
    #[error("invalid server address {server}: expected https://HOST:PORT")]
    Plain {
        /// The rejected URL.
        server: String,
    },
    /// The node's name is not a valid object name.
    #[error(
        "node name {name:?}: must consist of lower case letters, digits, '-' or '.', and must \
         start and end with a letter or digit"
    )]
    Name {
        /// The rejected name.
        name: String,
    },
    /// No memory would be left for pods.
    #[error("--reserved-memory must be less than the machine's {total_mib} MiB")]
    ReservedMemory {
        /// The machine's memory.
        total_mib: u64,
    },
    /// The restart grace period is too long.
    #[error("the restart grace period is {seconds} s, but must be at most 24 h")]
    RestartGrace {
        /// The rejected value, in seconds.
        seconds: u64,
    },
    /// The low image GC threshold is not below the high one.
    #[error("image GC: the low threshold, {low} %, must be below the high one, {high} %")]
    Thresholds {
        /// The disk usage at which collection stops, in percent.
        low: u64,
        /// The disk usage at which collection starts, in percent.
        high: u64,
    },
    /// The heartbeat interval is so short that it would overload the servers.
    #[error("the heartbeat interval is {millis} ms, but must be at least 100 ms")]
    Heartbeat {
        /// The rejected value, in milliseconds.
        millis: u128,
    },
}

impl AgentConfig {
    /// Creates a configuration with default values for all optional fields.
    #[must_use]
    pub fn new(servers: Vec<Server>, data_dir: PathBuf, name: String) -> Self {
        Self {
            servers,
            token: None,
            token_file: None,
            data_dir,
            name,
            node_ip: None,
            external_ip: None,
            allow_pod_access_from: Vec::new(),
            address_hook: None,
            replication_port: skiff_api::volume::replication::PORT,
            labels: BTreeMap::new(),
            heartbeat: HEARTBEAT,
            restart_grace: RESTART_GRACE,
            network: Mode::default(),
            capacity: Capacity::default(),
            grants: Grants::default(),
            disk: Thresholds::default(),
            log_link_dir: None,
            log_retention: LOG_RETENTION,
            resolv_conf: RESOLV_CONF.into(),
            program: "/proc/self/exe".into(),
            starts_max: None,
            eager_sandboxes: false,
            gateway: None,
            note: None,
        }
    }

    /// The default node name: the lowercased host name, or `node` if that is not a valid DNS name.
    #[must_use]
    pub fn default_name() -> String {
        let uname = rustix::system::uname();
        Self::name_of_host(&uname.nodename().to_string_lossy())
    }

    /// The default name of a node on a machine with this host name.
    #[must_use]
    pub fn name_of_host(host: &str) -> String {
        let host = host.to_lowercase();
        if is_dns_name(&host) { host } else { "node".to_owned() }
    }

    /// Validates the configuration.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        if self.servers.is_empty() {
            return Err(ConfigError::NoServer);
        }
        if let Some(plain) = self.servers.iter().find(|server| !server.tls()) {
            return Err(ConfigError::Plain { server: plain.to_string() });
        }
        if !is_dns_name(&self.name) {
            return Err(ConfigError::Name { name: self.name.clone() });
        }
        if self.heartbeat < Duration::from_millis(100) {
            return Err(ConfigError::Heartbeat { millis: self.heartbeat.as_millis() });
        }
        let Thresholds { low, high, .. } = self.disk;
        if low >= high && high < 100 {
            return Err(ConfigError::Thresholds { low, high });
        }
        if let Some(reserved) = self.capacity.reserved_bytes
            && let Some((total, _)) = crate::host::counters::memory()
            && reserved.unsigned_abs() >= total
        {
            return Err(ConfigError::ReservedMemory { total_mib: total >> 20 });
        }
        if self.restart_grace > RESTART_GRACE_MAX {
            return Err(ConfigError::RestartGrace { seconds: self.restart_grace.as_secs() });
        }
        Ok(())
    }
}

fn is_dns_name(name: &str) -> bool {
    let is_edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let label = |part: &str| {
        let is_valid = part.chars().all(|c| is_edge(c) || c == '-');
        is_valid && part.starts_with(is_edge) && part.ends_with(is_edge)
    };
    name.len() <= 253 && name.split('.').all(label)
}

/// Disk usage thresholds, in percent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// Usage at which removal of unused images starts; 100 disables it.
    pub high: u64,
    /// Usage at which removal stops.
    pub low: u64,
    /// Free space below which the node reports disk pressure and gets no new pods; 0 disables it.
    pub free_min: u64,
}

/// `high` and `low` match Kubernetes. `free_min` is below Kubernetes' 15%, because many machines with large disks run
/// with less free space for years.
impl Default for Thresholds {
    fn default() -> Self {
        Self { high: 85, low: 80, free_min: 5 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configurations_are_checked() {
        let cases = [
            ("a usual one", "https://10.0.0.1:6443", "node-1", true),
            ("IPv6", "https://[::1]:6443", "a.b", true),
            ("plain HTTP", "http://10.0.0.1:6443", "node-1", false),
            ("capital letters", "https://h:1", "Node", false),
            ("an empty name", "https://h:1", "", false),
            ("a dash at the end", "https://h:1", "n-", false),
        ];
        for (case, server, name, ok) in cases {
            let server = server.parse().expect("an address");
            let config = AgentConfig::new(vec![server], "/x".into(), name.into());
            assert_eq!(config.check().is_ok(), ok, "{case}");
        }
        assert!(AgentConfig::new(vec![], "/x".into(), "n".into()).check().is_err());
    }

    #[test]
    fn limits_of_processes_are_numbers_or_none() {
        let cases = [
            ("100", Ok(PidsLimit(Some(100)))),
            ("-1", Ok(PidsLimit(None))),
            ("0", Err("must be a positive number, or -1 for no limit")),
            ("-2", Err("must be a positive number, or -1 for no limit")),
        ];
        for (text, expected) in cases {
            assert_eq!(text.parse(), expected, "{text}");
            if let Ok(limit) = expected {
                assert_eq!(limit.to_string(), text);
            }
        }
    }

    #[test]
    fn the_default_name_can_be_used() {
        assert!(is_dns_name(&AgentConfig::default_name()));
    }
}
