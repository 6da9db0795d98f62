//! Chooses the pod behind each address of a Compose service's replicas. Pure.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use super::{Catalog, Endpoint, Service};

impl Catalog {
    /// The addresses to which the service's name resolves, and the surplus ones that clients may still know.
    pub(crate) fn replica_addresses<'a>(
        &self,
        service: &'a Service,
    ) -> (&'a [Ipv4Addr], &'a [Ipv4Addr]) {
        let all = service.replica_addresses.as_slice();
        match self.holders(service).len() {
            0 => (all, &[]),
            replicas => all.split_at(replicas.min(all.len())),
        }
    }

    /// Each address that leads to a pod, with that pod's address. If its own pod takes no connections, or it has none,
    /// it leads to another replica.
    pub(crate) fn replica_targets(&self, service: &Service) -> Vec<(Ipv4Addr, Ipv4Addr)> {
        if service.replica_addresses.is_empty() {
            return Vec::new();
        }
        let serving = self
            .serving(self.endpoints_of(&service.key).collect(), |endpoint: &&Endpoint| endpoint);
        let holder = |name: &Arc<str>| {
            serving.iter().copied().find(|endpoint| endpoint.pod_name.as_ref() == Some(name))
        };
        let holders: Vec<Option<&Endpoint>> = self.holders(service).iter().map(holder).collect();
        let mut substitutes: Vec<&Endpoint> = holders.iter().flatten().copied().collect();
        if substitutes.is_empty() {
            substitutes.clone_from(&serving);
        }
        let target = |(index, address): (usize, &Ipv4Addr)| {
            let substitute = || substitutes.get(index.checked_rem(substitutes.len())?).copied();
            match holders.get(index).copied().flatten().or_else(substitute)?.address {
                IpAddr::V4(pod) => Some((*address, pod)),
                IpAddr::V6(_) => None,
            }
        };
        service.replica_addresses.iter().enumerate().filter_map(target).collect()
    }

    fn holders<'a>(&'a self, service: &'a Service) -> &'a [Arc<str>] {
        let mut lists = self.slices_of(&service.key).map(|slice| slice.holders.as_slice());
        lists.find(|list| !list.is_empty()).unwrap_or_default()
    }
}
