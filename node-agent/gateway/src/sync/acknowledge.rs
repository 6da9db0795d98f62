//! Tells the agents of deleted pods when they may send the stop signal: once the gateway has applied the removal, and the
//! pod has finished the requests that it had.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::Revision;
use tokio::sync::watch;

use crate::balance::Tick;
use crate::serve::upstream::Endpoint;

/// For how long a removed endpoint's requests are reported, in milliseconds. No agent waits longer.
const WATCH_MAX_MS: Tick = 30_000;

/// How often the requests are counted during that time. Polling adds no cost to a request.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The uids of some pods.
pub type PodUids = BTreeSet<Arc<str>>;

/// The channels on which a gateway reports how far it has followed the endpoints.
#[derive(Debug)]
pub struct Applied {
    /// The revision whose endpoints are in use.
    pub revision: watch::Sender<Revision>,
    /// The pods that it has removed, and at which it still has requests. Streams and WebSockets do not count.
    pub finishing: watch::Sender<PodUids>,
}

/// The removed endpoints that had requests when they were last counted, each with the time of its removal.
#[derive(Default)]
pub(super) struct Removed(Vec<(Arc<Endpoint>, Tick)>);

impl Removed {
    /// Adds those of the former endpoints that a change has removed.
    pub(super) fn extend(&mut self, before: Vec<Arc<Endpoint>>, now: Tick) {
        let retired = before.into_iter().filter(|endpoint| endpoint.is_retired());
        self.0.extend(retired.map(|endpoint| (endpoint, now)));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Publishes the pods before the revision, so that no reader takes a pod for finished that has only just been removed.
    pub(super) fn publish(&mut self, revision: Revision, to: &Applied, now: Tick) {
        self.0.retain(|(endpoint, since)| {
            endpoint.has_requests_that_end() && now.saturating_sub(*since) < WATCH_MAX_MS
        });
        let pods: PodUids =
            self.0.iter().filter_map(|(endpoint, _)| endpoint.pod.uid.clone()).collect();
        to.finishing.send_if_modified(|known| std::mem::replace(known, pods) != *known);
        to.revision.send_if_modified(|applied| {
            let is_newer = revision > *applied;
            *applied = revision.max(*applied);
            is_newer
        });
    }
}
