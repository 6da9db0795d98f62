//! Chooses the endpoints that receive a service's new connections. Pure.

use std::sync::Arc;

use skiff_api::Revision;

use super::{Backend, Catalog, Endpoint, Port, ServiceKey, Slice, SlicePort};

impl Catalog {
    /// The sorted, distinct backends of a service port. These are the ready, non-terminating endpoints or, if there are
    /// none, the terminating ones that still serve or are published. Those that are cut off come last.
    #[must_use]
    pub fn backends(&self, service: &ServiceKey, port: &Port) -> Vec<Backend> {
        self.reachable_first(&Vec::from_iter(self.slices_of(service)), port)
    }

    /// Like [`Self::backends`], for the nodes' rules.
    pub(crate) fn routed_backends(&self, service: &ServiceKey, port: &Port) -> Vec<Backend> {
        self.reachable_first(&self.routed_slices(service), port)
    }

    /// Like [`Self::routed_backends`], but considers only the endpoints on `node`.
    #[must_use]
    pub fn backends_on(&self, node: &str, service: &ServiceKey, port: &Port) -> Vec<Backend> {
        let slices = self.routed_slices(service);
        backends_among(&slices, port, |one| one.node.as_deref() == Some(node))
    }

    fn routed_slices<'a>(&'a self, service: &'a ServiceKey) -> Vec<&'a Arc<Slice>> {
        let slices = self.slices_of(service);
        slices.filter(|slice| !slice.is_unrouted).collect()
    }

    fn reachable_first(&self, slices: &[&Arc<Slice>], port: &Port) -> Vec<Backend> {
        let reachable = backends_among(slices, port, |one| !self.is_cut_off(one));
        if reachable.is_empty() {
            return backends_among(slices, port, |_| true);
        }
        reachable
    }

    /// Whether a terminating pod still receives new connections as an endpoint. If not, the result holds the revision
    /// that every node must apply before the pod can stop.
    #[must_use]
    pub fn drain_state(&self, namespace: &str, pod_uid: &str) -> DrainState {
        let mut last: Option<Revision> = None;
        for slice in self.slices_in(namespace) {
            let is_pod = |endpoint: &&Endpoint| endpoint.pod_uid.as_deref() == Some(pod_uid);
            for endpoint in slice.endpoints.iter().filter(is_pod) {
                if endpoint.accepts_new_connections() {
                    return DrainState::StillReceiving;
                }
                last = last.max(Some(slice.revision));
            }
        }
        last.map_or(DrainState::NoEndpoint, DrainState::DrainingSince)
    }
}

/// How far a pod's removal from its services has progressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainState {
    /// The pod is in no EndpointSlice.
    NoEndpoint,
    /// Some slice still directs new connections to the pod.
    StillReceiving,
    /// As of this revision, no slice directs new connections to the pod.
    DrainingSince(Revision),
}

fn backends_among(
    slices: &[&Arc<Slice>],
    port: &Port,
    is_candidate: impl Fn(&Endpoint) -> bool,
) -> Vec<Backend> {
    let ready = pick(slices, port, |one| {
        one.accepts_new_connections() && is_candidate(one)
    });
    if !ready.is_empty() {
        return ready;
    }
    pick(slices, port, |one| {
        one.is_last_resort() && is_candidate(one)
    })
}

fn pick(slices: &[&Arc<Slice>], port: &Port, wanted: impl Fn(&Endpoint) -> bool) -> Vec<Backend> {
    let mut found = Vec::new();
    for slice in slices {
        let at = |of: &&SlicePort| of.name == port.name && of.protocol == port.protocol;
        for number in slice.ports.iter().filter(at).map(|port| port.port) {
            let wanted = slice.endpoints.iter().filter(|endpoint| wanted(endpoint));
            found.extend(wanted.map(|endpoint| Backend {
                address: endpoint.address,
                port: number,
                node: endpoint.node.clone(),
                pod_name: endpoint.pod_name.clone(),
            }));
        }
    }
    found.sort();
    found.dedup_by(|a, b| (a.address, a.port) == (b.address, b.port));
    found
}
