//! A node's parsed, immutable view of Services, EndpointSlices and Nodes. Pure. Cheap to clone and to compare with an
//! earlier version.

mod backends;
mod balancer;
mod direct;
mod outage;
mod read;
mod replicas;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_api::Revision;

pub use self::backends::{DrainState, Standing};
pub use self::balancer::Balancer;
pub use self::direct::DirectRanges;
pub use self::outage::Outage;
pub use self::snapshot::Snapshot;

/// The namespace and name of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ServiceKey {
    /// The namespace.
    pub namespace: Arc<str>,
    /// The name.
    pub name: Arc<str>,
}

impl ServiceKey {
    /// Creates a key from a namespace and a name.
    #[must_use]
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }

    /// The namespace and name of an API object. A missing field is read as empty.
    #[must_use]
    pub fn of(object: &Value) -> Self {
        let at = |path| object.pointer(path).and_then(Value::as_str).unwrap_or("");
        Self::new(at("/metadata/namespace"), at("/metadata/name"))
    }
}

/// Formats as `shop/cart`.
impl fmt::Display for ServiceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A transport protocol of a port.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Protocol {
    /// TCP, the default.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    /// Parses the upper-case name that API objects use.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text {
            "TCP" => Some(Self::Tcp),
            "UDP" => Some(Self::Udp),
            "SCTP" => Some(Self::Sctp),
            _ => None,
        }
    }

    /// The lower-case name, as used in nftables rules and SRV records.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

/// How a service is reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reach {
    /// Through its cluster IPs, the primary one first.
    ClusterIp(Vec<IpAddr>),
    /// Headless: its DNS name resolves to the endpoints.
    Endpoints,
    /// `ExternalName`: its DNS name is an alias for this name.
    Name(Arc<str>),
}

/// A parsed Service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// The service's namespace and name.
    pub key: ServiceKey,
    /// How the service is reached inside the cluster.
    pub reach: Reach,
    /// The service's `externalIPs`.
    pub external_ips: Vec<IpAddr>,
    /// Where a service of type LoadBalancer is reached, and by whom.
    #[serde(default)]
    pub balancer: Option<Box<Balancer>>,
    /// The service's ports.
    pub ports: Vec<Port>,
    /// The timeout of `sessionAffinity: ClientIP`, if enabled.
    pub affinity: Option<Duration>,
    /// `internalTrafficPolicy: Local`: cluster traffic goes only to endpoints on the client's node.
    pub internal_local: bool,
    /// `externalTrafficPolicy: Local`: external traffic goes only to endpoints on the receiving node, and keeps its
    /// source address.
    pub external_local: bool,
    /// `publishNotReadyAddresses`: DNS also returns endpoints that are not ready.
    pub publish_not_ready: bool,
    /// Its label `service.kubernetes.io/service-proxy-name` leaves its addresses to another program.
    #[serde(default)]
    pub has_other_proxy: bool,
    /// The additional DNS names from the annotation [`skiff_node_contract::alias::ALIASES`], in lower case.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<Arc<str>>,
    /// The networks of several Compose projects on which its names resolve too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<String>,
    /// The addresses of a Compose service's replicas, from [`skiff_api::replicas::ADDRESSES`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replica_addresses: Vec<Ipv4Addr>,
}

/// A port of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// The port's name. May be empty if the service has only one port.
    pub name: Arc<str>,
    /// The transport protocol.
    pub protocol: Protocol,
    /// The port number on the service's addresses.
    pub port: u16,
    /// The node port, if any.
    pub node_port: Option<u16>,
    /// `appProtocol`, for example `kubernetes.io/h2c`.
    pub app_protocol: Option<Arc<str>>,
}

/// A parsed EndpointSlice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slice {
    /// The slice's own namespace and name.
    pub key: ServiceKey,
    /// The service that the slice belongs to.
    pub service: ServiceKey,
    /// The ports, which apply to every endpoint.
    pub ports: Vec<SlicePort>,
    /// The endpoints.
    pub endpoints: Vec<Endpoint>,
    /// A label keeps it out of the nodes' rules. DNS and the gateway still use it.
    #[serde(default)]
    pub is_unrouted: bool,
    /// The name of each replica's pod, from [`skiff_api::replicas::HOLDERS`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holders: Vec<Arc<str>>,
    /// The value of [`skiff_api::endpoints::AWAITED`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited: Option<Arc<str>>,
    /// The slice's `resourceVersion`.
    #[serde(skip)]
    pub revision: Revision,
}

/// A port of a slice's endpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlicePort {
    /// The name of the corresponding service port.
    pub name: Arc<str>,
    /// The transport protocol.
    pub protocol: Protocol,
    /// The port number on the endpoints.
    pub port: u16,
}

