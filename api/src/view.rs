//! The small parsed summary that is kept beside an object's bytes: what the loops ask all the time.
//! Everything else is decoded from the bytes when it is needed.

mod takes;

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
use crate::taint::{NOT_READY, Taint, Toleration, UNREACHABLE, patience};
use crate::time::Millis;
use crate::webhook::Webhook;

pub use takes::{HostPort, Requests};

/// The annotation of a Node whose agent ended in order: within what time it expects to be back, as
/// `300s`. Its pods are not replaced before. The next agent removes it.
pub const BACK_WITHIN: &str = "skiff.io/back-within";

/// The word in a pod's `status.reason` for a pod that is replaced because nothing is heard of its
/// node. Its agent removes it. Kubernetes' word.
pub const NODE_LOST: &str = "NodeLost";

/// The reason of `Ready=False` for a pod that has lost a container while its node's engine is away:
/// nothing can restart it there.
pub const STRANDED: &str = "ContainerRuntimeDown";

/// The part of `metadata` that the loops need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    /// The identity of this life of the object.
    pub uid: Uid,
    /// Counts the changes of `spec`.
    pub generation: i64,
    /// When it was created.
    pub created: Millis,
    /// Its labels.
    pub labels: Labels,
    /// The objects that it depends on.
    pub owners: Vec<Owner>,
    /// Who must agree before it may go.
    pub finalizers: Vec<Box<str>>,
    /// Set once somebody asked for its deletion.
    pub deletion: Option<Deletion>,
}

impl Meta {
    /// The owner that controls this object, if one does.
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
    /// The owner's kind, as written: it may be one that is not served here, also if another group has
    /// one of the same name.
    pub kind: Box<str>,
    /// Its name.
    pub name: Box<str>,
    /// Its uid.
    pub uid: Uid,
    /// Whether it manages this object.
    pub controller: bool,
    /// Whether foreground deletion of the owner waits for this object.
    pub blocks: bool,
}

/// A deletion under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// `deletionTimestamp`: when it is due, which is the request's time plus the grace.
    pub due: Millis,
    /// `deletionGracePeriodSeconds`.
    pub grace: Duration,
}

/// What else is remembered, by kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum View {
    /// Of a pod.
    Pod(PodView),
    /// Of a node.
    Node(NodeView),
    /// Of a service.
    Service(ServiceView),
    /// Of a CustomResourceDefinition.
    Definition(Arc<Definition>),
    /// A configuration of admission webhooks.
    Webhooks(Arc<[Webhook]>),
    /// Nothing more.
    Other,
}

/// `status.phase` of a pod.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "Kubernetes' own words")]
pub enum Phase {
    #[default]
    Pending,
    Running,
    Succeeded,
    Failed,
    Unknown,
}

impl Phase {
    /// Whether the pod's containers have ended for good.
    #[must_use]
    pub const fn is_terminal(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed)
    }

    /// The word on the wire.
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
    /// The `Ready` condition.
    pub ready: bool,
    /// Since when the `Ready` condition has its value.
    pub ready_since: Option<Millis>,
    /// `status.reason` is [`NODE_LOST`].
    pub lost: bool,
    /// The reason of the `Ready` condition is [`STRANDED`].
    pub stranded: bool,
    /// The annotation [`FENCED`] is true.
    pub fenced: bool,
    /// For how long it stays on a node whose agent says that it is not ready; `None` for ever.
    pub stays_unready: Option<Duration>,
    /// For how long it stays on a node of which nothing is heard; `None` for ever.
    pub stays_unheard: Option<Duration>,
    /// What it asks of its node.
    pub requests: Requests,
    /// `spec.hostNetwork`: its address is its node's.
    pub host_network: bool,
    /// `status.podIP`.
    pub ip: Option<IpAddr>,
    /// Ports that have a name: name, number and protocol.
    pub named_ports: Vec<(Box<str>, u16, Box<str>)>,
    /// `spec.hostname` and `spec.subdomain`, if it has both: its own name below a service's.
    pub own_name: Option<(Box<str>, Box<str>)>,
    /// Ports taken on the node.
    pub host_ports: Vec<HostPort>,
    /// `status.nominatedNodeName`.
    pub nominated: Option<Arc<str>>,
    /// A hash of all in `spec` that decides where it may run. It is never stored or sent.
    pub constraints: u64,
}

