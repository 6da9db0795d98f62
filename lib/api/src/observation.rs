//! What agents and gateways observe for the diagnosis. This is internal to Skiff, and not a stable interface. Each
//! record also reads the answer of an older agent, which has fewer fields.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::finding::{DiskSpace, Disks};
use crate::gateway::Report;
use crate::stats::FileSystemStats;
use crate::volume::inventory::Role;

/// An agent's or a server's response to `GET /disks`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHealth {
    /// Its file systems.
    #[serde(flatten)]
    pub disks: Disks,
    /// The running containers that have reached a limit recently; at most [`LIMITED_MAX`].
    #[serde(default)]
    pub limited: Vec<Limited>,
    /// Its wall clock when it answered, since the Unix epoch.
    #[serde(default, rename = "clockMillis")]
    pub clock_millis: Option<i64>,
    /// How far that is ahead of the leader's. The leader sets this.
    #[serde(default, rename = "skewMillis")]
    pub skew_millis: Option<i64>,
    /// Whether its package manager has asked for a reboot.
    #[serde(default, rename = "rebootRequired")]
    pub is_reboot_required: bool,
    /// Whether it has a newly installed package of Skiff, whose binary the service does not run.
    #[serde(default, rename = "packageUnused")]
    pub is_package_unused: bool,
    /// Whether a restart of its Docker is known to stop all containers.
    #[serde(default, rename = "noLiveRestore")]
    pub lacks_live_restore: bool,
}

/// What fills one file system. An agent's response to `GET /consumers` lists these, or is `null` while it measures.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DiskContents {
    /// A directory on it.
    pub path: String,
    /// Its size.
    pub space: DiskSpace,
    /// When it was measured, in RFC 3339.
    pub measured: String,
    /// The largest consumers with their bytes, largest first.
    pub consumers: Vec<(DiskConsumer, u64)>,
}

/// Something that takes space on a node. Objects are named `NAMESPACE/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DiskConsumer {
    /// A pod's writable layers, logs and `emptyDir`s.
    Pod(String),
    /// The data of a claim, or a copy of it.
    Data(Role, String),
    /// The backup repositories on the node.
    Repositories,
    /// The node's copies of loaded images.
    LoadedImages,
    /// Docker's images. A layer that several share counts for each.
    Images,
    /// Everything else.
    Other,
}

impl fmt::Display for DiskConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pod(name) => write!(f, "pod {name}"),
            Self::Data(Role::Live, claim) => write!(f, "claim {claim}"),
            Self::Data(Role::Unknown, _) => f.write_str("unknown volume data"),
            Self::Data(role, claim) if role.is_trash() => write!(f, "the trash of claim {claim}"),
            Self::Data(_, claim) => write!(f, "copies of claim {claim}"),
            Self::Repositories => f.write_str("backup repositories"),
            Self::LoadedImages => f.write_str("copies of loaded images"),
            Self::Images => f.write_str("Docker's images"),
            Self::Other => f.write_str("the host's other files"),
        }
    }
}

/// The most containers in [`NodeHealth::limited`].
pub const LIMITED_MAX: usize = 128;

/// A running container that has reached its CPU or memory limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Limited {
    /// The pod's UID.
    pub pod: String,
    /// The container's name.
    pub container: String,
    /// In what share of the scheduler's periods it was throttled, over a recent time of at least 20 seconds. Idle
    /// periods count as not throttled.
    pub throttled_percent: u8,
    /// How many of its processes were killed for lack of memory in the last five minutes of its current run.
    pub oom_kills: u64,
    /// When that last happened, also if it was earlier, since the Unix epoch.
    pub oom_killed_millis: Option<i64>,
}

/// An agent's response to `GET /pods/UID/ports/PORT`. With `?passive=true`, it makes no connection if a socket listens
/// on the pod's address and no connection waits to be accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PortTest {
    /// Why the TCP connection has failed, for people.
    pub error: Option<String>,
    /// The pod's listening TCP sockets. On the host's network, only those of the tested port.
    pub listening: Vec<SocketAddr>,
    /// The pod's unconnected UDP sockets, likewise. `None` if they are unknown.
    pub listening_udp: Option<Vec<SocketAddr>>,
}

