//! What a pod takes of its node: resources by Kubernetes' rules, and ports.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::Value;

use super::{amount, field, items, text};
use crate::quantity;

/// What a pod asks of its node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Requests {
    /// CPU in thousandths of a core.
    pub cpu_millicores: i64,
    /// Memory in bytes.
    pub memory_bytes: i64,
    /// Ephemeral storage in bytes.
    pub storage_bytes: i64,
    /// Everything else by its name, as `nvidia.com/gpu`.
    pub others: Vec<(Box<str>, i64)>,
}

impl Requests {
    /// Reads a pod's spec.
    #[must_use]
    pub fn of_pod(spec: &Value) -> Self {
        let others = other_names(spec).into_iter();
        let others = others.map(|name| (name.into(), effective(spec, name)));
        Self {
            cpu_millicores: effective(spec, "cpu"),
            memory_bytes: effective(spec, "memory"),
            storage_bytes: effective(spec, "ephemeral-storage"),
            others: others.filter(|(_, amount)| *amount > 0).collect(),
        }
    }

    /// The most that the containers of a pod have at one time; `of` gives the amount of one container.
    pub fn peak(spec: &Value, of: impl Fn(&Value) -> i64) -> i64 {
        let mains = items(&spec["containers"])
            .map(&of)
            .fold(0, i64::saturating_add);
        let (mut sidecars, mut peak) = (0_i64, 0);
        for init in items(&spec["initContainers"]) {
            // The sidecars before it run already.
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

/// The resources beside those that every node has.
fn other_names(spec: &Value) -> BTreeSet<&str> {
    let lists = items(&spec["containers"]).chain(items(&spec["initContainers"]));
    let requests =
        lists.filter_map(|container| container.get("resources")?.get("requests")?.as_object());
    let names = requests.flat_map(|requests| requests.keys().map(String::as_str));
    names
        .filter(|name| !matches!(*name, "cpu" | "memory" | "ephemeral-storage"))
        .collect()
}

/// How much of a resource a pod takes: what it says for all of its containers; or the larger of all
/// containers together and any init container alone, where sidecars count with the containers. What
/// running the pod costs comes on top.
fn effective(spec: &Value, name: &str) -> i64 {
    let read = |amounts: &Value| {
        let text = amounts.get(name).map(amount)?;
        let parse = if name == "cpu" {
            quantity::millicores
        } else {
            quantity::units
        };
        parse(&text).ok()
    };
    let overhead = read(&spec["overhead"]).unwrap_or(0);
    if let Some(whole) = read(field(spec, "resources", "requests")) {
        return whole.saturating_add(overhead);
    }
    let of = |container: &Value| read(field(container, "resources", "requests")).unwrap_or(0);
    let all = Requests::peak(spec, of);
    // Where nobody asks for anything, a limit of the whole pod is asked for.
    let limit = || read(field(spec, "resources", "limits")).unwrap_or(0);
    let all = if all == 0 { limit() } else { all };
    all.saturating_add(overhead)
}

/// A port that a pod takes on its node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    /// Its number.
    pub number: u16,
    /// `TCP`, `UDP`, `SCTP`.
    pub protocol: Box<str>,
    /// The address of the node where it is; all if `None`.
    pub ip: Option<IpAddr>,
}

impl HostPort {
    /// Whether two pods of one node cannot have them both.
    #[must_use]
    pub fn collides_with(&self, other: &Self) -> bool {
        let is_shared = self.ip.is_none() || other.ip.is_none() || self.ip == other.ip;
        self.number == other.number && self.protocol == other.protocol && is_shared
    }

    /// Those of a container.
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
