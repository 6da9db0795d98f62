//! Applies updates of policies, namespaces and pods to [`Policies`]. An object that cannot be parsed is logged and
//! skipped, so that it does not affect the others.

use std::net::Ipv4Addr;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;
use skiff_api::k8s_openapi::api::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort,
};
use skiff_api::k8s_openapi::apimachinery::pkg::apis::meta::v1;
use skiff_api::k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use skiff_api::{Kind, LabelSelector, Labels, isolation};
use skiff_client::Event;

use super::{Peer, Pod, Policies, Policy, Ports, Rule};
use crate::catalog::{Cidr, Protocol, ServiceKey};
use crate::skipped;

/// One line of the servers' pod stream.
#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "UPPERCASE")]
pub(super) enum Line {
    /// A pod was added or changed.
    Put(PodRecord),
    /// A pod was deleted.
    Delete { namespace: String, name: String },
    /// The initial list is complete.
    Synced,
}

/// A pod as it appears in the stream.
#[derive(Debug, Deserialize)]
pub(super) struct PodRecord {
    namespace: String,
    name: String,
    #[serde(default)]
    labels: Value,
    ip: Option<String>,
    node: Option<Arc<str>>,
    #[serde(default)]
    ports: Vec<PodRecordPort>,
}

#[derive(Debug, Deserialize)]
struct PodRecordPort {
    name: Arc<str>,
    protocol: String,
    port: u16,
}

impl Policies {
    /// The initial value, before any network policies have been loaded from the servers.
    #[must_use]
    pub fn unknown() -> Self {
        Self { known: false, ..Self::default() }
    }

    /// Whether there is no policy.
    pub(in crate::rules) fn is_empty(&self) -> bool {
        self.policies.is_empty()
    }

    /// Applies a watch event for a NetworkPolicy or Namespace.
    pub fn apply(&mut self, kind: Kind, event: Event) {
        if kind == Kind::NetworkPolicy {
            self.apply_policies(event);
        } else if kind == Kind::Namespace {
            self.apply_namespaces(event);
        }
    }

    /// Applies one line of the servers' pod stream.
    ///
    /// # Errors
    /// The line cannot be parsed.
    pub fn apply_line(&mut self, line: &[u8]) -> Result<(), serde_json::Error> {
        self.apply_pod(serde_json::from_slice(line)?);
        Ok(())
    }

    pub(super) fn apply_policies(&mut self, event: Event) {
        skipped::forget(Kind::NetworkPolicy, &event);
        match event {
            Event::Restarted(all) => self.policies = all.into_iter().filter_map(policy).collect(),
            Event::Applied(value) => {
                let key = ServiceKey::of(&value);
                match policy(value) {
                    Some((key, policy)) => self.policies.insert(key, policy),
                    None => self.policies.remove(&key),
                };
            }
            Event::Deleted(value) => {
                self.policies.remove(&ServiceKey::of(&value));
            }
        }
    }

    pub(super) fn apply_namespaces(&mut self, event: Event) {
        match event {
            Event::Restarted(all) => self.namespaces = all.iter().map(namespace).collect(),
            Event::Applied(value) => {
                let (name, labels) = namespace(&value);
                self.namespaces.insert(name, labels);
            }
            Event::Deleted(value) => {
                self.namespaces.remove(&namespace(&value).0);
            }
        }
    }

    pub(super) fn apply_pod(&mut self, line: Line) {
        match line {
            Line::Put(record) => {
                let key = ServiceKey::new(&record.namespace, &record.name);
                self.pods.insert(key, Arc::new(pod(record)));
            }
            Line::Delete { namespace, name } => {
                self.pods.remove(&ServiceKey::new(&namespace, &name));
            }
            Line::Synced => {}
        }
    }

    pub(super) fn replace_pods(&mut self, lines: Vec<Line>) {
        self.pods = imbl::OrdMap::new();
        for line in lines {
            self.apply_pod(line);
        }
    }

    /// Drops the pods and namespaces, which are needed only while a policy exists.
    pub(super) fn clear_pods_and_namespaces(&mut self) {
        self.pods = imbl::OrdMap::new();
        self.namespaces = imbl::OrdMap::new();
    }
}

fn namespace(value: &Value) -> (Arc<str>, Arc<Labels>) {
    let labels = Labels::from_json(value.pointer("/metadata/labels"));
    (ServiceKey::of(value).name, Arc::new(labels))
}

fn pod(record: PodRecord) -> Pod {
    let ports = record
        .ports
        .into_iter()
        .filter_map(|port| Some((port.name, Protocol::parse(&port.protocol)?, port.port)));
    Pod {
        labels: Labels::from_json(Some(&record.labels)),
        address: record.ip.and_then(|ip| ip.parse::<Ipv4Addr>().ok()),
        node: record.node,
        ports: ports.collect(),
    }
}