/// An agent's response to `GET /pods/UID/containers/NAME`: what the container's newest instance was started with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ContainerFacts {
    /// Its variables, including those of the image. They may hold secrets, and are never shown.
    pub env: BTreeMap<String, String>,
    /// Its program and arguments, including those of the image.
    pub command: Vec<String>,
    /// Its user as Docker has it, such as `1000:1000` or `nginx`; empty for root.
    pub user: String,
    /// Its working directory; empty for `/`.
    pub working_dir: String,
    /// The CRC-32 of each file that it mounts with `subPath` from a ConfigMap or Secret, by mount path. Only while it
    /// runs.
    pub sub_paths: BTreeMap<String, u32>,
    /// The file systems of the pod's claims and `emptyDir`s, by the volume's name.
    pub volumes: BTreeMap<String, FileSystemStats>,
    /// What its last failed probe or hook has printed. It is only for those who may read its log.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub failed_command: String,
    /// When its last two probes or hooks with a command ran, the older one first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<Span>,
}

/// A time span, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// Its start.
    pub from: i64,
    /// Its end.
    pub until: i64,
}

/// How long an agent watches a pod for an [`Activity`].
pub const ACTIVITY_PERIOD: Duration = Duration::from_secs(8);

/// An agent's response to `GET /pods/UID/activity`: how a pod has spent the [`ACTIVITY_PERIOD`] after the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Activity {
    /// The processor time of its containers.
    pub cpu_millis: u64,
    /// How long a CPU limit has held back a container, by its name.
    pub throttled_millis: BTreeMap<String, u64>,
    /// How long connections have waited to be accepted.
    pub queued_millis: u64,
    /// The servers that it has used.
    pub calls: Vec<Calls>,
}

/// A pod's exchanges with one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Calls {
    /// The address to which it has connected.
    pub server: SocketAddr,
    /// For how long it was sending requests or waiting for answers.
    pub busy_millis: u64,
    /// Its longest wait for an answer.
    pub waited_millis: u64,
    /// Whether that was a wait for the connection itself.
    pub is_unconnected: bool,
}

/// A gateway's periodic report. Read its two parts separately: through `flatten`, serde cannot read the numeric keys in
/// a [`Report`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GatewayReport {
    /// The part that servers of all versions read.
    #[serde(flatten)]
    pub report: Report,
    /// At most [`ROUTE_FAILURES_MAX`] records, those with the most failures first.
    pub failures: Vec<RouteFailures>,
    /// The latest requests of as many routes, those with troubles first.
    pub requests: Vec<RouteRequests>,
    /// The responses of the current routes to the busiest [`SERVICES_COUNTED_MAX`] Services, by `NAMESPACE/NAME`.
    pub services: BTreeMap<String, Responses>,
}

/// The most entries in [`GatewayReport::services`].
pub const SERVICES_COUNTED_MAX: usize = 1024;

/// Counters of a gateway's responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Responses {
    /// All of them.
    pub requests: u64,
    /// Those with a status of 500 or more.
    pub errors: u64,
    /// The sum of their latencies.
    pub latency_micros: u64,
}

impl Responses {
    /// Adds further responses.
    pub const fn add(&mut self, more: Self) {
        self.requests = self.requests.saturating_add(more.requests);
        self.errors = self.errors.saturating_add(more.errors);
        self.latency_micros = self.latency_micros.saturating_add(more.latency_micros);
    }

    /// The increase since an earlier reading; none if the counters have started again.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Self {
        Self {
            requests: self.requests.saturating_sub(earlier.requests),
            errors: self.errors.saturating_sub(earlier.errors),
            latency_micros: self.latency_micros.saturating_sub(earlier.latency_micros),
        }
    }
}

/// The most records in [`GatewayReport::failures`], and in [`GatewayReport::requests`].
pub const ROUTE_FAILURES_MAX: usize = 256;

/// From this time until its response begins, a request is slow.
pub const SLOW: Duration = Duration::from_secs(1);

