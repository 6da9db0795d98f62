//! Evaluates NetworkPolicies for one connection. Whatever the user may not read is assumed to allow it.

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::{Value, json};
use skiff_api::finding::Cause;
use skiff_api::gateway::{Host, Known};
use skiff_api::isolation::{self, FALLBACK, MEMBER_OF, NODES};
use skiff_api::json::{at, items};
use skiff_api::{Key, Kind, LabelSelector, Labels, Object};
use skiff_engine::object::owners;
use skiff_engine::policy::volume::find_node;
use skiff_objects::{
    AnyObject as _, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicyRule, NetworkPolicySpec,
    Parse as _, Typed as _, settings,
};

use super::routes::is_tunnelled;
use super::selectors::as_json;
use super::{Client, container_port};
use crate::edit::creation;
use crate::environment::template_of;
use crate::problem::{Problem, Repair, edit};
use crate::rules::Classifier;
use crate::text::{listed, pairs};

/// A direction's policy type, list of rules, and list of peers in a rule.
type Direction = [&'static str; 3];
const INGRESS: Direction = ["Ingress", "ingress", "from"];
const EGRESS: Direction = ["Egress", "egress", "to"];

/// A connection, as the policies of one of its ends see it.
struct Connection<'a> {
    /// The pod whose named ports apply.
    server: &'a Object,
    port: Option<u16>,
    protocol: &'a str,
    /// Such as "pod a to reach port 80 of pod b".
    description: String,
}

/// The other end of a connection.
struct Peer<'a> {
    /// Whether an item of a rule's peers matches it.
    matches: &'a dyn Fn(&NetworkPolicyPeer) -> bool,
    /// The narrowest peers that would.
    needed: Option<Value>,
    /// A sentence about its labels.
    facts: String,
}

fn selects(selector: &Value, labels: &Labels) -> bool {
    selector.is_null()
        || LabelSelector::from_json(selector).is_ok_and(|selector| selector.matches(labels))
}

fn is_for_nodes(peer: &NetworkPolicyPeer) -> bool {
    peer.namespace_selector().match_labels().get(NODES) == Some("true")
}

/// A policy's spec without the peers that the agents ignore.
fn enforced_spec(policy: &Object) -> Value {
    let mut spec = policy.parse_spec::<NetworkPolicySpec>();
    for rule in spec.ingress_mut().iter_mut().filter(|rule| rule.from().iter().any(is_for_nodes)) {
        rule.retain_from(|peer| peer.ip_block().cidr() != isolation::INSTEAD_OF_NODES);
    }
    spec.0
}

fn is_fallback(policy: &Object) -> bool {
    settings::FALLBACK.given(&policy.to_value()) == Some(true)
}

fn is_in_block(peer: &NetworkPolicyPeer, ip: IpAddr) -> bool {
    let contains = |range: &str| range.parse::<IpNet>().is_ok_and(|range| range.contains(&ip));
    contains(peer.ip_block().cidr()) && !peer.ip_block().except().iter().any(contains)
}

impl Connection<'_> {
    fn is_in(&self, ports: &[NetworkPolicyPort]) -> bool {
        let has = |other: &NetworkPolicyPort| {
            let first = container_port(self.server, other.port());
            let range = first.map(|first| {
                first..=container_port(self.server, other.end_port_json()).unwrap_or(first)
            });
            let has_port = !other.has_port()
                || self.port.is_none_or(|port| range.is_some_and(|range| range.contains(&port)));
            other.protocol() == self.protocol && has_port
        };
        ports.is_empty() || ports.iter().any(has)
    }
}

