//! Converts API objects to the catalog's types.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node as WireNode, Service as WireService, ServicePort};
use k8s_openapi::api::discovery::v1::{Endpoint as WireEndpoint, EndpointPort, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;
use skiff_api::endpoints::{AWAITED, REPLICATED_VOLUMES};
use skiff_api::volume::flush;
use skiff_api::{BACK_WITHIN, Kind, Revision, WireType, replicas};
use skiff_client::Event;

use super::{
    ADDRESS_TYPE, ANNOTATION_PREFIX, Balancer, Catalog, Cidr, DirectRanges, Endpoint, Node, Port,
    Protocol, Reach, Service, ServiceKey, Slice, SlicePort, probe_address,
};
use crate::skipped;

/// The label that names a slice's service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// The label of a Service, and of its slices, that another program than the node routes.
const PROXY_NAME: &str = "service.kubernetes.io/service-proxy-name";

/// The label of the slices of a headless Service.
const HEADLESS: &str = "service.kubernetes.io/headless";

/// Kubernetes' default of `sessionAffinityConfig.clientIP.timeoutSeconds`.
const AFFINITY_DEFAULT_SECONDS: i32 = 10_800;

impl Catalog {
    /// Applies a watch event for a Service, EndpointSlice or Node. An object that cannot be parsed is logged and
    /// skipped, so that it does not affect the others.
    pub fn apply(&mut self, kind: Kind, event: Event) {
        skipped::forget(kind, &event);
        match event {
            Event::Restarted(all) => {
                forget_all(self, kind);
                for value in all {
                    put(self, kind, value);
                }
            }
            Event::Applied(value) => put(self, kind, value),
            Event::Deleted(value) => remove(self, kind, &value),
        }
    }
}

fn forget_all(catalog: &mut Catalog, kind: Kind) {
    if kind == Kind::Service {
        catalog.services.clear();
    } else if kind == Kind::EndpointSlice {
        catalog.slices.clear();
    } else if kind == Kind::Node {
        catalog.nodes.clear();
    }
}

fn put(catalog: &mut Catalog, kind: Kind, value: Value) {
    if kind == Kind::Service {
        if let Some(read) = typed::<WireService>(kind, value).and_then(service) {
            catalog.services.insert(read.key.clone(), Arc::new(read));
        }
    } else if kind == Kind::EndpointSlice {
        // Remove the old entry first: the slice may have moved to another service. This also advances the revision.
        remove(catalog, kind, &value);
        if let Some(read) = typed::<EndpointSlice>(kind, value).and_then(slice) {
            let key = (read.service.clone(), Arc::clone(&read.key.name));
            catalog.slices.insert(key, Arc::new(read));
        }
    } else if kind == Kind::Node
        && let Some(read) = typed::<WireNode>(kind, value).and_then(node)
    {
        catalog.nodes.insert(Arc::clone(&read.name), Arc::new(read));
    }
}

fn remove(catalog: &mut Catalog, kind: Kind, value: &Value) {
    let key = ServiceKey::of(value);
    if kind == Kind::Service {
        catalog.services.remove(&key);
    } else if kind == Kind::EndpointSlice {
        let version = value.pointer("/metadata/resourceVersion");
        catalog.revision = catalog.revision.max(revision(version.and_then(Value::as_str)));
        let found = catalog.slices_in(&key.namespace).find(|slice| slice.key == key);
        if let Some(service) = found.map(|slice| slice.service.clone()) {
            catalog.slices.remove(&(service, key.name));
        }
    } else if kind == Kind::Node {
        catalog.nodes.remove(&key.name);
    }
}

fn revision(resource_version: Option<&str>) -> Revision {
    let number = resource_version.and_then(|text| text.parse().ok());
    Revision(number.unwrap_or(0))
}

fn typed<T: WireType>(kind: Kind, value: Value) -> Option<T> {
    let name = ServiceKey::of(&value);
    let parsed = if kind == Kind::Node {
        skiff_api::typed(&skiff_api::routing::view(&value))
    } else {
        crate::used::parse(value)
    };
    parsed.inspect_err(|error| skipped::record(kind, name, error)).ok()
}

fn service(wire: WireService) -> Option<Service> {
    let balancer = Balancer::read(&wire);
    let labels = wire.metadata.labels.as_ref();
    let spec = wire.spec.unwrap_or_default();
    let of_type = spec.type_.as_deref().unwrap_or("ClusterIP");
    let addresses: Vec<IpAddr> = match &spec.cluster_ips {
        Some(all) if !all.is_empty() => parse_all(all),
        _ => parse_all(spec.cluster_ip.as_slice()),
    };
    let reach = match of_type {
        "ExternalName" => Reach::Name(spec.external_name.as_deref()?.into()),
        _ if spec.cluster_ip.as_deref() == Some("None") => Reach::Endpoints,
        _ => Reach::ClusterIp(addresses),
    };
    let external_ips = parse_all(spec.external_ips.as_deref().unwrap_or_default());
    let affinity = (spec.session_affinity.as_deref() == Some("ClientIP")).then(|| {
        let config = spec.session_affinity_config.and_then(|config| config.client_ip);
        let seconds = config.and_then(|config| config.timeout_seconds);
        let seconds = seconds.unwrap_or(AFFINITY_DEFAULT_SECONDS);
        Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
    });
    Some(Service {
        key: ServiceKey::new(wire.metadata.namespace.as_deref()?, wire.metadata.name.as_deref()?),
        reach,
        external_ips,
        has_other_proxy: labels.is_some_and(|labels| labels.contains_key(PROXY_NAME)),
        aliases: skiff_node_contract::alias::read(&wire.metadata),
        networks: skiff_api::isolation::shared_networks(
            labels.into_iter().flat_map(|all| all.keys()),
        ),
        replica_addresses: annotation(&wire.metadata, replicas::ADDRESSES)
            .map(replicas::addresses)
            .unwrap_or_default(),
        balancer,
        ports: spec.ports.iter().flatten().filter_map(port).collect(),
        affinity,
        internal_local: spec.internal_traffic_policy.as_deref() == Some("Local"),
        external_local: spec.external_traffic_policy.as_deref() == Some("Local"),
        publish_not_ready: spec.publish_not_ready_addresses == Some(true),
    })
}

fn annotation<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

fn port(wire: &ServicePort) -> Option<Port> {
    Some(Port {
        name: wire.name.as_deref().unwrap_or("").into(),
        protocol: protocol(wire.protocol.as_deref()),
        port: number(wire.port)?,
        node_port: wire.node_port.and_then(number),
        app_protocol: wire.app_protocol.as_deref().map(Into::into),
    })
}

fn slice(wire: EndpointSlice) -> Option<Slice> {
    let namespace = wire.metadata.namespace.as_deref()?;
    let labels = wire.metadata.labels.as_ref()?;
    let holders = annotation(&wire.metadata, replicas::HOLDERS);
    let volumes = annotation(&wire.metadata, REPLICATED_VOLUMES).unwrap_or_default();
    let service = labels.get(SERVICE_NAME)?;
    Some(Slice {
        key: ServiceKey::new(namespace, wire.metadata.name.as_deref()?),
        service: ServiceKey::new(namespace, service),
        ports: wire.ports.iter().flatten().filter_map(slice_port).collect(),
        endpoints: wire.endpoints.iter().filter_map(|wire| endpoint(wire, volumes)).collect(),
        awaited: annotation(&wire.metadata, AWAITED).map(Arc::from),
        is_unrouted: labels.contains_key(PROXY_NAME) || labels.contains_key(HEADLESS),
        holders: holders.into_iter().flat_map(|list| list.split(',')).map(Arc::from).collect(),
        revision: revision(wire.metadata.resource_version.as_deref()),
    })
}

fn slice_port(wire: &EndpointPort) -> Option<SlicePort> {
    Some(SlicePort {
        name: wire.name.as_deref().unwrap_or("").into(),
        protocol: protocol(wire.protocol.as_deref()),
        port: number(wire.port?)?,
    })
}

fn endpoint(wire: &WireEndpoint, volumes: &str) -> Option<Endpoint> {
    let conditions = wire.conditions.clone().unwrap_or_default();
    // A missing condition means ready. Manually created slices often omit it.
    let ready = conditions.ready.unwrap_or(true);
    let target = wire.target_ref.as_ref();
    let pod = target.filter(|target| target.kind.as_deref() == Some("Pod"));
    let text = |text: Option<&String>| text.map(|text| Arc::from(text.as_str()));
    let pod_uid = text(pod.and_then(|pod| pod.uid.as_ref()));
    let is_own = |entry: &&str| {
        entry.split_once('/').is_some_and(|(uid, _)| pod_uid.as_deref() == Some(uid))
    };
    Some(Endpoint {
        replicated_volumes: volumes.split(',').filter(is_own).map(Arc::from).collect(),
        // All addresses of an endpoint are equivalent, and Kubernetes uses only the first.
        address: wire.addresses.first()?.parse().ok()?,
        ready,
        serving: conditions.serving.unwrap_or(ready),
        terminating: conditions.terminating.unwrap_or(false),
        node: text(wire.node_name.as_ref()),
        hostname: text(wire.hostname.as_ref()),
        pod_uid,
        pod_name: text(pod.and_then(|pod| pod.name.as_ref())),
    })
}

fn node(wire: WireNode) -> Option<Node> {
    let status = wire.status.unwrap_or_default();
    let addresses = status.addresses.unwrap_or_default();
    let internal = addresses.iter().find(|address| address.type_ == "InternalIP");
    let annotations = wire.metadata.annotations.unwrap_or_default();
    let ours = annotations.iter().filter_map(|(name, value)| {
        let name = name.strip_prefix(ANNOTATION_PREFIX)?;
        Some((name.into(), value.as_str().into()))
    });
    let pod_cidr = wire.spec.and_then(|spec| spec.pod_cidr?.parse().ok());
    let ready = status.conditions.iter().flatten().find(|condition| condition.type_ == "Ready");
    let is_ready = ready.is_some_and(|ready| ready.status == "True");
    let flush = addresses.iter().find(|address| address.type_ == flush::ADDRESS_TYPE);
    let has_probe = is_ready
        && addresses.iter().any(|address| address.type_ == ADDRESS_TYPE)
        && !annotations.contains_key(BACK_WITHIN);
    let direct = addresses.iter().find(|address| address.type_ == DirectRanges::ADDRESS_TYPE);
    Some(Node {
        name: wire.metadata.name?.into(),
        address: internal.and_then(|address| address.address.parse().ok()),
        pod_cidr,
        is_ready,
        is_silent: ready.is_some_and(|ready| ready.status == "Unknown"),
        flush_address: flush.and_then(|entry| entry.address.parse().ok()),
        direct: match direct {
            Some(entry) => Some(DirectRanges::read(&entry.address)),
            // A node that has not written its status yet has tested nothing.
            None => addresses.is_empty().then(DirectRanges::default),
        },
        // Derive the address from the pod CIDR, so that a node cannot make other nodes ping arbitrary addresses.
        probe: if has_probe { pod_cidr.and_then(probe_address) } else { None },
        annotations: ours.collect(),
    })
}

fn protocol(text: Option<&str>) -> Protocol {
    text.and_then(Protocol::parse).unwrap_or_default()
}

fn number(port: i32) -> Option<u16> {
    u16::try_from(port).ok().filter(|port| *port != 0)
}

fn parse_all(texts: &[String]) -> Vec<IpAddr> {
    texts.iter().filter_map(|text| text.parse().ok()).collect()
}

/// The error for an invalid CIDR string.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid CIDR range; expected one like 10.42.0.0/16")]
pub struct ParseCidrError(String);

impl std::str::FromStr for Cidr {
    type Err = ParseCidrError;

    fn from_str(text: &str) -> Result<Self, ParseCidrError> {
        let refuse = || ParseCidrError(text.to_owned());
        let (address, prefix) = text.split_once('/').ok_or_else(refuse)?;
        let address: IpAddr = address.parse().map_err(|_| refuse())?;
        let prefix: u8 = prefix.parse().map_err(|_| refuse())?;
        IpNet::new(address, prefix).map_err(|_| refuse())?;
        Ok(Self::new(address, prefix))
    }
}

impl Cidr {
    /// The range with this prefix length that contains `address`.
    #[must_use]
    pub fn new(address: IpAddr, prefix: u8) -> Self {
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.min(bits);
        let address = IpNet::new_assert(address, prefix).network();
        Self { address, prefix }
    }

    /// Whether an address lies in the range.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        IpNet::new(self.address, self.prefix).is_ok_and(|range| range.contains(&address))
    }

    /// Whether all addresses of another range lie in this one.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.prefix <= other.prefix && self.contains(other.address)
    }

    /// The first host address of the range. The node's pod bridge has this address.
    #[must_use]
    pub fn gateway(&self) -> IpAddr {
        match self.address {
            IpAddr::V4(v4) => IpAddr::V4(v4.to_bits().saturating_add(1).into()),
            IpAddr::V6(v6) => IpAddr::V6(v6.to_bits().saturating_add(1).into()),
        }
    }
}

impl std::fmt::Display for Cidr {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix)
    }
}