fn policy(value: Value) -> Option<(ServiceKey, Arc<Policy>)> {
    let key = ServiceKey::of(&value);
    match parse_policy(value) {
        Ok(policy) => Some((key, Arc::new(policy))),
        Err(why) => {
            skipped::record(Kind::NetworkPolicy, key, &why);
            None
        }
    }
}

fn parse_policy(value: Value) -> Result<Policy, String> {
    let wire: NetworkPolicy = crate::used::parse(value)?;
    let annotations = wire.metadata.annotations.unwrap_or_default();
    let spec = wire.spec.ok_or("the NetworkPolicy has no spec")?;
    let types = spec.policy_types.unwrap_or_default();
    let egress = spec.egress.unwrap_or_default();
    // Apply the admission default for `policyTypes` here too, because policies stored by older versions lack it.
    let about = |of: &str, otherwise: bool| {
        if types.is_empty() { otherwise } else { types.iter().any(|other| other == of) }
    };
    let (has_ingress, has_egress) = (about("Ingress", true), about("Egress", !egress.is_empty()));
    let ingress = spec
        .ingress
        .unwrap_or_default()
        .into_iter()
        .map(|other| rule(other.from, other.ports))
        .collect();
    let egress = egress.into_iter().map(|other| rule(other.to, other.ports)).collect();
    let (ingress, egress): (Result<_, String>, Result<_, String>) = (ingress, egress);
    Ok(Policy {
        selects: selector(Some(&spec.pod_selector.unwrap_or_default()))?,
        ingress: has_ingress.then_some(ingress?),
        egress: has_egress.then_some(egress?),
        is_fallback: annotations.get(isolation::FALLBACK).is_some_and(|value| value == "true"),
    })
}

fn rule(
    peers: Option<Vec<NetworkPolicyPeer>>,
    ports: Option<Vec<NetworkPolicyPort>>,
) -> Result<Rule, String> {
    let has_nodes = peers.iter().flatten().any(matches_nodes);
    let is_ignored = |peer: &NetworkPolicyPeer| {
        has_nodes
            && peer.ip_block.as_ref().is_some_and(|block| block.cidr == isolation::INSTEAD_OF_NODES)
    };
    let mut peers: Vec<Peer> = peers
        .iter()
        .flatten()
        .filter(|peer| !is_ignored(peer))
        .map(peer)
        .collect::<Result<_, _>>()?;
    if has_nodes {
        peers.push(Peer::Nodes);
    }
    let ports = ports.iter().flatten().map(port_range);
    Ok(Rule {
        peers: (!peers.is_empty()).then_some(peers),
        ports: ports.collect::<Result<_, _>>()?,
    })
}

fn matches_nodes(wire: &NetworkPolicyPeer) -> bool {
    let labels = wire.namespace_selector.as_ref().and_then(|of| of.match_labels.as_ref());
    labels.and_then(|labels| labels.get(isolation::NODES)).is_some_and(|value| value == "true")
}

fn peer(wire: &NetworkPolicyPeer) -> Result<Peer, String> {
    if let Some(IPBlock { cidr, except }) = &wire.ip_block {
        let range = |text: &String| text.parse::<Cidr>().map_err(|error| error.to_string());
        let except = except.iter().flatten().map(range);
        return Ok(Peer::Block { range: range(cidr)?, except: except.collect::<Result<_, _>>()? });
    }
    let of = wire.namespace_selector.as_ref();
    Ok(Peer::Pods {
        namespaces: of.map(|of| selector(Some(of))).transpose()?,
        pods: selector(wire.pod_selector.as_ref())?,
    })
}

fn selector(wire: Option<&v1::LabelSelector>) -> Result<LabelSelector, String> {
    let value = serde_json::to_value(wire).map_err(|error| error.to_string())?;
    LabelSelector::from_json(&value).map_err(|error| error.to_string())
}

fn port_range(wire: &NetworkPolicyPort) -> Result<Ports, String> {
    let text = wire.protocol.as_deref().unwrap_or("TCP");
    let of = Protocol::parse(text).ok_or_else(|| format!("unknown protocol {text:?}"))?;
    let number = |port: i32| u16::try_from(port).map_err(|_| format!("invalid port {port}"));
    Ok(match &wire.port {
        None => Ports::All(of),
        Some(IntOrString::String(name)) => Ports::Named(of, name.as_str().into()),
        Some(IntOrString::Int(first)) => {
            let first = number(*first)?;
            let last = wire.end_port.map_or(Ok(first), number)?;
            Ports::Range(of, first, last.max(first))
        }
    })
}
