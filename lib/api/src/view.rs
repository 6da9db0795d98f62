//! The parsed summary kept next to an object's bytes: the fields that controllers and the scheduler read most often.
//! All other fields are decoded on demand.

mod extra;
mod requests;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::definition::Definition;
use crate::duration;
use crate::fence::FENCED;
use crate::identity::PUBLIC_KEY;
use crate::key::Uid;
use crate::kind::Kind;
use crate::labels::Labels;
use crate::replicas;
use crate::taint::{NOT_READY, Taint, Toleration, UNREACHABLE, tolerated_or_default};
use crate::time::Millis;
use crate::webhook::Webhook;

pub(crate) use extra::Extra;
pub use requests::{HostPort, Requests};

/// The Node annotation in which a cleanly stopping agent states how soon it expects to be back, such as `300s`. The
/// node's pods are not replaced during that time. The agent removes the annotation on its next start.
pub const BACK_WITHIN: &str = "skiff.io/back-within";

/// The `status.reason` of a pod that is being replaced because its node is unreachable, as in Kubernetes. The node's
/// agent clears it on reconnecting.
pub const NODE_LOST: &str = "NodeLost";

/// The reason of a pod's `Ready=False` condition when a container has exited and cannot be restarted, because Docker is
/// down on the pod's node.
pub const STRANDED: &str = "ContainerRuntimeDown";

/// The `metadata` fields that controllers need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    /// The object's unique id.
    pub uid: Uid,
    /// Increases with each change to `spec`.
    pub generation: i64,
    /// The creation time.
    pub created: Millis,
    /// The object's labels.
    pub labels: Labels,
    /// The object's owner references.
    pub owners: Vec<Owner>,
    /// The finalizers that must be cleared before the object is removed.
    pub finalizers: Vec<Box<str>>,
    /// Set once deletion has been requested.
    pub deletion: Option<Deletion>,
}

impl Meta {
    /// The controlling owner, if there is one.
    #[must_use]
    pub fn controller(&self) -> Option<&Owner> {
        self.owners.iter().find(|owner| owner.controller)
    }
}

/// An entry of `ownerReferences`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The API group of the owner's kind; empty for the core group.
    pub group: Box<str>,
    /// The owner's kind, as written. Check `group` too: a built-in kind of the same name may belong to a different API
    /// group.
    pub kind: Box<str>,
    /// The owner's name.
    pub name: Box<str>,
    /// The owner's uid.
    pub uid: Uid,
    /// Whether the owner is this object's controller.
    pub controller: bool,
    /// Whether foreground deletion of the owner waits for this object.
    pub blocks: bool,
}

/// A pending deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// `deletionTimestamp`: the time of the delete request plus the grace period.
    pub due: Millis,
    /// `deletionGracePeriodSeconds`.
    pub grace: Duration,
}

/// The kind-specific part of an object's summary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum View {
    /// The summary of a Pod.
    Pod(PodView),
    /// The summary of a Node.
    Node(NodeView),
    /// The summary of a Service.
    Service(ServiceView),
    /// A parsed CustomResourceDefinition.
    Definition(Arc<Definition>),
    /// The webhooks of a mutating or validating webhook configuration.
    Webhooks(Arc<[Webhook]>),
    /// The kind has no specific summary.
    Other,
}

/// `status.phase` of a pod.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the variants are documented by Kubernetes")]
pub enum Phase {
    #[default]
    Pending,
    Running,
    Succeeded,
    Failed,
    Unknown,
}

impl Phase {
    /// Whether the pod's containers have exited and will not be restarted.
    #[must_use]
    pub const fn is_terminal(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed)
    }

    /// The wire representation.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Running => "Running",
            Self::Succeeded => "Succeeded",
            Self::Failed => "Failed",
            Self::Unknown => "Unknown",
        }
    }

    fn parse(word: &str) -> Self {
        match word {
            "Running" => Self::Running,
            "Succeeded" => Self::Succeeded,
            "Failed" => Self::Failed,
            "Unknown" => Self::Unknown,
            _ => Self::Pending,
        }
    }
}

