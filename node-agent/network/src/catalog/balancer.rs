//! The load balancer's part of a Service: the addresses in its status, and the clients that may use them.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service as WireService;
use serde::{Deserialize, Serialize};

use super::{Cidr, Protocol};

/// The older form of `loadBalancerSourceRanges`, which charts still use.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

/// Where a service of type LoadBalancer is reached, and by whom.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Balancer {
    /// The addresses that belong to the service: from a pool, or from another controller.
    pub addresses: Vec<IpAddr>,
    /// The ports that nodes serve on their own addresses, each with the node's address.
    pub node_ports: Vec<(IpAddr, Protocol, u16)>,
    /// The clients that may connect; `None` allows all.
    pub source_ranges: Option<Vec<Cidr>>,
}

impl Balancer {
    /// `None` for other types of service.
    pub(super) fn read(wire: &WireService) -> Option<Box<Self>> {
        let spec = wire.spec.as_ref()?;
        if spec.type_.as_deref() != Some("LoadBalancer") {
            return None;
        }
        let mut balancer = Self::default();
        let status = wire.status.as_ref().and_then(|status| status.load_balancer.as_ref());
        for entry in status.iter().flat_map(|status| status.ingress.iter().flatten()) {
            let Some(address) = entry.ip.as_ref().and_then(|ip| ip.parse().ok()) else {
                continue;
            };
            // Skiff lists ports only for a node's own address.
            let Some(ports) = entry.ports.as_ref().filter(|_| spec.load_balancer_class.is_none())
            else {
                balancer.addresses.push(address);
                continue;
            };
            balancer.node_ports.extend(ports.iter().filter_map(|port| {
                Some((address, Protocol::parse(&port.protocol)?, u16::try_from(port.port).ok()?))
            }));
        }
        let mut ranges: Vec<&str> =
            spec.load_balancer_source_ranges.iter().flatten().map(String::as_str).collect();
        let annotation = wire.metadata.annotations.as_ref().and_then(|all| all.get(SOURCE_RANGES));
        if let Some(annotation) =
            annotation.filter(|text| ranges.is_empty() && !text.trim().is_empty())
        {
            ranges.extend(annotation.split(','));
        }
        // A range that cannot be parsed allows nobody.
        let parsed = ranges.iter().filter_map(|range| range.trim().parse().ok());
        balancer.source_ranges = (!ranges.is_empty()).then(|| parsed.collect());
        Some(Box::new(balancer))
    }
}
