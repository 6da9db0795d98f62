//! Computes the nftables rules for network policies. Each restricted pod on the node gets a chain per direction, which
//! returns for allowed traffic and drops the rest. Allowed peer pods are kept in sets. Pure.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash as _, Hasher as _};

use skiff_api::LabelSelector;

use super::own::PodView;
use super::{Direction, Peer, Policies, Ports, Rule};
use crate::catalog::{Cidr, Protocol, ServiceKey};
use crate::rules::NodeView;
use crate::rules::table::Fragment;
use crate::rules::text::{EGRESS, INGRESS, NODES, is_name};

/// Maximum length of the policy's name within a set name. nftables allows 255 characters in total.
const NAME_MAX: usize = 150;

/// The chains, sets and elements that implement the policies on a node.
pub(in crate::rules) fn pieces(node: &NodeView, policies: &Policies) -> Fragment {
    let mut pieces = Fragment::default();
    let all_pods = policies.all_pods(&node.name);
    for pod in all_pods.iter().filter(|pod| pod.here) {
        let address = pod.address;
        for direction in [Direction::In, Direction::Out] {
            // A pod may always reach itself.
            let mut rules = vec![format!("{} {address} return", direction.peer())];
            let mut restricted = false;
            for (name, allowed) in policies.in_force(&pod.key.namespace, pod.labels, direction) {
                restricted = true;
                for (number, rule) in allowed.iter().enumerate() {
                    let at = RuleBuilder {
                        policies,
                        all_pods: &all_pods,
                        direction,
                        of: name,
                        set: format!("{}/{}/{number}", direction.as_str(), short(name)),
                        pod,
                    };
                    at.rule(rule, &mut rules, &mut pieces);
                }
            }
            if restricted {
                rules.push("drop".to_owned());
                let chain = format!("{}/{address}", direction.as_str());
                let verdict = format!("jump {chain}");
                pieces.element(direction.map(), address.to_string(), verdict);
                pieces.chains.insert(chain, rules);
            }
        }
    }
    pieces
}

/// The policy's `namespace/name` for use in set names, or a hash of it if it is too long or has invalid characters.
fn short(key: &ServiceKey) -> String {
    let whole = key.to_string();
    if whole.len() <= NAME_MAX && is_name(&key.namespace) && is_name(&key.name) {
        return whole;
    }
    let mut hasher = DefaultHasher::new();
    whole.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

impl Direction {
    fn as_str(self) -> &'static str {
        match self {
            Self::In => "in",
            Self::Out => "out",
        }
    }

    /// The nft expression for the peer's address.
    fn peer(self) -> &'static str {
        match self {
            Self::In => "ip saddr",
            Self::Out => "ip daddr",
        }
    }

    fn map(self) -> &'static str {
        match self {
            Self::In => INGRESS,
            Self::Out => EGRESS,
        }
    }
}

/// Renders one policy rule for one restricted pod.
struct RuleBuilder<'a> {
    policies: &'a Policies,
    all_pods: &'a [PodView<'a>],
    direction: Direction,
    of: &'a ServiceKey,
    /// The name of the set that holds the rule's peer pods.
    set: String,
    pod: &'a PodView<'a>,
}