/// One endpoint, usually a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// The endpoint's IP address. FQDN endpoints are ignored.
    pub address: IpAddr,
    /// The `ready` condition. With `publishNotReadyAddresses` it is true even for a terminating pod.
    pub ready: bool,
    /// The `serving` condition: the pod passes its readiness checks, even if it is terminating.
    pub serving: bool,
    /// The `terminating` condition.
    pub terminating: bool,
    /// The node that the endpoint runs on.
    pub node: Option<Arc<str>>,
    /// The endpoint's hostname, which forms a DNS name under the service's name.
    pub hostname: Option<Arc<str>>,
    /// The pod's UID, if the endpoint is a pod.
    pub pod_uid: Option<Arc<str>>,
    /// The pod's name, if the endpoint is a pod.
    pub pod_name: Option<Arc<str>>,
    /// The pod's entries in [`skiff_api::endpoints::REPLICATED_VOLUMES`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicated_volumes: Vec<Arc<str>>,
}

impl Endpoint {
    /// Whether the endpoint is among the first to receive new connections. A terminating pod is not, even with
    /// `publishNotReadyAddresses`, because its containers are about to be stopped.
    #[must_use]
    pub const fn accepts_new_connections(&self) -> bool {
        self.ready && !self.terminating
    }
}

/// An address and port that serves a service port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Backend {
    /// The endpoint's address.
    pub address: IpAddr,
    /// The endpoint's port.
    pub port: u16,
    /// The node that the endpoint runs on.
    pub node: Option<Arc<str>>,
    /// The pod's name, if the endpoint is a pod.
    pub pod_name: Option<Arc<str>>,
    /// The pod's UID, if the endpoint is a pod.
    pub pod_uid: Option<Arc<str>>,
    /// See [`Endpoint::replicated_volumes`].
    pub replicated_volumes: Vec<Arc<str>>,
    /// Why it gets connections.
    pub standing: Standing,
}

/// The fields of a Node that are needed to reach its pods.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The node's name.
    pub name: Arc<str>,
    /// The node's `InternalIP`.
    pub address: Option<IpAddr>,
    /// The node's pod CIDR, such as `10.42.3.0/24`.
    pub pod_cidr: Option<Cidr>,
    /// The annotations that start with [`ANNOTATION_PREFIX`], with the prefix removed. They say how to route to the
    /// node's pods.
    pub annotations: Vec<(Arc<str>, Arc<str>)>,
    /// The address that other nodes ping to check this node's pod network (its probe). Set only if a reply is expected:
    /// the node announces a probe, is ready, and its agent is not restarting.
    #[serde(skip)]
    pub probe: Option<Ipv4Addr>,
    /// The peers that the node has reached over a direct route. `None` if its agent does not test direct routes.
    #[serde(skip)]
    pub direct: Option<DirectRanges>,
    /// The condition `Ready`.
    #[serde(skip)]
    pub is_ready: bool,
    /// Whether that condition is unknown, because the servers do not hear from the node.
    #[serde(skip)]
    pub is_silent: bool,
    /// Where its agent flushes replicated volumes for a gateway, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flush_address: Option<SocketAddr>,
}

/// The prefix of the network annotations on Nodes.
pub const ANNOTATION_PREFIX: &str = "network.skiff.io/";

/// An IP address range in CIDR notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Cidr {
    /// The first address of the range.
    pub address: IpAddr,
    /// The prefix length in bits.
    pub prefix: u8,
}

/// All services, endpoints and nodes at one point in time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Catalog {
    services: OrdMap<ServiceKey, Arc<Service>>,
    /// Keyed by service, then by slice name.
    slices: OrdMap<(ServiceKey, Arc<str>), Arc<Slice>>,
    nodes: OrdMap<Arc<str>, Arc<Node>>,
    /// The nodes whose pods this node cannot reach, by its own checks. Their endpoints are used only if no others remain.
    pub cut_off: BTreeSet<Arc<str>>,
    /// Whether the initial list of every kind has been received.
    pub synced: bool,
    /// The catalog includes all endpoint changes up to this revision.
    pub revision: Revision,
}

impl Catalog {
    /// Looks up a service.
    #[must_use]
    pub fn service(&self, key: &ServiceKey) -> Option<&Arc<Service>> {
        self.services.get(key)
    }

