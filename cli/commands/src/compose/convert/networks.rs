//! Converts Compose networks to the NetworkPolicies that isolate them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::Context;
use super::item::Fields;
use super::ports::{self, Port};
use super::text;

/// Prefix of the pod labels that record network membership.
const LABEL: &str = "network/";

/// The network of services that do not list any.
const DEFAULT: &str = "default";

/// The networks of a project.
#[derive(Debug, Default)]
pub(super) struct Networks {
    /// The name that each network has in Docker.
    docker_names: BTreeMap<String, String>,
    /// The networks of each service. Those with the `network_mode` host or none are missing.
    members: BTreeMap<String, BTreeSet<String>>,
}

impl Networks {
    /// Consumes the top-level `networks`.
    pub(super) fn take(definitions: Fields<'_>, context: &Context<'_>) -> Self {
        let prefixed = |key: &str| format!("{}_{key}", context.project.name);
        let mut networks = Self::default();
        networks.docker_names.insert(DEFAULT.to_owned(), prefixed(DEFAULT));
        for (key, item) in definitions.into_items() {
            let mut fields = item.fields();
            let (name, is_external) = super::content::own_name(&mut fields);
            if is_external {
                fields.warn("an external network connects only to projects in the same namespace");
            }
            if fields.take_switch("internal") {
                fields.warn("internal is not supported; the services can connect to the outside");
            }
            if let Some(driver) =
                fields.take_text("driver").filter(|name| name != "bridge" && name != "overlay")
            {
                fields
                    .warn(format!("the driver {driver} is not supported; the pod network is used"));
            }
            fields.ignore(&["attachable", "labels"]);
            fields.finish();
            let name =
                name.unwrap_or_else(|| if is_external { key.clone() } else { prefixed(&key) });
            networks.docker_names.insert(key, name);
        }
        networks
    }

    /// Consumes a service's `networks`, and returns its aliases on them.
    pub(super) fn join(&mut self, name: &str, service: &mut Fields<'_>) -> Vec<String> {
        let (mut networks, mut aliases) = (BTreeSet::new(), Vec::new());
        for (network, item) in service.take_fields("networks").into_items() {
            if !self.docker_names.contains_key(&network) {
                item.warn("the network is not defined, which Docker Compose refuses");
            }
            let mut settings = item.fields();
            aliases.extend(settings.take_texts("aliases"));
            settings.ignore(&["priority", "gw_priority"]);
            settings.finish();
            networks.insert(network);
        }
        let mode = service.peek("network_mode").and_then(Value::as_str);
        if networks.is_empty() {
            networks.insert(DEFAULT.to_owned());
        }
        if !matches!(mode, Some("host" | "none")) {
            self.members.insert(name.to_owned(), networks);
        }
        aliases
    }

    /// The names that a service's networks have in Docker.
    pub(super) fn of(&self, name: &str) -> BTreeSet<&String> {
        let keys = self.members.get(name).into_iter().flatten();
        keys.map(|key| self.docker_names.get(key).unwrap_or(key)).collect()
    }

    /// Whether any two services have no network in common. Only then are NetworkPolicies needed.
    fn needs_isolation(&self) -> bool {
        self.members.values().any(|set| self.members.values().any(|other| set.is_disjoint(other)))
    }

    /// The network membership labels of a service's pods; none if no isolation is needed.
    pub(super) fn labels(&self, name: &str) -> Map<String, Value> {
        let networks = self.members.get(name).filter(|_| self.needs_isolation());
        let label = |network: &String| (label(network), "member".into());
        networks.into_iter().flatten().map(label).collect()
    }

    /// One NetworkPolicy per network that allows traffic from its members; none if no isolation is needed.
    pub(super) fn policies(&self) -> Vec<Value> {
        if !self.needs_isolation() {
            return Vec::new();
        }
        let networks: BTreeSet<&String> = self.members.values().flatten().collect();
        let policy = |network: &String| {
            let members = json!({"matchLabels": {label(network): "member"}});
            let name = text::distinct_name(&format!("network-{network}"));
            let from = json!([{"from": [{"podSelector": members.clone()}]}]);
            named_policy(&name, &members, &from)
        };
        networks.into_iter().map(policy).collect()
    }

    /// The NetworkPolicy that allows any source to reach the published ports of an isolated service.
    pub(super) fn published_ports_policy(
        &self,
        name: &str,
        ports: &[Port],
        routed: Option<u16>,
    ) -> Option<Value> {
        let mut published = ports::published(ports);
        published.extend(
            routed.map(|_| json!({"port": skiff_node_contract::answer::PORT, "protocol": "TCP"})),
        );
        if published.is_empty() || !self.needs_isolation() {
            return None;
        }
        let pods = json!({"matchLabels": {"app": name}});
        let rules = json!([{"ports": published}]);
        Some(named_policy(&format!("{name}-published"), &pods, &rules))
    }
}

fn named_policy(name: &str, pods: &Value, ingress: &Value) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name},
        "spec": {"podSelector": pods, "ingress": ingress}})
}

fn label(network: &str) -> String {
    format!("{LABEL}{}", text::label(network))
}

/// The NetworkPolicy of a service with `network_mode: none`, which denies all traffic.
pub(super) fn disconnect(name: &str) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": format!("{name}-no-network")},
        "spec": {"podSelector": {"matchLabels": {"app": name}}, "policyTypes": ["Ingress", "Egress"]}})
}
