//! The endpoints of a backend: load balancing, connection pools and ejection. There is one [`Upstream`] per backend,
//! and it survives rebuilds of the routing table.

mod demand;
mod endpoint;
mod h2;
mod http1;
mod resolve;
mod socket;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, RwLock};
use std::task::{Context, Poll};

use futures_util::future::{Fuse, FutureExt as _};
use skiff_api::usage::Traffic;
use skiff_network::Catalog;

use crate::balance::Tick;
use crate::balance::affinity::Affinity;
use crate::balance::eject::Outcome;
use crate::balance::pick::{self, Load};
use crate::balance::retry::Budget;
use crate::locks::{read, write};
use crate::route::Backend;

pub(crate) use demand::Hold;
pub(crate) use endpoint::Endpoint;
pub(crate) use h2::{Http2Body, Http2Connection, Stream};
pub(crate) use http1::{Http1Body, Http1Connection, Unsent};
pub use resolve::{BackendError, Pod, Protocol, Resolved, resolve};
pub(crate) use socket::{Socket, UpstreamSlots};

/// Maximum attempts to pick an endpoint that was not removed concurrently. Each repeat requires another endpoint
/// update, so reaching this limit indicates a bug.
const PICKS_MAX: u32 = 8;

/// A backend and its current endpoints.
#[derive(Debug)]
pub(crate) struct Upstream {
    pub(crate) backend: Backend,
    pub(crate) demand: demand::Demand,
    state: RwLock<Arc<State>>,
    retries: AtomicU32,
}

/// The endpoints, or why there are none.
#[derive(Debug)]
struct State {
    protocol: Protocol,
    endpoints: Vec<Arc<Endpoint>>,
    /// When the oldest endpoint was added.
    oldest: Tick,
    error: Option<BackendError>,
    is_suspected: bool,
}

/// A request's use of an endpoint. It counts toward the endpoint's load until dropped.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) protocol: Protocol,
    /// Whether the backend has no other endpoint.
    pub(crate) is_only: bool,
    /// See [`Resolved::is_suspected`].
    pub(crate) is_suspected: bool,
    /// Set if the response is a stream.
    stream_end: Option<StreamEnd>,
}

/// Completes when a stream is to be cut.
struct StreamEnd(Fuse<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>);

impl fmt::Debug for StreamEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StreamEnd")
    }
}

impl Upstream {
    /// Creates an upstream without endpoints. `update_endpoints` adds them.
    pub(crate) fn new(backend: Backend) -> Self {
        Self {
            backend,
            demand: demand::Demand::new(),
            state: RwLock::new(Arc::new(State::empty())),
            retries: AtomicU32::new(Budget::default().0),
        }
    }

    /// Updates the endpoints from the catalog. After this returns, removed endpoints get no new requests and their
    /// pooled connections are closed. Returns whether anything has changed.
    pub(crate) fn update_endpoints(&self, catalog: &Catalog, workers: usize, now: Tick) -> bool {
        let service = &self.backend.service;
        let mut all = catalog.slices_of(service).flat_map(|slice| &slice.endpoints);
        let is_ready = all.any(|endpoint| endpoint.accepts_new_connections());
        // A request that finds no endpoint must already know that it may wait.
        self.demand.observe(catalog.awaited(service), is_ready);
        let has_changed = self.replace_endpoints(catalog, workers, now);
        let state = self.state();
        self.demand.set_ready(is_ready || state.is_suspected);
        self.demand.set_leaving(state.endpoints.iter().any(|endpoint| endpoint.pod.is_leaving));
        has_changed
    }

    /// Samples the backend's traffic for the gateway's report to the servers. `None` if the backend has no autoscaler.
    pub(crate) fn traffic(&self) -> Option<Traffic> {
        let is_busy = |endpoint: &Arc<Endpoint>| endpoint.has_requests();
        self.demand.traffic(|| self.state().endpoints.iter().any(is_busy))
    }

