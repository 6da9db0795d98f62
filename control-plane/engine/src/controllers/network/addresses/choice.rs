//! Reads which address a Service asks for: from its own fields, or from the annotations of other load balancers. A
//! restriction that Skiff cannot honour must never lead to the nodes' public addresses.

use serde_json::Value;
use skiff_api::address::POOL;
use skiff_api::json::annotation;
use skiff_objects::{AnyObject as _, Service};

/// Annotations that name addresses.
const ADDRESSES: [&str; 8] = [
    "metallb.io/loadBalancerIPs",
    "metallb.universe.tf/loadBalancerIPs",
    "kube-vip.io/loadbalancerIPs",
    "lbipam.cilium.io/ips",
    "io.cilium/lb-ipam-ips",
    "projectcalico.org/loadBalancerIPs",
    "purelb.io/addresses",
    "service.beta.kubernetes.io/azure-load-balancer-ipv4",
];

/// Annotations that name a pool.
const POOLS: [&str; 5] = [
    "metallb.io/address-pool",
    "metallb.universe.tf/address-pool",
    "projectcalico.org/ipv4pools",
    "purelb.io/service-group",
    "eip.openelb.kubesphere.io/v1alpha2",
];

/// Parts of the names of providers' annotations that choose a network or limit the clients.
const RESTRICTIONS: [&str; 18] = [
    "balancer-internal",
    "internal-load-balancer",
    "network-load-balancer.oraclecloud.com/internal",
    "balancer-private",
    "hetzner.cloud/disable-public-network",
    "hetzner.cloud/private-ipv4",
    "balancer-security-group",
    "balancer-allow-rules",
    "balancer-deny-rules",
    "balancer-firewall",
    "balancer-acl-id",
    "balancer-allowed-sources",
    "balancer-eip-allocations",
    "load-balancer-ip-addresses",
    "azure-allowed-",
    "azure-pip-name",
    "kube-vip.io/serviceInterface",
    "balancer-subnets",
];

/// Values that make a load balancer private, in an annotation such as `…/load-balancer-type`.
const PRIVATE: [&str; 3] = ["internal", "intranet", "private"];

/// A requested value, and the field or annotation that has it. The value is empty if nothing is requested.
#[derive(Clone, Copy)]
pub(super) struct Named<'a> {
    pub(super) source: &'a str,
    pub(super) value: &'a str,
}

/// What a Service says about its address.
#[derive(Clone, Copy)]
pub(super) struct Choice<'a> {
    pub(super) address: Named<'a>,
    pub(super) pool: Named<'a>,
    /// An annotation that cannot be honoured.
    pub(super) restriction: Option<&'a str>,
}

impl<'a> Choice<'a> {
    /// Without the annotations of other load balancers.
    pub(super) fn own(service: &'a Service) -> Self {
        Self {
            address: Named { source: "loadBalancerIP", value: service.spec().load_balancer_ip() },
            pool: Named { source: POOL, value: annotation(service, POOL) },
            restriction: None,
        }
    }

    /// By the annotations of other load balancers. `None` if there are none, or the own fields take precedence.
    pub(super) fn foreign(service: &'a Service) -> Option<Self> {
        let own = Self::own(service);
        if !own.address.value.is_empty() || !own.pool.value.is_empty() {
            return None;
        }
        let (address, pool) = (first(service, &ADDRESSES), first(service, &POOLS));
        let is_placed = address.or(pool).is_some();
        let restriction = restriction(service);
        (is_placed || restriction.is_some()).then_some(Self {
            address: address.unwrap_or(own.address),
            pool: pool.unwrap_or(own.pool),
            restriction,
        })
    }
}

/// Whether a Service asks for one certain address.
#[must_use]
pub fn requests_address(service: &Service) -> bool {
    let choice = Choice::foreign(service).unwrap_or(Choice::own(service));
    !choice.address.value.is_empty()
}

/// The first of these annotations, with the first entry of its list that is no IPv6 address.
fn first<'a>(service: &'a Value, names: &[&'static str]) -> Option<Named<'a>> {
    names.iter().find_map(|source| {
        let list = annotation(service, source).trim();
        let mut entries =
            list.split(',').map(|entry| entry.trim().trim_matches(['[', ']', '"', ' ']));
        let value = entries.find(|entry| !entry.is_empty() && !entry.contains(':')).unwrap_or(list);
        (!value.is_empty()).then_some(Named { source, value })
    })
}

fn restriction(service: &Value) -> Option<&str> {
    let restricts = |(name, value): &(&str, &Value)| {
        let value = value.as_str().unwrap_or_default().trim();
        let is = |word: &str| value.eq_ignore_ascii_case(word);
        let is_listed = RESTRICTIONS.iter().any(|part| name.contains(part));
        (is_listed && !is("") && !is("false"))
            || (name.contains("balancer") && PRIVATE.into_iter().any(is))
    };
    service.metadata().annotations().entries().find(restricts).map(|(name, _)| name)
}
