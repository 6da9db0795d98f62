//! What agents measure of nodes and containers, and what gateways measure of Services.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The API group that serves the agents' figures.
pub const GROUP: &str = "metrics.k8s.io";
/// The version of that group.
pub const VERSION: &str = "v1beta1";

/// The autoscaler's metric for the requests that gateways get for a Service.
pub const REQUESTS: &str = "requests-per-second";
/// The autoscaler's metric for the mean time until a Service begins to answer.
pub const LATENCY: &str = "latency-seconds";
/// The annotation of an autoscaler with the time without requests after which its target has no pods.
pub const ZERO_AFTER: &str = "skiff.io/scale-to-zero-after";

/// What a node or a container uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// The mean over the window, in billionths of a core.
    pub cpu_nanocores: u64,
    /// All processor time since the start.
    pub cpu_total_nanos: u64,
    /// The working set: memory without the file cache that the kernel drops first.
    pub memory_bytes: u64,
}

/// An agent's answer to `GET /usage`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeUsage {
    /// The time that the rates cover.
    pub window_millis: u32,
    /// The whole machine.
    pub node: Option<Usage>,
    /// The running containers, by their pod's uid and their name.
    pub pods: BTreeMap<String, BTreeMap<String, Usage>>,
}

/// What gateways do for the Service of an autoscaler.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Duty {
    /// They count its requests.
    Count,
    /// They also hold its requests while no pod is ready.
    Hold,
}

/// The duties of gateways, by Service as `NAMESPACE/NAME`.
pub type Duties = BTreeMap<String, Duty>;

/// The recent requests for a Service. Rates are per thousand seconds, so that they are whole numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Traffic {
    /// The rate of requests.
    pub requests: u64,
    /// The rate of answers.
    pub answers: u64,
    /// The sum of the latencies of those answers.
    pub latency_micros: u64,
    /// The time since a request was open. It is zero until the gateway has the duty to hold.
    pub idle_millis: u64,
    /// Whether a request waits for a pod.
    pub is_held: bool,
}

/// Traffic by Service as `NAMESPACE/NAME`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffics(pub BTreeMap<String, Traffic>);

impl Traffics {
    /// Adds the traffic of one more port or gateway.
    pub fn add(&mut self, service: String, more: Traffic) {
        let add = |sum: &mut Traffic| {
            sum.requests = sum.requests.saturating_add(more.requests);
            sum.answers = sum.answers.saturating_add(more.answers);
            sum.latency_micros = sum.latency_micros.saturating_add(more.latency_micros);
            sum.idle_millis = sum.idle_millis.min(more.idle_millis);
            sum.is_held |= more.is_held;
        };
        self.0.entry(service).and_modify(add).or_insert(more);
    }
}