    fn replace_endpoints(&self, catalog: &Catalog, workers: usize, now: Tick) -> bool {
        let before = self.state();
        let (resolved, error) = match resolve(catalog, &self.backend) {
            Ok(resolved) => (resolved, None),
            Err(error) => (Resolved::default(), Some(error)),
        };
        let is_same = before.protocol == resolved.protocol
            && before.error == error
            && before.is_suspected == resolved.is_suspected;
        let pods = before.endpoints.iter().map(|endpoint| (&endpoint.address, &endpoint.pod));
        if is_same && pods.eq(resolved.pods.iter().map(|(address, pod)| (address, pod))) {
            return false;
        }
        let kept =
            if before.protocol == resolved.protocol { before.endpoints.as_slice() } else { &[] };
        // Skip slow start if there were no endpoints before, because all of them are equally new.
        let since = if before.endpoints.is_empty() { 0 } else { now };
        let endpoint = |(address, pod): (SocketAddr, Pod)| {
            let known = kept.iter().find(|known| known.address == address && known.pod == pod);
            known.cloned().unwrap_or_else(|| Arc::new(Endpoint::new(address, pod, since, workers)))
        };
        let endpoints: Vec<_> = resolved.pods.into_iter().map(endpoint).collect();
        let is_removed =
            |endpoint: &&Arc<Endpoint>| !endpoints.iter().any(|kept| Arc::ptr_eq(kept, endpoint));
        let removed: Vec<_> = before.endpoints.iter().filter(is_removed).collect();
        // Publish the new state before retiring endpoints, so that a request that picked a retired one can pick again.
        self.set_state(State::new(resolved.protocol, endpoints, error, resolved.is_suspected));
        for endpoint in removed {
            endpoint.retire();
        }
        true
    }

    /// Removes all endpoints and closes their pooled connections, once no route uses this backend. Requests that were
    /// already routed here find no endpoint.
    pub(crate) fn retire(&self) {
        let before = self.state();
        self.set_state(State::empty());
        for endpoint in &before.endpoints {
            endpoint.retire();
        }
    }

    /// Closes pooled connections that have been idle too long.
    pub(crate) fn sweep(&self, now: Tick) {
        for endpoint in &self.state().endpoints {
            endpoint.sweep(now);
        }
    }

    pub(crate) fn protocol(&self) -> Protocol {
        read(&self.state).protocol
    }

    /// Whether a session cookie refers to one of this backend's endpoints.
    pub(crate) fn has(&self, endpoint: Affinity) -> bool {
        let state = read(&self.state);
        state.endpoints.iter().any(|other| endpoint.refers_to(other.address))
    }

    pub(crate) fn has_endpoints(&self) -> bool {
        !read(&self.state).endpoints.is_empty()
    }

    /// Picks an endpoint for a request. Prefers the endpoint that `affinity` selects, unless that one is removed,
    /// ejected or equal to `avoid`.
    pub(crate) fn pick(
        &self,
        (now, slow_start): (Tick, Tick),
        avoid: Option<SocketAddr>,
        affinity: Option<Affinity>,
    ) -> Result<Lease, BackendError> {
        for _ in 0..PICKS_MAX {
            // Hold the read lock instead of cloning the `Arc`, whose reference count all workers would contend on.
            let state = read(&self.state);
            let at = |index: usize| match state.endpoints.get(index) {
                Some(endpoint) => endpoint.load(),
                None => Load { open: u32::MAX, since: 0, ejected_until: Tick::MAX },
            };
            let avoid = avoid.and_then(|address| {
                state.endpoints.iter().position(|endpoint| endpoint.address == address)
            });
            let times = (now, pick::slow_start(slow_start, now, state.oldest));
            let known = affinity.and_then(|affinity| {
                let fit = |position| at(position).ejected_until <= now && avoid != Some(position);
                affinity.choose(state.endpoints.iter().map(|endpoint| endpoint.address), fit)
            });
            let count = state.endpoints.len();
            let chosen = known.or_else(|| pick::choose(count, at, times, avoid, rand::random));
            let Some(endpoint) = chosen.and_then(|index| state.endpoints.get(index)) else {
                let error = state.error.clone();
                return Err(error.unwrap_or(BackendError::NoEndpoints));
            };
            endpoint.enter();
            let lease = Lease {
                endpoint: Arc::clone(endpoint),
                protocol: state.protocol,
                is_only: count == 1,
                is_suspected: state.is_suspected,
                stream_end: None,
            };
            // If the endpoint was retired concurrently, a newer state exists. Pick again from that.
            if !lease.endpoint.is_retired() {
                return Ok(lease);
            }
        }
        Err(BackendError::NoEndpoints)
    }

