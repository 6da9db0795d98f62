//! Converts Compose networks to the labels and NetworkPolicies that close a project as Docker does.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};
use skiff_api::isolation::{self, FALLBACK, INTERNAL, MEMBER_OF, NETWORK, NODES, SHARED_NETWORK};

use super::Context;
use super::item::Fields;
use super::ports::{self, Port};
use super::text;

/// The network of services that do not list any.
const DEFAULT: &str = "default";
/// The value of a shared network's label, in a project that calls it `external`.
const EXTERNAL: &str = "external";
/// That value in the project that gives it a `name`, and would create it in Docker.
const NAMED: &str = "named";

/// The networks of a project.
#[derive(Debug, Default)]
pub(super) struct Networks {
    /// The value of the project's label.
    project: String,
    namespace: String,
    defined: BTreeMap<String, Network>,
    /// The networks of each service. Those with the `network_mode` host or none are missing.
    members: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Debug, Default)]
struct Network {
    docker_name: String,
    is_internal: bool,
    /// [`EXTERNAL`] or [`NAMED`], if other projects can be on it.
    sharing: Option<&'static str>,
}

impl Network {
    fn shared_label(&self) -> Option<(String, &'static str)> {
        Some((format!("{SHARED_NETWORK}{}", text::label(&self.docker_name)), self.sharing?))
    }

    /// The peer for the services of other projects on it. Two projects that merely give the same `name` stay apart.
    fn shared_peer(&self) -> Option<Value> {
        let (key, sharing) = self.shared_label()?;
        let values = if sharing == EXTERNAL { vec![EXTERNAL, NAMED] } else { vec![EXTERNAL] };
        let requirement = json!({"key": key, "operator": "In", "values": values});
        Some(json!({"namespaceSelector": {}, "podSelector": {"matchExpressions": [requirement]}}))
    }
}

impl Networks {
    /// Consumes the top-level `networks`.
    pub(super) fn take(definitions: Fields<'_>, context: &Context<'_>) -> Self {
        let prefixed = |key: &str| format!("{}_{key}", context.project.name);
        let default = Network { docker_name: prefixed(DEFAULT), ..Network::default() };
        let mut defined = BTreeMap::from([(DEFAULT.to_owned(), default)]);
        for (key, item) in definitions.into_items() {
            let mut fields = item.fields();
            let (name, is_external) = super::content::own_name(&mut fields);
            let is_internal = fields.take_switch("internal");
            if let Some(driver) =
                fields.take_text("driver").filter(|name| name != "bridge" && name != "overlay")
            {
                fields
                    .warn(format!("the driver {driver} is not supported; the pod network is used"));
            }
            fields.ignore(&["attachable", "labels"]);
            fields.finish();
            let sharing = if context.target.clone.is_some() {
                // A clone must neither answer to its original's names, nor find the services that its original uses.
                None
            } else if is_external {
                Some(EXTERNAL)
            } else {
                name.as_ref().map(|_| NAMED)
            };
            let docker_name =
                name.unwrap_or_else(|| if is_external { key.clone() } else { prefixed(&key) });
            defined.insert(key, Network { docker_name, is_internal, sharing });
        }
        Self {
            project: text::label(&context.project.name),
            namespace: context.target.namespace.clone(),
            defined,
            members: BTreeMap::new(),
        }
    }

