//! Metric types: the resource usage that agents measure, and the Service traffic that gateways measure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The API group that serves resource usage metrics.
pub const GROUP: &str = "metrics.k8s.io";
/// The served version of [`GROUP`].
pub const VERSION: &str = "v1beta1";

/// The autoscaler metric for a Service's request rate at the gateways.
pub const REQUESTS: &str = "requests-per-second";
/// The autoscaler metric for a Service's mean time to the start of a response.
pub const LATENCY: &str = "latency-seconds";
/// The HorizontalPodAutoscaler annotation that sets how long the scaled workload may be idle before it is scaled to
/// zero.
pub const ZERO_AFTER: &str = "skiff.io/scale-to-zero-after";
/// The key in [`Traffics`] of all responses since the gateway started.
pub const ALL_TRAFFIC: &str = "*";

/// The resource usage of a node or a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// Mean CPU usage over the sampling window, in billionths of a core.
    pub cpu_nanocores: u64,
    /// Cumulative CPU time since the start, in nanoseconds.
    pub cpu_total_nanos: u64,
    /// The working set: memory in use, excluding the inactive file cache.
    pub memory_bytes: u64,
}

/// An agent's response to `GET /usage`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeUsage {
    /// The length of the sampling window, in milliseconds.
    pub window_millis: u32,
    /// The usage of the whole machine.
    pub node: Option<Usage>,
    /// The usage of running containers, by pod uid and container name.
    pub pods: BTreeMap<String, BTreeMap<String, Usage>>,
}

/// A task that gateways perform for an autoscaled Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Duty {
    /// Count the Service's requests.
    Count,
    /// Count the Service's requests, and also make them wait while none of its pods is ready.
    Hold,
}

/// The tasks of gateways, keyed by Service as `NAMESPACE/NAME`.
pub type Duties = BTreeMap<String, Duty>;

/// Recent traffic to a Service. Rates are per thousand seconds, so that they can be integers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Traffic {
    /// The request rate.
    pub requests: u64,
    /// The response rate.
    pub answers: u64,
    /// The summed latency of the responses counted in `answers`, in microseconds.
    pub latency_micros: u64,
    /// The time since a request was last in flight. Zero unless the gateway's task is [`Duty::Hold`].
    pub idle_millis: u64,
    /// Whether a request is being held until a pod is ready.
    pub is_held: bool,
}

/// Traffic, keyed by Service as `NAMESPACE/NAME`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffics(pub BTreeMap<String, Traffic>);

impl Traffics {
    /// Merges in the traffic of another port or gateway.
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
