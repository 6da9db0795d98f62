//! Types shared by gateways and servers: a gateway's periodic report, the leader's list of gateways, and the rules for
//! which Ingresses Skiff serves.

mod class;
pub mod host_names;
mod login;

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::canary::Observed;
use crate::usage::{Duties, Traffics};

pub use class::{
    CLASS, CONTROLLER, Class, DEFAULT_CLASS, Elsewhere, OLD_CLASS, class_of, default_class,
    elsewhere, named_class,
};
pub use login::{LOGIN_SECRET, PASSWORDS, login_secret, password_map};

/// The API path to which gateways send their [`Report`], and from which clients read the list of gateways ([`Heard`]).
pub const PATH: &str = crate::protocol::NETWORK_GATEWAYS;

/// The label that an administrator sets to `true` to let a node run a gateway. A node cannot set it on itself.
pub const APPROVED: &str = "node-restriction.kubernetes.io/gateway";

/// The Ingress annotation that, when set to `true`, requests certificates from an ACME server.
pub const ACME: &str = "gateway.skiff.io/acme";

/// The annotation with the request that a new pod must answer before it gets those of the gateways. A release sets it
/// on a Deployment, whose newest pods then inherit it. It is also the type of the pod condition with the result.
pub const FIRST_ANSWER: &str = "skiff.io/first-answer";

/// The status that a gateway reports about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Gateway {
    /// The name of the node or server that runs the gateway.
    pub name: String,
    /// The HTTP listen address.
    pub http: SocketAddr,
    /// The HTTPS listen address, if any.
    pub https: Option<SocketAddr>,
    /// The number of open client connections.
    pub connections: u64,
    /// The number of requests served since the gateway started.
    pub requests: u64,
    /// The number of 5xx responses since the gateway started.
    pub errors: u64,
}

/// A gateway's periodic report to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// A random id chosen at startup. A new id means that the counters have restarted from zero.
    pub instance: String,
    /// The gateway's own status.
    pub gateway: Gateway,
    /// Statistics for the canaries under analysis.
    pub canaries: Vec<Observed>,
    /// Traffic counts for the Services that autoscalers watch.
    #[serde(default)]
    pub traffic: Traffics,
}

impl Report {
    /// An initial report, with all counters at zero.
    #[must_use]
    pub fn new(name: &str, http: SocketAddr, https: Option<SocketAddr>) -> Self {
        Self {
            instance: String::new(),
            gateway: Gateway {
                name: name.to_owned(),
                http,
                https,
                connections: 0,
                requests: 0,
                errors: 0,
            },
            canaries: Vec::new(),
            traffic: Traffics::default(),
        }
    }
}

/// The leader's response to a [`Report`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Told {
    /// How many of the canaries in the gateway's report the leader is analyzing.
    pub judged: usize,
    /// The pending ACME challenges that the gateway must serve.
    #[serde(default)]
    pub challenges: Vec<Challenge>,
    /// The tasks that the gateway must perform for autoscalers. With `None`, the gateway keeps its current tasks. A
    /// newly elected leader sends `None` at first.
    pub duties: Option<Duties>,
}

/// An ACME challenge, which proves control of a host name (RFC 8555, section 8).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Challenge {
    /// The host name being validated.
    pub host: String,
    /// The token that the ACME server requests.
    pub token: String,
    /// The response for that token: the key authorization.
    pub answer: String,
}

/// A gateway that has recently reported to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Known {
    /// The status from its last report.
    #[serde(flatten)]
    pub gateway: Gateway,
    /// Whether the gateway runs on a node or on a server.
    pub host: Host,
    /// Where clients reach the gateway: an IP address, or the host name of its server.
    pub address: Option<String>,
    /// The age of its last report, in milliseconds.
    pub heard_millis_ago: u64,
}

/// The kind of machine that runs a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Host {
    /// A node: the gateway is part of the agent.
    Node,
    /// A server.
    Server,
}

/// The list of gateways that have recently reported to the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Heard {
    /// The gateways, sorted by host and name.
    pub gateways: Vec<Known>,
}