    /// Consumes a service's `networks`, and returns its aliases on them.
    pub(super) fn join(&mut self, name: &str, service: &mut Fields<'_>) -> Vec<String> {
        let (mut networks, mut aliases) = (BTreeSet::new(), Vec::new());
        for (network, item) in service.take_fields("networks").into_items() {
            if !self.defined.contains_key(&network) {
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
        keys.map(|key| self.defined.get(key).map_or(key, |network| &network.docker_name)).collect()
    }

    fn joined_by(&self, name: &str) -> impl Iterator<Item = Option<&Network>> {
        self.members.get(name).into_iter().flatten().map(|key| self.defined.get(key))
    }

    /// Whether a service has only `internal` networks, and so no way to the outside.
    pub(super) fn is_internal(&self, name: &str) -> bool {
        self.members.contains_key(name)
            && self.joined_by(name).all(|network| network.is_some_and(|own| own.is_internal))
    }

    /// The labels of a service's shared networks. On its Service, they make its names resolve there.
    pub(super) fn shared_labels(&self, name: &str) -> Map<String, Value> {
        let labels = self.joined_by(name).flatten().filter_map(Network::shared_label);
        labels.map(|(key, value)| (key, value.into())).collect()
    }

    /// The labels by which the policies know a service's pods.
    pub(super) fn labels(&self, name: &str) -> Map<String, Value> {
        let mut labels = self.shared_labels(name);
        for network in self.members.get(name).into_iter().flatten() {
            labels.insert(label(network), "member".into());
            labels.insert(MEMBER_OF.to_owned(), self.project.as_str().into());
        }
        if self.is_internal(name) {
            labels.insert(INTERNAL.to_owned(), "true".into());
        }
        labels
    }

    /// The pods of the project that have a label.
    fn selector(&self, key: &str, value: &str) -> Value {
        json!({"matchLabels": {MEMBER_OF: self.project, key: value}})
    }

    /// A NetworkPolicy for each network, and one that keeps the internal services inside.
    pub(super) fn policies(&self) -> Vec<Value> {
        let project = &self.project;
        let keys: BTreeSet<&String> = self.members.values().flatten().collect();
        let mut policies = Vec::new();
        for key in keys {
            let members = self.selector(&label(key), "member");
            let mut peers = vec![
                json!({"podSelector": members}),
                isolation::neighbours(project, &self.namespace),
            ];
            peers.extend(self.defined.get(key).and_then(Network::shared_peer));
            let spec = json!({"podSelector": members, "ingress": [{"from": peers}]});
            policies.push(fallback_policy(&format!("{project}-network-{key}"), &spec));
        }
        if self.members.keys().any(|name| self.is_internal(name)) {
            let internal = self.defined.values().filter(|network| network.is_internal);
            let mut peers = vec![json!({"podSelector": {}})];
            peers.extend(internal.filter_map(Network::shared_peer));
            let spec = json!({"podSelector": self.selector(INTERNAL, "true"), "policyTypes": ["Egress"], "egress": [{"to": peers}]});
            policies.push(fallback_policy(&format!("{project}-internal"), &spec));
        }
        policies
    }

    /// The NetworkPolicy that admits the gateways at a service's port for HTTP, and anyone at those that it publishes.
    pub(super) fn published_ports_policy(
        &self,
        name: &str,
        ports: &[Port],
        routed: Option<Value>,
    ) -> Option<Value> {
        let nodes = json!([{"namespaceSelector": {"matchLabels": {NODES: "true"}}}, {"ipBlock": {"cidr": isolation::INSTEAD_OF_NODES}}]);
        let for_gateways =
            |port| json!({"from": nodes, "ports": [{"port": port, "protocol": "TCP"}]});
        let mut rules: Vec<_> = routed.map(for_gateways).into_iter().collect();
        let public = ports::public(ports);
        if !public.is_empty() {
            rules.push(json!({"ports": public}));
        }
        let spec = json!({"podSelector": self.selector("app", name), "ingress": rules});
        (!rules.is_empty() && self.members.contains_key(name))
            .then(|| fallback_policy(&format!("{name}-published"), &spec))
    }
}

fn fallback_policy(name: &str, spec: &Value) -> Value {
    // `a_b` and `a-b` are different networks.
    let name = match text::name(name) {
        plain if plain == name => plain,
        plain => format!("{plain:.54}-{:.8}", skiff_image::digest(name.as_bytes()).hex()),
    };
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": name, "annotations": {FALLBACK: "true"}}, "spec": spec})
}

fn label(network: &str) -> String {
    format!("{NETWORK}{}", text::label(network))
}

/// The NetworkPolicy of a service with `network_mode: none`, which denies all traffic.
pub(super) fn disconnect(name: &str) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": format!("{name}-no-network")},
        "spec": {"podSelector": {"matchLabels": {"app": name}}, "policyTypes": ["Ingress", "Egress"]}})
}