/// Summary of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodView {
    /// `spec.nodeName`.
    pub node: Option<Arc<str>>,
    /// `status.phase`.
    pub phase: Phase,
    /// Whether the `Ready` condition is True.
    pub ready: bool,
    /// When the `Ready` condition last changed.
    pub ready_since: Option<Millis>,
    /// Whether `status.reason` is [`NODE_LOST`].
    pub lost: bool,
    /// Whether the reason of the `Ready` condition is [`STRANDED`].
    pub stranded: bool,
    /// Whether the annotation [`FENCED`] is `"true"`.
    pub fenced: bool,
    /// How long the pod tolerates a not-ready node; `None` means forever.
    pub stays_unready: Option<Duration>,
    /// How long the pod tolerates an unreachable node; `None` means forever.
    pub stays_unheard: Option<Duration>,
    /// The pod's resource requests.
    pub requests: Requests,
    /// `spec.hostNetwork`: the pod uses its node's address.
    pub host_network: bool,
    /// `status.podIP`.
    pub ip: Option<IpAddr>,
    /// The named container ports: name, number and protocol.
    pub named_ports: Vec<(Box<str>, u16, Box<str>)>,
    /// `spec.hostname` and `spec.subdomain`, if both are set. They give the pod a DNS name under a Service.
    pub own_name: Option<(Box<str>, Box<str>)>,
    /// The host ports that the pod reserves on its node.
    pub host_ports: Vec<HostPort>,
    /// `status.nominatedNodeName`.
    pub nominated: Option<Arc<str>>,
    /// A hash of the `spec` fields that affect scheduling. Never stored or sent.
    pub constraints: u64,
}

/// Summary of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeView {
    /// Whether the `Ready` condition is True.
    pub ready: bool,
    /// Whether the `DiskPressure` condition is True.
    pub disk_pressure: bool,
    /// `spec.unschedulable`: whether the node is cordoned.
    pub unschedulable: bool,
    /// `spec.taints`.
    pub taints: Vec<Taint>,
    /// `spec.podCIDR`.
    pub pod_cidr: Option<Box<str>>,
    /// The value of [`BACK_WITHIN`], set while the agent is stopped and expected back. Zero if the host is shutting
    /// down.
    pub back_within: Option<Duration>,
    /// The first `InternalIP` in `status.addresses`, at which other machines reach the node.
    pub address: Option<IpAddr>,
    /// The hashes of the keys to which the node's name is bound, newest first; see [`PUBLIC_KEY`].
    pub public_keys: Vec<Box<str>>,
}

/// Summary of a Service: its allocated addresses and ports, and its pod selector.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceView {
    /// Its addresses in the Service range: the cluster IPs, or those of a Compose service's replicas. Empty for headless
    /// and ExternalName Services.
    pub cluster_ips: Vec<IpAddr>,
    /// The allocated node ports.
    pub node_ports: Vec<u16>,
    /// `spec.selector`. If it is empty, Skiff does not derive the Service's endpoints from pods.
    pub selector: Labels,
}

impl Meta {
    pub(crate) fn read(object: &Value) -> Self {
        let meta = &object["metadata"];
        Self {
            uid: Uid::from(text(&meta["uid"])),
            generation: meta["generation"].as_i64().unwrap_or(0),
            created: time(&meta["creationTimestamp"]).unwrap_or_default(),
            labels: Labels::from_json(meta.get("labels")),
            // From a slice, so that the vector has no spare capacity.
            owners: crate::json::items(meta, "/ownerReferences").iter().map(Owner::read).collect(),
            finalizers: items(&meta["finalizers"])
                .filter_map(Value::as_str)
                .map(Into::into)
                .collect(),
            deletion: time(&meta["deletionTimestamp"]).map(|due| Deletion {
                due,
                grace: Duration::from_secs(
                    meta["deletionGracePeriodSeconds"].as_u64().unwrap_or(0),
                ),
            }),
        }
    }
}

impl Owner {
    /// The owner's kind, if it is a built-in kind.
    #[must_use]
    pub fn served_kind(&self) -> Option<Kind> {
        Kind::in_group(&self.group, &self.kind)
    }