impl Classifier<'_> {
    /// The policy that drops a client's connections to a pod's port.
    pub(in crate::rules) fn blocking_policy(
        &self,
        client: &Client<'_>,
        pod: &Object,
        port: u16,
        protocol: &str,
    ) -> Option<Problem> {
        self.state.list(Kind::NetworkPolicy, None).next()?;
        let from = |who: &str| Connection {
            server: pod,
            port: Some(port),
            protocol,
            description: format!("{who} to reach port {port} of pod {}", pod.key().name),
        };
        match client {
            Client::Node => None,
            Client::Any => {
                let matches =
                    |peer: &NetworkPolicyPeer| self.could_match(peer, &pod.key().namespace);
                self.denial(
                    INGRESS,
                    pod,
                    &from("any pod or workload"),
                    &Peer { matches: &matches, needed: None, facts: String::new() },
                )
            }
            Client::Pod(client)
                if client.pod()?.host_network && client.pod()?.node == pod.pod()?.node =>
            {
                None
            }
            Client::Pod(client) => {
                let connection = from(&format!("pod {}", client.key().name));
                self.between(EGRESS, client, pod, &connection)
                    .or_else(|| self.between(INGRESS, pod, client, &connection))
            }
            Client::Gateways => self.gateway_denial(pod, &from("the gateway")),
        }
    }

    fn gateway_denial(&self, pod: &Object, connection: &Connection<'_>) -> Option<Problem> {
        let all = &self.observed.gateways;
        let needed = Some(json!([{"namespaceSelector": {"matchLabels": {NODES: "true"}}}]));
        let node = find_node(self.state, pod.pod()?.node.as_ref()?)?;
        let own = node.node()?.address;
        // A node always reaches its own pods.
        let mut remote = all
            .iter()
            .map(|known| (known, self.sources_of(known)))
            .filter(|(_, ips)| ips.first().is_some_and(|ip| !ip.is_loopback() && Some(*ip) != own));
        let facts = "The gateway is not a pod, so only the peer for nodes matches it, or an ipBlock with its node's \
                     address, or through a tunnel with the first address of that node's pod range.";
        remote.find_map(|(known, ips)| {
            let matches = |peer: &NetworkPolicyPeer| match ips[..] {
                _ if is_for_nodes(peer) => true,
                [direct, tunnel] if is_in_block(peer, direct) != is_in_block(peer, tunnel) => self
                    .uses_tunnel(known, node)
                    .is_none_or(|uses| uses == is_in_block(peer, tunnel)),
                _ => ips.iter().any(|ip| is_in_block(peer, *ip)),
            };
            let peer = Peer { matches: &matches, needed: needed.clone(), facts: facts.to_owned() };
            self.denial(INGRESS, pod, connection, &peer)
        })
    }

    /// The policy that drops a pod's connections to a host outside the cluster.
    pub(in crate::rules) fn blocked_exit(
        &self,
        pod: &Object,
        host: &str,
        port: Option<u16>,
    ) -> Option<Problem> {
        let connection = Connection {
            server: pod,
            port,
            protocol: "TCP",
            description: format!("pod {} to reach {host}", pod.key().name),
        };
        let matches = |peer: &NetworkPolicyPeer| {
            host.parse().map_or(peer.has_ip_block(), |ip| is_in_block(peer, ip))
        };
        let facts = "Only an ipBlock matches a host that is not a pod.".to_owned();
        self.denial(EGRESS, pod, &connection, &Peer { matches: &matches, needed: None, facts })
    }

    fn node_of(&self, known: &Known) -> Option<&Object> {
        let mut nodes = self.state.list(Kind::Node, None);
        match known.host {
            Host::Node => find_node(self.state, &known.gateway.name),
            Host::Server => {
                nodes.find(|node| self.observed.shares_machine(&known.gateway.name, node))
            }
        }
    }

    /// Whether a gateway reaches a node's pods through a tunnel, if that is known.
    fn uses_tunnel(&self, known: &Known, node: &Object) -> Option<bool> {
        is_tunnelled([&self.node_of(known)?.to_value(), &node.to_value()])
    }

    /// The addresses from which a gateway connects: its node's, and the first of that node's pod range.
    fn sources_of(&self, known: &Known) -> Vec<IpAddr> {
        let view = self.node_of(known).and_then(Object::node);
        let address =
            view.and_then(|node| node.address).or_else(|| known.address.as_ref()?.parse().ok());
        let range = view.and_then(|node| node.pod_cidr.as_ref()?.parse::<IpNet>().ok());
        address.into_iter().chain(range.map(|range| range.network())).collect()
    }

    /// Whether a peer matches anything that exists, or that a workload will create.
    fn could_match(&self, peer: &NetworkPolicyPeer, own: &str) -> bool {
        let has_pods = |namespace: &str| {
            !peer.has_pod_selector()
                || !self.viewer.may_list(Kind::Pod, namespace)
                || self.has_labels(namespace, &|labels| selects(peer.pod_selector(), labels))
        };
        let Some(selector) = peer.get("namespaceSelector") else {
            return has_pods(own);
        };
        let namespaces = self.list(Kind::Namespace, "");
        namespaces.is_empty()
            || is_for_nodes(peer)
            || namespaces.iter().any(|namespace| {
                selects(selector, &namespace.meta().labels) && has_pods(&namespace.key().name)
            })
    }

    /// The policy of `subject` that has no rule for the pod `other`.
    fn between(
        &self,
        direction: Direction,
        subject: &Object,
        other: &Object,
        connection: &Connection<'_>,
    ) -> Option<Problem> {
        let view = other.pod()?;
        let name = &other.key().namespace;
        let namespace = self
            .get(&Key::cluster(Kind::Namespace, name))
            .map(|namespace| &namespace.meta().labels);
        let is_neighbour = *name == subject.key().namespace;
        let matches = |peer: &NetworkPolicyPeer| {
            if peer.has_ip_block() {
                return view.ip.is_none_or(|ip| is_in_block(peer, ip));
            }
            if view.host_network {
                return is_for_nodes(peer);
            }
            let is_in_scope = peer.get("namespaceSelector").map_or(is_neighbour, |selector| {
                namespace.is_none_or(|labels| selects(selector, labels))
            });
            is_in_scope && selects(peer.pod_selector(), &other.meta().labels)
        };
        let labels = &self.lasting_labels(other);
        let mut needed = json!({"podSelector": {"matchLabels": as_json(labels)}});
        let mut facts = format!("Pod {} has the labels {}.", other.key().name, pairs(labels));
        if view.host_network {
            facts += " It uses the host's network, so only an ipBlock matches it.";
        } else if !is_neighbour {
            NetworkPolicyPeer::of_mut(&mut needed).set_namespace_selector(
                json!({"matchLabels": {"kubernetes.io/metadata.name": &**name}}),
            );
            facts += &format!(
                " It is in another namespace, which a namespaceSelector must match: {}.",
                namespace.map_or(name.to_string(), pairs)
            );
        }
        let needed = (!labels.is_empty()).then(|| json!([needed]));
        let peer = Peer { matches: &matches, needed, facts };
        let problem = self.denial(direction, subject, connection, &peer)?;
        Some(match closed_project(subject, other) {
            Some((fact, advice))
                if direction == INGRESS && self.has_only_fallbacks(direction, subject) =>
            {
                problem.seen(fact).fix(advice)
            }
            _ => problem,
        })
    }

    fn has_only_fallbacks(&self, [kind, ..]: Direction, subject: &Object) -> bool {
        self.applying(kind, subject).iter().all(|(policy, _)| is_fallback(policy))
    }

    /// The labels that a pod shares with its successors.
    fn lasting_labels(&self, pod: &Object) -> Labels {
        let source = owners::top(self.state, pod);
        Labels::from_json(Some(
            at(&source.to_value(), template_of(source.kind())).metadata().labels(),
        ))
    }

    /// The fix that adds a policy of its own. A rule in an existing one would open all pods that it selects.
    fn allowance(
        &self,
        direction @ [kind, rules, _]: Direction,
        subject: &Object,
        rule: &Value,
    ) -> Option<Repair> {
        let labels = Some(self.lasting_labels(subject)).filter(|labels| !labels.is_empty())?;
        let owner = owners::top(self.state, subject).key();
        let name =
            format!("{}-{rules}-{:08x}", owner.name, crc32fast::hash(rule.to_string().as_bytes()));
        let selector = json!({"matchLabels": as_json(&labels)});
        let spec = json!({"podSelector": selector, "policyTypes": [kind], rules: [rule]});
        let mut annotations = json!({});
        // Any other policy would replace those in force.
        if self.has_only_fallbacks(direction, subject) {
            annotations = json!({FALLBACK: "true"});
        }
        let key = Key::new(Kind::NetworkPolicy, &owner.namespace, &name);
        Some(Repair {
            summary: format!(
                "Create NetworkPolicy {name}, with only that rule, for the pods with {}.",
                pairs(&labels)
            ),
            tested: true,
            requests: vec![creation(&key, &annotations, &spec)],
        })
    }

    fn denial(
        &self,
        direction: Direction,
        subject: &Object,
        connection: &Connection<'_>,
        peer: &Peer<'_>,
    ) -> Option<Problem> {
        let [kind, rules, peers] = direction;
        subject.pod().filter(|view| !view.host_network)?;
        let applying = self.applying(kind, subject);
        // A policy with rules is more likely at fault than the one that denies by default.
        let (policy, _) = applying.iter().max_by_key(|(_, spec)| items(&spec[rules], "").len())?;
        let names = listed(applying.iter().map(|(object, _)| &object.key().name));
        let all_rules = applying.iter().flat_map(|(_, spec)| items(&spec[rules], ""));
        let has_peer = |rule: &&Value| {
            items(&rule[peers], "").is_empty()
                || NetworkPolicyPeer::all(items(&rule[peers], "")).iter().any(peer.matches)
        };
        let (for_port, other_ports): (Vec<&Value>, Vec<&Value>) =
            all_rules.partition(|rule| connection.is_in(NetworkPolicyRule::of(rule).ports()));
        if for_port.iter().any(has_peer) {
            self.checked(format!("NetworkPolicy {names} allows {}.", connection.description));
            return None;
        }
        let for_peer: Vec<_> = other_ports.into_iter().filter(has_peer).collect();
        let why = closest_rules(direction, &for_port, &for_peer, peer);
        let key = policy.key();
        let ports = json!([{"port": connection.port, "protocol": connection.protocol}]);
        let rule = peer.needed.as_ref().map(|needed| json!({peers: needed, "ports": ports}));
        let repair = rule.as_ref().and_then(|rule| self.allowance(direction, subject, rule));
        let advice = rule.map_or(format!("Add or correct an {rules} rule"), |rule| {
            format!("Add the {rules} rule {rule}")
        });
        let summary = format!("NetworkPolicy {names} does not allow {}.", connection.description);
        let problem =
            Problem::new(Cause::BlockedByNetworkPolicy, key, &format!("spec.{rules}"), summary)
                .seen(why)
                .or_try(repair);
        Some(problem.fix(edit(advice, key)))
    }

    /// The policies of one type that are in force for a pod, with their specs.
    fn applying(&self, kind: &str, subject: &Object) -> Vec<(&Object, Value)> {
        let mut found = self
            .list(Kind::NetworkPolicy, &subject.key().namespace)
            .into_iter()
            .map(|policy| (policy, enforced_spec(policy)))
            .filter(|(_, spec)| {
                let spec = NetworkPolicySpec::of(spec);
                spec.policy_types().contains(kind)
                    && selects(spec.pod_selector(), &subject.meta().labels)
            })
            .collect();
        isolation::keep_in_force(&mut found, |(policy, _)| is_fallback(policy));
        found
    }
}