    /// Records the outcome of a request, which may eject the endpoint.
    pub(crate) fn record_outcome(&self, lease: &Lease, outcome: Outcome, now: Tick) {
        lease.endpoint.record_outcome(outcome, now, || {
            let state = self.state();
            let all = &state.endpoints;
            let others = all.iter().filter(|endpoint| !Arc::ptr_eq(endpoint, &lease.endpoint));
            let out = others.filter(|endpoint| endpoint.load().ejected_until > now).count();
            (out, all.len())
        });
    }

    /// Adds one request's share to the retry budget.
    pub(crate) fn earn_retry(&self) {
        let earn = |saved| {
            let more = Budget(saved).earn().0;
            // The budget is usually full. Skip the atomic write in that case.
            (more != saved).then_some(more)
        };
        self.change_budget(earn);
    }

    /// Takes one retry from the budget. Returns `false` if the budget is exhausted.
    pub(crate) fn spend_retry(&self) -> bool {
        self.change_budget(|saved| Some(Budget(saved).spend()?.0))
    }

    fn change_budget(&self, change: impl Fn(u32) -> Option<u32>) -> bool {
        let order = Ordering::Relaxed;
        self.retries.fetch_update(order, order, change).is_ok()
    }

    pub(crate) fn current_endpoints(&self) -> Vec<Arc<Endpoint>> {
        read(&self.state).endpoints.clone()
    }

    /// For each endpoint: its address, its requests in flight, and whether it is ejected.
    pub(crate) fn endpoints(&self, now: Tick) -> Vec<(SocketAddr, u32, bool)> {
        let state = self.state();
        state
            .endpoints
            .iter()
            .map(|endpoint| {
                let load = endpoint.load();
                (endpoint.address, load.open, load.ejected_until > now)
            })
            .collect()
    }

    fn state(&self) -> Arc<State> {
        Arc::clone(&read(&self.state))
    }

    fn set_state(&self, next: State) {
        *write(&self.state) = Arc::new(next);
    }
}

impl State {
    fn new(
        protocol: Protocol,
        endpoints: Vec<Arc<Endpoint>>,
        error: Option<BackendError>,
        is_suspected: bool,
    ) -> Self {
        let since = endpoints.iter().map(|endpoint| endpoint.load().since);
        Self { protocol, oldest: since.min().unwrap_or(0), endpoints, error, is_suspected }
    }

    fn empty() -> Self {
        let error = Some(BackendError::NoEndpoints);
        Self::new(Protocol::default(), Vec::new(), error, false)
    }
}

impl Lease {
    /// Notes that the response has no foreseeable end, so that a stopping pod does not wait for it.
    pub(crate) fn become_stream(&mut self, upstream: &Upstream) {
        let end: Pin<Box<dyn Future<Output = ()> + Send + Sync>> =
            Box::pin(upstream.demand.end_of_streams());
        if self.stream_end.replace(StreamEnd(end.fuse())).is_none() {
            self.endpoint.begin_stream();
        }
    }

    /// Ready if this is a stream, and its pod must stop before other requests can go on.
    pub(crate) fn poll_cut(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.stream_end.as_mut().map_or(Poll::Pending, |end| end.0.poll_unpin(context))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.stream_end.is_some() {
            self.endpoint.end_stream();
        }
        self.endpoint.leave();
    }
}