/// Summary of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeView {
    /// The `Ready` condition is True.
    pub ready: bool,
    /// The `DiskPressure` condition is True.
    pub disk_pressure: bool,
    /// `spec.unschedulable`: cordoned.
    pub unschedulable: bool,
    /// `spec.taints`.
    pub taints: Vec<Taint>,
    /// `spec.podCIDR`.
    pub pod_cidr: Option<Box<str>>,
    /// [`BACK_WITHIN`]: its agent was stopped and is expected back. Zero if its host is shutting down.
    pub back_within: Option<Duration>,
    /// The first `InternalIP` of `status.addresses`: where others reach it.
    pub address: Option<IpAddr>,
    /// The hashes of the keys that its name belongs to, the newest first; see [`PUBLIC_KEY`].
    pub public_keys: Vec<Box<str>>,
}

/// Summary of a service: what is taken by it, and which pods are behind it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceView {
    /// Its addresses inside the cluster; none for headless ones and other names.
    pub cluster_ips: Vec<IpAddr>,
    /// Its ports at every node's addresses.
    pub node_ports: Vec<u16>,
    /// `spec.selector`: the labels of the pods behind it. Without any, its endpoints are somebody
    /// else's business.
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
            owners: items(&meta["ownerReferences"]).map(Owner::read).collect(),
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
    /// The owner's kind, if it is one that is served.
    #[must_use]
    pub fn served_kind(&self) -> Option<Kind> {
        Kind::in_group(&self.group, &self.kind)
    }

    fn read(owner: &Value) -> Self {
        let version = text(&owner["apiVersion"]);
        Self {
            group: version
                .split_once('/')
                .map_or("", |(group, _)| group)
                .into(),
            kind: text(&owner["kind"]).into(),
            name: text(&owner["name"]).into(),
            uid: Uid::from(text(&owner["uid"])),
            controller: owner["controller"].as_bool().unwrap_or(false),
            blocks: owner["blockOwnerDeletion"].as_bool().unwrap_or(false),
        }
    }
}

impl View {
    /// Whether objects of a kind have a summary.
    pub(crate) const fn is_of(kind: Kind) -> bool {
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
                unschedulable: field(object, "spec", "unschedulable")
                    .as_bool()
                    .unwrap_or(false),
                taints: items(field(object, "spec", "taints"))
                    .filter_map(Taint::read)
                    .collect(),
                pod_cidr: some_text(field(object, "spec", "podCIDR")),
                back_within: back_within(field(object, "metadata", "annotations")),
                address: items(field(object, "status", "addresses"))
                    .find(|address| text(&address["type"]) == "InternalIP")
                    .and_then(|address| text(&address["address"]).parse().ok()),
                public_keys: public_keys(field(object, "metadata", "annotations")),
            }),
            Kind::MutatingWebhookConfiguration | Kind::ValidatingWebhookConfiguration => {
                Self::Webhooks(Webhook::read_all(object))
            }
            Kind::Service => Self::Service(ServiceView::read(&object["spec"])),
            Kind::CustomResourceDefinition => Definition::read(object)
                .map_or(Self::Other, |found| Self::Definition(Arc::new(found))),
            _ => Self::Other,
        }
    }
}

fn public_keys(annotations: &Value) -> Vec<Box<str>> {
    let keys = text(annotations.get(PUBLIC_KEY).unwrap_or(&Value::Null))
        .split(',')
        .map(str::trim);
    keys.filter(|key| !key.is_empty()).map(Into::into).collect()
}

impl ServiceView {
    fn read(spec: &Value) -> Self {
        let named = text(&spec["type"]) == "ExternalName";
        let selector = (!named).then(|| Labels::from_json(spec.get("selector")));
        let first = std::iter::once(&spec["clusterIP"]);
        let mut cluster_ips: Vec<IpAddr> = first
            .chain(items(&spec["clusterIPs"]))
            .filter_map(|ip| text(ip).parse().ok())
            .collect();
        cluster_ips.sort();
        cluster_ips.dedup();
        let node_ports = items(&spec["ports"])
            .filter_map(|port| u16::try_from(port["nodePort"].as_u64()?).ok())
            .filter(|port| *port != 0);
        Self {
            cluster_ips,
            node_ports: node_ports.collect(),
            selector: selector.unwrap_or_default(),
        }
    }

