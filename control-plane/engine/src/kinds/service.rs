//! Services: defaults and table columns. Submodules hold the validation and update rules.

mod cells;
mod rules;
mod update;

use serde_json::{Map, Value, json};
use skiff_objects::Service;

use super::column::{AGE, Column, NAME};
use super::port::each;
use super::{PLAIN, Rules};
use crate::object::edit::{child, entry, fill};
use crate::object::names;

pub(super) static RULES: Rules = Rules {
    name: names::dns_label,
    default,
    first_status: |_| Some(json!({"loadBalancer": {}})),
    keep: update::keep,
    validate: rules::validate,
    validate_update: update::validate_update,
    validate_status: rules::validate_status,
    warn: rules::warn,
    columns: &[
        NAME,
        Column::text_at("Type", "/spec/type"),
        Column::text("Cluster-IP", |service, _| cells::address(Service::of(service)).into()),
        Column::text("External-IP", |service, _| cells::external(Service::of(service)).into()),
        Column::text("Port(s)", |service, _| cells::ports(Service::of(service)).into()),
        AGE,
        Column::text("Selector", |service, _| cells::selector(Service::of(service)).into()).wide(),
    ],
    selectable: &["spec.clusterIP", "spec.type"],
    ..PLAIN
};

/// Default session affinity timeout: three hours, as in Kubernetes.
const AFFINITY_DEFAULT_SECONDS: i64 = 10_800;

/// The `spec.type` of a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    /// Reachable at a cluster IP, or headless.
    ClusterIp,
    /// Also reachable at a port on every node.
    NodePort,
    /// Also reachable through a load balancer.
    LoadBalancer,
    /// A DNS alias for another name.
    ExternalName,
}

impl Type {
    /// The type of a Service; `None` if it is invalid.
    pub(super) fn of(object: &Service) -> Option<Self> {
        match object.spec().type_() {
            "" | "ClusterIP" => Some(Self::ClusterIp),
            "NodePort" => Some(Self::NodePort),
            "LoadBalancer" => Some(Self::LoadBalancer),
            "ExternalName" => Some(Self::ExternalName),
            _ => None,
        }
    }

    /// Whether Services of this type have node ports.
    pub(super) const fn has_node_ports(self) -> bool {
        matches!(self, Self::NodePort | Self::LoadBalancer)
    }
}

/// Applies defaults. Idempotent.
fn default(value: &mut Value) {
    let of = Type::of(Service::of(value));
    let spec = entry(value, "spec");
    blank(spec, "type", "ClusterIP");
    blank(spec, "sessionAffinity", "None");
    affinity(spec);
    for port in each(spec, "ports") {
        blank(port, "protocol", "TCP");
        let given = port.get("targetPort");
        let given = given.is_some_and(|target| *target != json!(0) && *target != json!(""));
        if let (false, Some(number)) = (given, port.get("port").cloned()) {
            port.insert("targetPort".into(), number);
        }
    }
    let Some(of) = of.filter(|of| *of != Type::ExternalName) else {
        spec.remove("internalTrafficPolicy");
        return;
    };
    fill(spec, "internalTrafficPolicy", "Cluster");
    if of.has_node_ports() || update::has_external_ips(spec) {
        blank(spec, "externalTrafficPolicy", "Cluster");
    }
    if of == Type::LoadBalancer {
        fill(spec, "allocateLoadBalancerNodePorts", true);
    }
    let is_manual = is_manual(spec);
    fill(spec, "ipFamilyPolicy", if is_manual { "RequireDualStack" } else { "SingleStack" });
    if is_manual && spec.get("ipFamilyPolicy").is_some_and(|policy| policy != "SingleStack") {
        fill(spec, "ipFamilies", json!(["IPv4", "IPv6"]));
    }
    fill(spec, "ipFamilies", json!(["IPv4"]));
    mirror_cluster_ip(spec);
}

/// Whether a Service is headless and has no selector. All its addresses come from the user, so they may be of any family.
fn is_manual(spec: &Map<String, Value>) -> bool {
    spec.get("clusterIP").is_some_and(|ip| ip == "None") && !spec.contains_key("selector")
}

/// Fills `clusterIPs` from `clusterIP`, because older clients set only `clusterIP`.
fn mirror_cluster_ip(spec: &mut Map<String, Value>) {
    let single = spec.get("clusterIP").and_then(Value::as_str).unwrap_or("");
    let single = single.to_owned();
    let list = spec.get("clusterIPs").and_then(Value::as_array);
    let empty = list.is_none_or(Vec::is_empty);
    if single.is_empty() {
        // Remove an empty `clusterIP`: the IP allocator assigns an address only if the field is absent.
        spec.remove("clusterIP");
    }
    match (single.is_empty(), empty) {
        (false, true) => drop(spec.insert("clusterIPs".into(), json!([single]))),
        (true, true) => drop(spec.remove("clusterIPs")),
        (_, false) => {}
    }
}

fn affinity(spec: &mut Map<String, Value>) {
    match spec.get("sessionAffinity").and_then(Value::as_str) {
        Some("None") => drop(spec.remove("sessionAffinityConfig")),
        Some("ClientIP") => {
            let config = child(spec, "sessionAffinityConfig");
            let client = child(config, "clientIP");
            fill(client, "timeoutSeconds", AFFINITY_DEFAULT_SECONDS);
        }
        Some(_) | None => {}
    }
}

/// Sets a string field to a default if it is missing or empty. Go clients do not distinguish these two cases.
fn blank(fields: &mut Map<String, Value>, name: &str, word: &str) {
    if fields.get(name).is_none_or(|value| *value == json!("")) {
        fields.insert(name.into(), word.into());
    }
}
