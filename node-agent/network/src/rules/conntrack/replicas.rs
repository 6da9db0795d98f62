//! Decides which conntrack entries for the addresses of a Compose service's replicas are stale. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use super::super::services::v4;
use crate::catalog::{Catalog, ServiceKey};

/// The pods that the flows to one address may lead to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::rules) struct Pods {
    /// The one that gets new connections.
    target: Option<Ipv4Addr>,
    /// All that still exist.
    listed: BTreeSet<Ipv4Addr>,
}

impl Pods {
    /// Whether a flow to `pod` must end. An established TCP connection stays for as long as its pod.
    pub(super) fn is_stale(&self, pod: Ipv4Addr, is_established: bool) -> bool {
        if is_established { !self.listed.contains(&pod) } else { self.target != Some(pod) }
    }
}

/// The addresses of these services that have changed since `before`, or all of them without it.
pub(in crate::rules) fn changed<'a>(
    before: Option<&Catalog>,
    now: &Catalog,
    services: impl Iterator<Item = &'a ServiceKey>,
) -> BTreeMap<Ipv4Addr, Pods> {
    let mut changed = BTreeMap::new();
    for key in services {
        let former = before.map(|before| pods(before, key)).unwrap_or_default();
        let current = pods(now, key);
        for address in former.keys().filter(|address| !current.contains_key(address)) {
            changed.entry(*address).or_default();
        }
        changed.extend(
            current.into_iter().filter(|(address, pods)| former.get(address) != Some(pods)),
        );
    }
    changed
}

fn pods(catalog: &Catalog, key: &ServiceKey) -> BTreeMap<Ipv4Addr, Pods> {
    let Some(service) = catalog.service(key) else {
        return BTreeMap::new();
    };
    let targets: BTreeMap<_, _> = catalog.replica_targets(service).into_iter().collect();
    let pods = |address: &Ipv4Addr| Pods {
        target: targets.get(address).copied(),
        listed: catalog.endpoints_of(key).filter_map(|endpoint| v4(endpoint.address)).collect(),
    };
    service.replica_addresses.iter().map(|address| (*address, pods(address))).collect()
}