    /// Whether the pods behind it are found by their labels, and these are among them.
    #[must_use]
    pub fn selects(&self, labels: &Labels) -> bool {
        !self.selector.is_empty() && labels.contains(&self.selector)
    }
}

impl PodView {
    fn read(pod: &Value) -> Self {
        let ready = condition(pod, "Ready");
        let tolerations = items(field(pod, "spec", "tolerations")).map(Toleration::read);
        let tolerations: Vec<Toleration> = tolerations.collect();
        let node = text(field(pod, "spec", "nodeName"));
        let requests = Requests::of_pod(&pod["spec"]);
        let host_ports: Vec<_> = lasting(&pod["spec"])
            .flat_map(HostPort::of_container)
            .collect();
        Self {
            constraints: constraints(pod, &requests, &host_ports),
            nominated: some_text(field(pod, "status", "nominatedNodeName")).map(Into::into),
            node: (!node.is_empty()).then(|| node.into()),
            phase: Phase::parse(text(field(pod, "status", "phase"))),
            ready: ready.is_some_and(is_true),
            ready_since: ready.and_then(|condition| time(&condition["lastTransitionTime"])),
            lost: text(field(pod, "status", "reason")) == NODE_LOST,
            stranded: ready.is_some_and(|condition| condition["reason"] == STRANDED),
            fenced: field(pod, "metadata", "annotations")
                .get(FENCED)
                .is_some_and(|word| word == "true"),
            stays_unready: patience(&tolerations, NOT_READY),
            stays_unheard: patience(&tolerations, UNREACHABLE),
            requests,
            host_network: field(pod, "spec", "hostNetwork").as_bool().unwrap_or(false),
            ip: text(field(pod, "status", "podIP")).parse().ok(),
            named_ports: named_ports(&pod["spec"]),
            own_name: some_text(field(pod, "spec", "hostname")).zip(some_text(field(
                pod,
                "spec",
                "subdomain",
            ))),
            host_ports,
        }
    }
}

/// Hashes what the scheduler reads of a pod's spec, so that it reads one pod for all of a template.
fn constraints(pod: &Value, requests: &Requests, ports: &[HostPort]) -> u64 {
    const FIELDS: [&str; 9] = [
        "affinity",
        "nodeSelector",
        "preemptionPolicy",
        "priority",
        "schedulerName",
        "schedulingGates",
        "schedulingGroup",
        "tolerations",
        "topologySpreadConstraints",
    ];
    let (spec, mut hasher) = (&pod["spec"], DefaultHasher::new());
    (requests, ports, FIELDS.map(|name| spec.get(name))).hash(&mut hasher);
    for volume in items(&spec["volumes"]) {
        volume.get("persistentVolumeClaim").hash(&mut hasher);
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

/// The containers that run all the time: init containers that go on running are among them.
fn lasting(spec: &Value) -> impl Iterator<Item = &Value> {
    let sidecars = items(&spec["initContainers"])
        .filter(|container| text(&container["restartPolicy"]) == "Always");
    items(&spec["containers"]).chain(sidecars)
}

fn named_ports(spec: &Value) -> Vec<(Box<str>, u16, Box<str>)> {
    lasting(spec)
        .flat_map(|container| items(&container["ports"]))
        .filter_map(|port| {
            let number = u16::try_from(port["containerPort"].as_u64()?).ok()?;
            let protocol = port["protocol"].as_str().unwrap_or("TCP");
            Some((some_text(&port["name"])?, number, protocol.into()))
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
    value
        .get(outer)
        .and_then(|outer| outer.get(inner))
        .unwrap_or(&Value::Null)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("")
}

/// A text that is there and not empty.
fn some_text(value: &Value) -> Option<Box<str>> {
    let text = text(value);
    (!text.is_empty()).then(|| text.into())
}

/// A quantity may be written as a number.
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