    fn read(owner: &Value) -> Self {
        let (group, _) = text(&owner["apiVersion"]).split_once('/').unwrap_or_default();
        Self {
            group: group.into(),
            kind: text(&owner["kind"]).into(),
            name: text(&owner["name"]).into(),
            uid: Uid::from(text(&owner["uid"])),
            controller: owner["controller"].as_bool().unwrap_or(false),
            blocks: owner["blockOwnerDeletion"].as_bool().unwrap_or(false),
        }
    }
}

impl View {
    /// Whether objects of `kind` have a kind-specific summary.
    pub(crate) const fn exists_for(kind: Kind) -> bool {
        matches!(
            kind,
            Kind::Pod
                | Kind::Node
                | Kind::Service
                | Kind::CustomResourceDefinition
                | Kind::MutatingWebhookConfiguration
                | Kind::ValidatingWebhookConfiguration
        )
    }

    pub(crate) fn read(kind: Kind, object: &Value) -> Self {
        match kind {
            Kind::Pod => Self::Pod(PodView::read(object)),
            Kind::Node => Self::Node(NodeView {
                ready: condition(object, "Ready").is_some_and(is_true),
                disk_pressure: condition(object, "DiskPressure").is_some_and(is_true),
                unschedulable: field(object, "spec", "unschedulable") == true,
                taints: items(field(object, "spec", "taints")).filter_map(Taint::read).collect(),
                pod_cidr: non_empty_text(field(object, "spec", "podCIDR")),
                back_within: back_within(field(object, "metadata", "annotations")),
                address: items(field(object, "status", "addresses"))
                    .find(|address| text(&address["type"]) == "InternalIP")
                    .and_then(|address| text(&address["address"]).parse().ok()),
                public_keys: public_keys(field(object, "metadata", "annotations")),
            }),
            Kind::MutatingWebhookConfiguration | Kind::ValidatingWebhookConfiguration => {
                Self::Webhooks(Webhook::read_all(object))
            }
            Kind::Service => Self::Service(ServiceView::read(object)),
            Kind::CustomResourceDefinition => Definition::read(object)
                .map_or(Self::Other, |found| Self::Definition(Arc::new(found))),
            _ => Self::Other,
        }
    }
}

fn public_keys(annotations: &Value) -> Vec<Box<str>> {
    let keys = text(annotations.get(PUBLIC_KEY).unwrap_or(&Value::Null)).split(',').map(str::trim);
    keys.filter(|key| !key.is_empty()).map(Into::into).collect()
}

impl ServiceView {
    fn read(service: &Value) -> Self {
        let spec = &service["spec"];
        let named = text(&spec["type"]) == "ExternalName";
        let selector = (!named).then(|| Labels::from_json(spec.get("selector")));
        let first = std::iter::once(&spec["clusterIP"]);
        let mut cluster_ips: Vec<IpAddr> = first
            .chain(items(&spec["clusterIPs"]))
            .filter_map(|ip| text(ip).parse().ok())
            .collect();
        let listed = crate::json::annotation(service, replicas::ADDRESSES);
        cluster_ips.extend(replicas::addresses(listed).into_iter().map(IpAddr::V4));
        cluster_ips.sort();
        cluster_ips.dedup();
        let node_ports = items(&spec["ports"])
            .map(|port| &port["nodePort"])
            .chain([&spec["healthCheckNodePort"]])
            .filter_map(|port| u16::try_from(port.as_u64()?).ok())
            .filter(|port| *port != 0);
        Self {
            cluster_ips,
            node_ports: node_ports.collect(),
            selector: selector.unwrap_or_default(),
        }
    }

    /// Whether the Service has a selector and it matches `labels`.
    #[must_use]
    pub fn selects(&self, labels: &Labels) -> bool {
        !self.selector.is_empty() && labels.contains(&self.selector)
    }
}