/// The latest requests of one Ingress to one Service at one gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RouteRequests {
    /// The namespace.
    pub namespace: String,
    /// The Ingress's name.
    pub ingress: String,
    /// The Service's name.
    pub service: String,
    /// How many have got each status.
    pub statuses: Vec<(u16, u32)>,
    /// The median time until the response began.
    pub median_millis: u64,
    /// The longest one.
    pub slowest_millis: u64,
    /// The age of the last request.
    pub last_millis_ago: u64,
    /// The pages whose requests are slow or fail.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub troubles: Vec<RouteFailures>,
}

impl RouteRequests {
    /// Adds those of another gateway. The median is that of the gateway which was used last.
    pub fn merge(&mut self, other: Self) {
        let mut statuses = BTreeMap::<u16, u32>::new();
        for (status, count) in self.statuses.iter().chain(&other.statuses) {
            let sum = statuses.entry(*status).or_default();
            *sum = sum.saturating_add(*count);
        }
        self.statuses = statuses.into_iter().collect();
        if other.last_millis_ago < self.last_millis_ago {
            self.median_millis = other.median_millis;
            self.last_millis_ago = other.last_millis_ago;
        }
        self.slowest_millis = self.slowest_millis.max(other.slowest_millis);
        self.troubles.extend(other.troubles);
    }
}

/// The latest requests of one Ingress to one Service at one gateway, of which some have failed or were slow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RouteFailures {
    /// The namespace.
    pub namespace: String,
    /// The Ingress's name.
    pub ingress: String,
    /// The Service's name.
    pub service: String,
    /// How many of the latest requests are counted: at most 32. A record without a `path` has none from before the
    /// route's endpoints last changed.
    pub requests: u32,
    /// How many of those have failed.
    pub failures: u32,
    /// How many requests have succeeded since the last failure.
    pub successes_since: u32,
    /// How the last one failed.
    pub last: RouteFault,
    /// The age of the last failure.
    pub last_millis_ago: u64,
    /// The endpoint that all failed requests went to, if it was the same one.
    pub endpoint: Option<IpAddr>,
    /// Whether another endpoint has served requests meanwhile.
    #[serde(default)]
    pub others_work: bool,
    /// The endpoint of the last failed request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_endpoint: Option<IpAddr>,
    /// When that request ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_span: Option<Span>,
    /// If only the requests for one path are counted, its method and pattern, such as `GET /orders/*`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// Why a request to a route has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RouteFault {
    /// The Service had no endpoint, or its external name did not resolve.
    NoEndpoint,
    /// No connection could be made.
    Connect,
    /// The response did not begin in time.
    Timeout,
    /// The endpoint closed the connection, or does not speak the route's protocol.
    Protocol,
    /// The gateway cannot use the route's configuration, such as its password file or authentication service.
    Configuration,
    /// The application answered with this status: 500 or more, or for nearly all requests 400 or a redirect to the
    /// request's own address.
    Status(u16),
    /// The gateway has refused the request for one of the route's limits. The route works.
    Refused(Limit),
    /// The response was good, but [`SLOW`].
    Slow,
}

/// A limit of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Limit {
    /// The size of a request's body.
    Body,
    /// The time until the response begins.
    ResponseTime,
    /// The time for which a request's body may stall.
    IdleTime,
    /// The number of a client's requests.
    Rate,
    /// The clients' addresses.
    Address,
}

impl Limit {
    /// A sentence that says where to change it.
    #[must_use]
    pub fn advice(self) -> String {
        let (annotation, key) = match self {
            Self::Body => ("body-limit", Some("max-body")),
            Self::ResponseTime => ("response-timeout", Some("response-timeout")),
            Self::IdleTime => ("idle-timeout", None),
            Self::Rate => ("rate-limit", None),
            Self::Address => ("allowlist-source-range", Some("allow")),
        };
        let in_file = key.map(|key| format!("`{key}` in x-skiff, or ")).unwrap_or_default();
        format!(
            "The site's owner sets this with {in_file}the annotation gateway.skiff.io/{annotation}."
        )
    }
}

/// What the gateway would not honour in an Ingress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct IngressReview {
    /// One message for each such setting.
    pub warnings: Vec<String>,
    /// Whether the gateway therefore does not serve the Ingress.
    pub is_refused: bool,
}
