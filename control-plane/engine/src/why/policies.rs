//! Evaluates NetworkPolicies for one connection. Whatever the user may not read is assumed to allow it.

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::Value;
use skiff_api::gateway::Host;
use skiff_api::json::{items, text, texts};
use skiff_api::{Key, Kind, LabelSelector, Object};

use super::Why;
use super::problem::{Problem, listed};
use super::services::{Client, container_port};
use crate::findings::command;

/// A direction's policy type, list of rules, and list of peers in a rule.
type Direction = [&'static str; 3];
const INGRESS: Direction = ["Ingress", "ingress", "/from"];
const EGRESS: Direction = ["Egress", "egress", "/to"];

/// The destination of a connection.
struct Target<'a> {
    pod: &'a Object,
    port: u16,
    protocol: &'a str,
}

fn selects(selector: &Value, object: &Object) -> bool {
    selector.is_null()
        || LabelSelector::from_json(selector)
            .is_ok_and(|selector| selector.matches(&object.meta().labels))
}

fn is_in_block(peer: &Value, ip: IpAddr) -> bool {
    let contains = |range: &str| {
        range
            .parse::<IpNet>()
            .is_ok_and(|range| range.contains(&ip))
    };
    contains(text(peer, "/ipBlock/cidr")) && !texts(peer, "/ipBlock/except").any(contains)
}

impl Target<'_> {
    fn is_in(&self, ports: &[Value]) -> bool {
        ports.is_empty()
            || ports.iter().any(|one| {
                let range = container_port(self.pod, &one["port"]).map(|first| {
                    first..=container_port(self.pod, &one["endPort"]).unwrap_or(first)
                });
                one["protocol"] == self.protocol
                    && (one["port"].is_null()
                        || range.is_some_and(|range| range.contains(&self.port)))
            })
    }
}

impl Why<'_> {
    /// The policy that drops a client's connections to a pod's port.
    pub(super) fn blocking_policy(
        &self,
        client: &Client<'_>,
        pod: &Object,
        port: u16,
        protocol: &str,
    ) -> Option<Problem> {
        let target = Target {
            pod,
            port,
            protocol,
        };
        match client {
            Client::Any => {
                let neighbours = self.list(Kind::Pod, &pod.key().namespace);
                let admits = |peer: &Value| {
                    peer["ipBlock"].is_object()
                        || peer["namespaceSelector"].is_object()
                        || neighbours
                            .iter()
                            .any(|one| selects(&peer["podSelector"], one))
                };
                self.denial(INGRESS, pod, &target, "any existing pod", &admits)
            }
            Client::Pod(client) => {
                let who = format!("pod {}", client.key().name);
                self.denial(EGRESS, client, &target, &who, &|peer| {
                    self.is_peer(peer, client, pod)
                })
                .or_else(|| {
                    self.denial(INGRESS, pod, &target, &who, &|peer| {
                        self.is_peer(peer, pod, client)
                    })
                })
            }
            Client::Gateways => self
                .evidence
                .gateways
                .iter()
                .filter(|_| self.viewer.is_admin())
                .find_map(|known| self.gateway_denial(known, &target)),
        }
    }

    fn gateway_denial(
        &self,
        known: &skiff_api::gateway::Known,
        target: &Target<'_>,
    ) -> Option<Problem> {
        let pod = target.pod;
        let node = |name: &str| self.state.get(&Key::cluster(Kind::Node, name))?.node();
        let own = node(&known.gateway.name).filter(|_| known.host == Host::Node);
        let address = own
            .and_then(|node| node.address)
            .or_else(|| known.address.as_ref()?.parse().ok())?;
        let in_pod_range = own
            .and_then(|node| node.pod_cidr.as_ref()?.parse::<IpNet>().ok())
            .map(|range| range.network());
        // A node always reaches its own pods.
        if address.is_loopback() || node(pod.pod()?.node.as_ref()?)?.address == Some(address) {
            return None;
        }
        let admits = |peer: &Value| {
            in_pod_range
                .into_iter()
                .chain([address])
                .any(|ip| is_in_block(peer, ip))
        };
        self.denial(
            INGRESS,
            pod,
            target,
            &format!("the gateway (ipBlock {address}/32)"),
            &admits,
        )
    }

    /// Whether a peer in a policy of `subject` matches the pod `other`.
    fn is_peer(&self, peer: &Value, subject: &Object, other: &Object) -> bool {
        if peer["ipBlock"].is_object() {
            return other
                .pod()
                .and_then(|view| view.ip)
                .is_some_and(|ip| is_in_block(peer, ip));
        }
        let namespace = &other.key().namespace;
        let is_in_scope = match peer.get("namespaceSelector") {
            Some(selector) => self
                .get(&Key::cluster(Kind::Namespace, namespace))
                .is_none_or(|found| selects(selector, found)),
            None => *namespace == subject.key().namespace,
        };
        is_in_scope && selects(&peer["podSelector"], other)
    }

    fn denial(
        &self,
        [kind, rules, peers]: Direction,
        subject: &Object,
        target: &Target<'_>,
        who: &str,
        admits: &dyn Fn(&Value) -> bool,
    ) -> Option<Problem> {
        subject.pod().filter(|view| !view.host_network)?;
        let all = self
            .list(Kind::NetworkPolicy, &subject.key().namespace)
            .into_iter()
            .map(|one| (one.key(), one.to_value()["spec"].take()));
        let applying = Vec::from_iter(all.filter(|(_, spec)| {
            texts(spec, "/policyTypes").any(|one| one == kind)
                && selects(&spec["podSelector"], subject)
        }));
        // A policy with rules is more likely at fault than the one that denies by default.
        let (key, _) = applying
            .iter()
            .max_by_key(|(_, spec)| items(&spec[rules], "").len())?;
        let (names, port) = (
            listed(applying.iter().map(|(key, _)| &key.name)),
            target.port,
        );
        let for_port = Vec::from_iter(
            applying
                .iter()
                .flat_map(|(_, spec)| items(&spec[rules], ""))
                .filter(|rule| target.is_in(items(rule, "/ports"))),
        );
        let allowed = listed(for_port.iter().map(|rule| {
            rule.pointer(peers)
                .map_or("everyone".to_owned(), Value::to_string)
        }));
        if for_port
            .iter()
            .any(|rule| items(rule, peers).is_empty() || items(rule, peers).iter().any(admits))
        {
            self.checked(format!(
                "NetworkPolicy {names} allows {rules} on port {port} for: {allowed}."
            ));
            return None;
        }
        let summary = format!(
            "NetworkPolicy {names} does not allow {who} to reach port {port} of pod {}.",
            target.pod.key().name
        );
        let problem = Problem::new(
            "BlockedByNetworkPolicy",
            key,
            &format!("spec.{rules}"),
            summary,
        )
        .seen(format!("Allowed peers for that port: {allowed}."));
        Some(problem.fix(format!("Add an {rules} rule: {}", command("edit", key))))
    }
}