    /// All services, by namespace and name.
    pub fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.values()
    }

    /// The services of a namespace.
    pub fn services_in<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Arc<Service>> {
        let first = ServiceKey::new(namespace, "");
        self.services
            .range(first..)
            .take_while(move |(key, _)| &*key.namespace == namespace)
            .map(|(_, service)| service)
    }

    /// The slices of a service.
    pub fn slices_of<'a>(
        &'a self,
        service: &'a ServiceKey,
    ) -> impl Iterator<Item = &'a Arc<Slice>> {
        self.slices
            .range((service.clone(), Arc::from(""))..)
            .take_while(move |((of, _), _)| of == service)
            .map(|(_, slice)| slice)
    }

    fn slices_in<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Arc<Slice>> {
        self.slices
            .range((ServiceKey::new(namespace, ""), Arc::from(""))..)
            .take_while(move |((of, _), _)| &*of.namespace == namespace)
            .map(|(_, slice)| slice)
    }

    /// All slices, by service.
    pub fn slices(&self) -> impl Iterator<Item = &Arc<Slice>> {
        self.slices.values()
    }

    /// All nodes, by name.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// All nodes by name, starting after `name` and wrapping around.
    pub fn nodes_after(&self, name: &Arc<str>) -> impl Iterator<Item = &Arc<Node>> {
        let later = (Bound::Excluded(Arc::clone(name)), Bound::Unbounded);
        let earlier = self.nodes.range::<_, Arc<str>>(..=Arc::clone(name));
        self.nodes.range::<_, Arc<str>>(later).chain(earlier).map(|(_, node)| node)
    }

    /// The names of the nodes that differ from those in an earlier catalog.
    #[must_use]
    pub fn nodes_changed_since(&self, before: &Self) -> Vec<Arc<str>> {
        before.nodes.diff(&self.nodes).map(|item| Arc::clone(changed_key(&item))).collect()
    }

    /// Looks up a node.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<&Arc<Node>> {
        self.nodes.get(name)
    }

    /// The services whose own fields or endpoints differ from those in an earlier catalog.
    #[must_use]
    pub fn changed_since(&self, before: &Self) -> BTreeSet<ServiceKey> {
        let services = before.services.diff(&self.services);
        let services = services.map(|item| changed_key(&item).clone());
        let slices = before.slices.diff(&self.slices);
        let slices = slices.map(|item| changed_key(&item).0.clone());
        let all = (self.cut_off != before.cut_off).then(|| self.services.keys().cloned());
        services.chain(slices).chain(all.into_iter().flatten()).collect()
    }

    /// The value of [`skiff_api::endpoints::AWAITED`] for a service.
    #[must_use]
    pub fn awaited<'a>(&'a self, service: &'a ServiceKey) -> Option<&'a Arc<str>> {
        self.slices_of(service).find_map(|slice| slice.awaited.as_ref())
    }

    /// Whether nothing is heard of a node, by the servers or by this node's own checks.
    #[must_use]
    pub fn is_silent(&self, node: &str) -> bool {
        self.cut_off.contains(node) || self.node(node).is_some_and(|node| node.is_silent)
    }

    pub(crate) fn is_cut_off(&self, endpoint: &Endpoint) -> bool {
        let node = endpoint.node.as_ref();
        node.is_some_and(|node| self.cut_off.contains(node))
    }
}

fn changed_key<'a, K, V>(item: &'a DiffItem<'_, '_, K, V>) -> &'a K {
    match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) => key,
        DiffItem::Update { new: (key, _), .. } => key,
    }
}

/// The longest pod CIDR prefix that leaves a spare address for the node's network probe (see [`probe_address`]).
pub(crate) const PREFIX_MAX: u8 = 28;

/// The type of the entry in a Node's `status.addresses` that announces the node's network probe. Older agents overwrite
/// that list, so a downgraded node stops announcing a probe.
pub const ADDRESS_TYPE: &str = "PodNetworkProbe";

/// The address of a node's network probe: the last usable one in the node's pod CIDR. Docker gives containers the
/// lowest free address, so they do not collide with the probe.
#[must_use]
pub fn probe_address(range: Cidr) -> Option<Ipv4Addr> {
    let IpAddr::V4(first) = range.address else {
        return None;
    };
    let host_bits = (range.prefix <= PREFIX_MAX).then(|| u32::MAX >> range.prefix)?;
    Some(Ipv4Addr::from_bits((first.to_bits() | host_bits) - 1))
}

/// The two further addresses of a probe. Nodes on its link always route the first directly and the second through
/// VXLAN, so that each path can be tested while pods use the other.
#[must_use]
pub fn trial_addresses(probe: Ipv4Addr) -> [Ipv4Addr; 2] {
    [1, 2].map(|below| Ipv4Addr::from_bits(probe.to_bits().saturating_sub(below)))
}
