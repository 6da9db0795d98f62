//! What a pod reserves on its node: resource requests, computed by Kubernetes' rules, and host ports.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::Value;

use super::{amount, field, items, text};
use crate::quantity;

/// A pod's effective resource requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Requests {
    /// CPU in thousandths of a core.
    pub cpu_millicores: i64,
    /// Memory in bytes.
    pub memory_bytes: i64,
    /// Ephemeral storage in bytes.
    pub storage_bytes: i64,
    /// All other resources by name, such as `nvidia.com/gpu`.
    pub others: Vec<(Box<str>, i64)>,
}

impl Requests {
    /// Computes the requests from a pod's spec.
    #[must_use]
    pub fn of_pod(spec: &Value) -> Self {
        let others = other_names(spec).into_iter().map(|name| (name.into(), effective(spec, name)));
        Self {
            cpu_millicores: effective(spec, "cpu"),
            memory_bytes: effective(spec, "memory"),
            storage_bytes: effective(spec, "ephemeral-storage"),
            others: others.filter(|(_, amount)| *amount > 0).collect(),
        }
    }

    /// The largest total that a pod's containers need at any one time. `of` returns the amount for one container.
    pub fn peak(spec: &Value, of: impl Fn(&Value) -> i64) -> i64 {
        let mains = items(&spec["containers"]).map(&of).fold(0, i64::saturating_add);
        let (mut sidecars, mut peak) = (0_i64, 0);
        for init in items(&spec["initContainers"]) {
            // An init container runs alongside the sidecars that are listed before it.
            let with_others = sidecars.saturating_add(of(init));
            if text(&init["restartPolicy"]) == "Always" {
                sidecars = with_others;
            } else {
                peak = peak.max(with_others);
            }
        }
        mains.saturating_add(sidecars).max(peak)
    }
}

/// The names of the requested resources other than CPU, memory and ephemeral storage.
fn other_names(spec: &Value) -> BTreeSet<&str> {
    let lists = items(&spec["containers"]).chain(items(&spec["initContainers"]));
    let requests =
        lists.filter_map(|container| container.get("resources")?.get("requests")?.as_object());
    let names = requests.flat_map(|requests| requests.keys().map(String::as_str));
    names.filter(|name| !matches!(*name, "cpu" | "memory" | "ephemeral-storage")).collect()
}

/// A pod's effective request for one resource, plus `spec.overhead`. This is the pod-level request if there is one, and
/// otherwise the peak of the containers' requests (see [`Requests::peak`]).
fn effective(spec: &Value, name: &str) -> i64 {
    let read = |amounts: &Value| {
        let text = amounts.get(name).map(amount)?;
        let parse = if name == "cpu" { quantity::millicores } else { quantity::units };
        parse(&text).ok()
    };
    let overhead = read(&spec["overhead"]).unwrap_or(0);
    if let Some(whole) = read(field(spec, "resources", "requests")) {
        return whole.saturating_add(overhead);
    }
    let of = |container: &Value| read(field(container, "resources", "requests")).unwrap_or(0);
    let all = Requests::peak(spec, of);
    // If no container has a request, the pod-level limit serves as the request.
    let limit = || read(field(spec, "resources", "limits")).unwrap_or(0);
    let all = if all == 0 { limit() } else { all };
    all.saturating_add(overhead)
}

/// A port that a pod reserves on its node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    /// The port number.
    pub number: u16,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: Box<str>,
    /// The node address to bind; `None` means all addresses.
    pub ip: Option<IpAddr>,
}

impl HostPort {
    /// Whether the two ports conflict when they are on the same node.
    #[must_use]
    pub fn collides_with(&self, other: &Self) -> bool {
        let is_shared = self.ip.is_none() || other.ip.is_none() || self.ip == other.ip;
        self.number == other.number && self.protocol == other.protocol && is_shared
    }

    /// The host ports of one container.
    pub(super) fn of_container(container: &Value) -> impl Iterator<Item = Self> {
        items(&container["ports"]).filter_map(|port| {
            let ip: Option<IpAddr> = text(&port["hostIP"]).parse().ok();
            Some(Self {
                number: u16::try_from(port["hostPort"].as_u64()?)
                    .ok()
                    .filter(|number| *number != 0)?,
                protocol: port["protocol"].as_str().unwrap_or("TCP").into(),
                ip: ip.filter(|ip| !ip.is_unspecified()),
            })
        })
    }
}