impl PodView {
    fn read(pod: &Value) -> Self {
        let ready = condition(pod, "Ready");
        let tolerations: Vec<Toleration> =
            items(field(pod, "spec", "tolerations")).map(Toleration::read).collect();
        let node = text(field(pod, "spec", "nodeName"));
        let hostname = non_empty_text(field(pod, "spec", "hostname"));
        let requests = Requests::of_pod(&pod["spec"]);
        let host_ports: Vec<_> =
            long_running_containers(&pod["spec"]).flat_map(HostPort::of_container).collect();
        Self {
            constraints: constraints(pod, &requests, &host_ports),
            nominated: non_empty_text(field(pod, "status", "nominatedNodeName")).map(Into::into),
            node: (!node.is_empty()).then(|| node.into()),
            phase: Phase::parse(text(field(pod, "status", "phase"))),
            ready: ready.is_some_and(is_true),
            ready_since: ready.and_then(|condition| time(&condition["lastTransitionTime"])),
            lost: text(field(pod, "status", "reason")) == NODE_LOST,
            stranded: ready.is_some_and(|condition| condition["reason"] == STRANDED),
            fenced: field(pod, "metadata", "annotations")
                .get(FENCED)
                .is_some_and(|word| word == "true"),
            stays_unready: tolerated_or_default(&tolerations, NOT_READY),
            stays_unheard: tolerated_or_default(&tolerations, UNREACHABLE),
            requests,
            host_network: field(pod, "spec", "hostNetwork").as_bool().unwrap_or(false),
            ip: text(field(pod, "status", "podIP")).parse().ok(),
            named_ports: named_ports(&pod["spec"]),
            own_name: hostname.zip(non_empty_text(field(pod, "spec", "subdomain"))),
            host_ports,
        }
    }
}

/// Hashes the scheduling-related fields of a pod's spec. Pods from one template share the hash, so the scheduler needs
/// to parse these fields only once for all of them.
fn constraints(pod: &Value, requests: &Requests, ports: &[HostPort]) -> u64 {
    const FIELDS: [&str; 10] = [
        "affinity",
        "nodeSelector",
        "preemptionPolicy",
        "priority",
        "restartPolicy",
        "schedulerName",
        "schedulingGates",
        "schedulingGroup",
        "tolerations",
        "topologySpreadConstraints",
    ];
    let (spec, mut hasher) = (&pod["spec"], DefaultHasher::new());
    (requests, ports, FIELDS.map(|name| spec.get(name))).hash(&mut hasher);
    for volume in items(&spec["volumes"]) {
        (volume.get("persistentVolumeClaim"), volume.get("hostPath")).hash(&mut hasher);
        if volume.get("ephemeral").is_some() {
            field(pod, "metadata", "uid").hash(&mut hasher);
        }
    }
    hasher.finish()
}

fn back_within(annotations: &Value) -> Option<Duration> {
    match annotations.get(BACK_WITHIN)?.as_str()? {
        crate::grace::SHUTDOWN => Some(Duration::ZERO),
        within => duration::parse(within).ok(),
    }
}

/// The long-running containers of a pod: its regular containers and its sidecar init containers.
fn long_running_containers(spec: &Value) -> impl Iterator<Item = &Value> {
    let sidecars = items(&spec["initContainers"])
        .filter(|container| text(&container["restartPolicy"]) == "Always");
    items(&spec["containers"]).chain(sidecars)
}

fn named_ports(spec: &Value) -> Vec<(Box<str>, u16, Box<str>)> {
    long_running_containers(spec)
        .flat_map(|container| items(&container["ports"]))
        .filter_map(|port| {
            let number = u16::try_from(port["containerPort"].as_u64()?).ok()?;
            let protocol = port["protocol"].as_str().unwrap_or("TCP");
            Some((non_empty_text(&port["name"])?, number, protocol.into()))
        })
        .collect()
}

fn condition<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    items(field(object, "status", "conditions")).find(|condition| text(&condition["type"]) == name)
}

fn is_true(condition: &Value) -> bool {
    text(&condition["status"]) == "True"
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// `value.outer.inner`, null if either is missing.
fn field<'a>(value: &'a Value, outer: &str, inner: &str) -> &'a Value {
    value.get(outer).and_then(|outer| outer.get(inner)).unwrap_or(&Value::Null)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("")
}

/// The value as a string, if it is a non-empty string.
fn non_empty_text(value: &Value) -> Option<Box<str>> {
    let text = text(value);
    (!text.is_empty()).then(|| text.into())
}

/// A quantity as a string. JSON may also give it as a number.
fn amount(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => String::new(),
    }
}

fn time(value: &Value) -> Option<Millis> {
    value.as_str().and_then(Millis::parse)
}