/// Why a project's pod does not admit another pod, and the lines that would make it.
fn closed_project(server: &Object, client: &Object) -> Option<(String, String)> {
    let labels = &server.meta().labels;
    let (project, service) = labels.get(MEMBER_OF).zip(labels.get("app"))?;
    let namespace = &server.key().namespace;
    let labels = &client.meta().labels;
    let advice = match labels.get(MEMBER_OF).zip(labels.get("app")) {
        Some((own, caller)) if own == project && client.key().namespace == *namespace => {
            let fact = format!("The services {caller} and {service} have no network in common.");
            return Some((fact, "Add a network of one to the `networks` of the other.".to_owned()));
        }
        Some((_, caller)) => format!(
            "Add `networks: {{shared: {{external: true}}}}` to both Compose files, and `shared` to the `networks` of {caller} and {service}; a service without that key needs `networks: [default, shared]`. Or deploy both into one namespace other than default."
        ),
        None => format!(
            "Add `networks: {{shared: {{external: true}}}}` to its Compose file and `shared` to the `networks` of {service}, which are `[default]` without that key, and give the caller's pods the label `{}shared: external`.",
            isolation::SHARED_NETWORK
        ),
    };
    Some((format!("Project {project} in namespace {namespace} is closed to others."), advice))
}

/// Describes the rules that have the connection's port, or else those that have its peer.
fn closest_rules(
    [kind, rules, peers]: Direction,
    for_port: &[&Value],
    for_peer: &[&Value],
    peer: &Peer<'_>,
) -> String {
    let ports: Vec<_> =
        for_peer.iter().flat_map(|rule| NetworkPolicyRule::of(rule).ports()).collect();
    if !for_port.is_empty() {
        format!(
            "For that port it allows only: {}. {}",
            listed(for_port.iter().map(|rule| &rule[peers])),
            peer.facts
        )
    } else if !ports.is_empty() {
        let ports = listed(ports.iter().map(|port| format!("{}/{}", port.port(), port.protocol())));
        format!(
            "It allows only the ports {ports}. A policy applies to the pod's port, not to the Service's."
        )
    } else {
        format!("Its policyTypes include {kind}, and it has no {rules} rule for this connection.")
    }
}
