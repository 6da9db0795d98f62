//! Chooses the endpoints that receive a service's new connections. Pure.

use std::sync::Arc;

use skiff_api::Revision;

use super::{Backend, Catalog, Endpoint, Port, ServiceKey, Slice, SlicePort};

/// Why an endpoint gets new connections, from the best reason to the worst. Only the best ones that a service has do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// It is ready.
    #[default]
    Ready,
    /// It is terminating, but still serves or is published.
    Leaving,
    /// It was ready until its node went silent.
    Suspected,
}

impl Standing {
    /// `None` if the endpoint gets no connections.
    const fn of(endpoint: &Endpoint) -> Option<Self> {
        if endpoint.accepts_new_connections() {
            Some(Self::Ready)
        } else if endpoint.terminating && (endpoint.serving || endpoint.ready) {
            Some(Self::Leaving)
        } else if endpoint.serving {
            Some(Self::Suspected)
        } else {
            None
        }
    }
}

impl Catalog {
    /// The sorted, distinct backends of a service port. These are the endpoints of the best [`Standing`]. Those that are
    /// cut off come last.
    #[must_use]
    pub fn backends(&self, service: &ServiceKey, port: &Port) -> Vec<Backend> {
        self.backends_among(self.slices_of(service), port, |_| true)
    }

    /// Like [`Self::backends`], for the nodes' rules.
    pub(crate) fn routed_backends(&self, service: &ServiceKey, port: &Port) -> Vec<Backend> {
        self.backends_among(self.routed_slices(service), port, |_| true)
    }

    /// Like [`Self::routed_backends`], but considers only the endpoints on `node`.
    #[must_use]
    pub fn backends_on(&self, node: &str, service: &ServiceKey, port: &Port) -> Vec<Backend> {
        let is_local = |endpoint: &Endpoint| endpoint.node.as_deref() == Some(node);
        self.backends_among(self.routed_slices(service), port, is_local)
    }

    /// The endpoints of all of a service's slices.
    pub(crate) fn endpoints_of<'a>(
        &'a self,
        service: &'a ServiceKey,
    ) -> impl Iterator<Item = &'a Endpoint> {
        self.slices_of(service).flat_map(|slice| &slice.endpoints)
    }

    fn routed_slices<'a>(
        &'a self,
        service: &'a ServiceKey,
    ) -> impl Iterator<Item = &'a Arc<Slice>> {
        self.slices_of(service).filter(|slice| !slice.is_unrouted)
    }

    fn backends_among<'a>(
        &self,
        slices: impl Iterator<Item = &'a Arc<Slice>>,
        port: &Port,
        is_candidate: impl Fn(&Endpoint) -> bool,
    ) -> Vec<Backend> {
        let mut candidates = Vec::new();
        for slice in slices {
            let is_wanted = |of: &&SlicePort| of.name == port.name && of.protocol == port.protocol;
            for number in slice.ports.iter().filter(is_wanted).map(|port| port.port) {
                let endpoints = slice.endpoints.iter().filter(|endpoint| is_candidate(endpoint));
                candidates.extend(endpoints.map(|endpoint| (endpoint, number)));
            }
        }
        let mut found: Vec<Backend> = self
            .serving(candidates, |(endpoint, _)| endpoint)
            .into_iter()
            .map(|(endpoint, port)| Backend {
                address: endpoint.address,
                port,
                node: endpoint.node.clone(),
                pod_name: endpoint.pod_name.clone(),
                pod_uid: endpoint.pod_uid.clone(),
                replicated_volumes: endpoint.replicated_volumes.clone(),
                standing: Standing::of(endpoint).unwrap_or_default(),
            })
            .collect();
        found.sort();
        found.dedup_by(|a, b| (a.address, a.port) == (b.address, b.port));
        found
    }

    /// Keeps the candidates whose endpoints get new connections.
    pub(super) fn serving<T>(
        &self,
        mut candidates: Vec<T>,
        endpoint: impl Fn(&T) -> &Endpoint,
    ) -> Vec<T> {
        let rank = |candidate: &T| {
            let endpoint = endpoint(candidate);
            let standing = Standing::of(endpoint)?;
            Some((standing == Standing::Suspected, self.is_cut_off(endpoint), standing))
        };
        let best = candidates.iter().filter_map(rank).min();
        candidates.retain(|candidate| best.is_some() && rank(candidate) == best);
        candidates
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

    /// Whether one of a pod's services has no endpoint left that accepts new connections.
    #[must_use]
    pub fn leaves_gap(&self, namespace: &str, pod_uid: &str) -> bool {
        let is_pod = |endpoint: &Endpoint| endpoint.pod_uid.as_deref() == Some(pod_uid);
        self.slices_in(namespace)
            .filter(|slice| slice.endpoints.iter().any(is_pod))
            .any(|slice| !self.endpoints_of(&slice.service).any(Endpoint::accepts_new_connections))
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