impl RuleBuilder<'_> {
    fn rule(&self, rule: &Rule, rules: &mut Vec<String>, pieces: &mut Fragment) {
        let peers = self.peers(rule, pieces);
        let mut ports = Vec::new();
        for (number, other) in rule.ports.iter().enumerate() {
            match other {
                Ports::All(of) => ports.push(format!("meta l4proto {} ", of.as_str())),
                Ports::Range(of, first, last) if first == last => {
                    ports.push(format!("{} dport {first} ", of.as_str()));
                }
                Ports::Range(of, first, last) => {
                    ports.push(format!("{} dport {first}-{last} ", of.as_str()));
                }
                Ports::Named(of, name) if self.direction == Direction::In => {
                    let numbers = numbers(self.pod, *of, name);
                    ports.extend(numbers.map(|number| format!("{} dport {number} ", of.as_str())));
                }
                Ports::Named(of, name) => {
                    let set = format!("{}/{number}", self.set);
                    rules.push(self.named_port_egress(&set, rule, *of, name, pieces));
                }
            }
        }
        if rule.ports.is_empty() {
            ports.push(String::new());
        }
        let all = peers.iter().flat_map(|peer| ports.iter().map(move |port| (peer, port)));
        rules.extend(all.map(|(peer, port)| format!("{peer}{port}return")));
    }

    /// The alternative nft matches for the rule's peers. Each is empty or ends with a space.
    fn peers(&self, rule: &Rule, pieces: &mut Fragment) -> Vec<String> {
        let Some(peers) = &rule.peers else {
            return vec![String::new()];
        };
        let side = self.direction.peer();
        let mut conditions = Vec::new();
        let mut pods = false;
        for peer in peers {
            match peer {
                Peer::Pods { .. } => pods = true,
                Peer::Nodes => conditions.push(format!("{side} @{NODES} ")),
                Peer::Block { range, except } => conditions.extend(block(side, range, except)),
            }
        }
        if pods {
            let set = &self.set;
            if add_set(pieces, set, "type ipv4_addr;") {
                for pod in self.selected(rule) {
                    pieces.element(set, pod.address.to_string(), String::new());
                }
            }
            conditions.push(format!("{side} @{set} "));
        }
        conditions
    }

    /// The pods that a rule's peers select.
    fn selected<'a>(&'a self, rule: &'a Rule) -> impl Iterator<Item = &'a PodView<'a>> {
        self.all_pods.iter().filter(move |pod| match &rule.peers {
            None => true,
            Some(peers) => peers.iter().any(|peer| match peer {
                Peer::Block { .. } | Peer::Nodes => false,
                Peer::Pods { namespaces, pods } => {
                    self.namespace(pod.key, namespaces.as_ref()) && pods.matches(pod.labels)
                }
            }),
        })
    }

    fn namespace(&self, pod: &ServiceKey, wanted: Option<&LabelSelector>) -> bool {
        match wanted {
            None => pod.namespace == self.of.namespace,
            Some(wanted) => {
                let labels = self.policies.namespaces.get(&pod.namespace);
                labels.is_some_and(|labels| wanted.matches(labels))
            }
        }
    }

    /// The egress rule for a named port. The port number can differ per destination pod, so the rule matches a set of
    /// address and port pairs.
    fn named_port_egress(
        &self,
        set: &str,
        rule: &Rule,
        of: Protocol,
        name: &str,
        pieces: &mut Fragment,
    ) -> String {
        if add_set(pieces, set, "type ipv4_addr . inet_service;") {
            let in_blocks = self.all_pods.iter().filter(|pod| is_in_block(rule, pod));
            for pod in self.selected(rule).chain(in_blocks) {
                for number in numbers(pod, of, name) {
                    let key = format!("{} . {number}", pod.address);
                    pieces.element(set, key, String::new());
                }
            }
        }
        format!("ip daddr . {} dport @{set} return", of.as_str())
    }
}

/// Whether one of the rule's `ipBlock` peers contains the pod's address.
fn is_in_block(rule: &Rule, pod: &PodView<'_>) -> bool {
    let contains = |range: &Cidr| range.contains(pod.address.into());
    rule.peers.iter().flatten().any(|peer| match peer {
        Peer::Block { range, except } => contains(range) && !except.iter().any(contains),
        Peer::Pods { .. } | Peer::Nodes => false,
    })
}

/// Adds an nftables set, and returns whether it is new and must be filled. All pods restricted by the same policy rule
/// share that rule's sets, so the peer pods are scanned once per rule and not once per restricted pod.
fn add_set(pieces: &mut Fragment, name: &str, of: &str) -> bool {
    if pieces.sets.contains_key(name) {
        return false;
    }
    pieces.sets.insert(name.to_owned(), of.to_owned());
    true
}

/// The port numbers that `name` has in a pod.
fn numbers<'a>(
    pod: &'a PodView<'_>,
    of: Protocol,
    name: &'a str,
) -> impl Iterator<Item = u16> + 'a {
    pod.ports
        .iter()
        .filter(move |(this, protocol, _)| &**this == name && *protocol == of)
        .map(|(_, _, number)| *number)
}

/// The nft match for an `ipBlock` with its exceptions. Returns `None` for IPv6, because the table is IPv4 only.
fn block(side: &str, range: &Cidr, except: &[Cidr]) -> Option<String> {
    let v4 = |range: &&Cidr| range.address.is_ipv4();
    if !v4(&range) {
        return None;
    }
    let holes: Vec<String> = except.iter().filter(v4).map(Cidr::to_string).collect();
    Some(if holes.is_empty() {
        format!("{side} {range} ")
    } else {
        format!("{side} {range} {side} != {{ {} }} ", holes.join(", "))
    })
}
