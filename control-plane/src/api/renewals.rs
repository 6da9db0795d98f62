//! Gives a watch of Leases the renewals of the nodes' Leases, which are heartbeats and never pass through the store.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_api::{Key, Kind, Object, Revision};
use skiff_engine::Change;
use skiff_store::Store;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use super::Call;
use crate::nodes::{Nodes, lease};

/// Half of a Lease's duration, so that a watcher never sees a healthy node's Lease expire.
const PERIOD: Duration = Duration::from_secs(lease::DURATION_SECONDS / 2);

pub(super) struct Renewals {
    store: Store,
    nodes: Nodes,
    ticker: Interval,
    /// The Leases as the watcher has last seen them.
    known: BTreeMap<Key, Object>,
}

impl Renewals {
    /// `None` unless the call watches Leases in the nodes' namespace or in all.
    pub(super) fn of(call: &Call) -> Option<Self> {
        let namespace = call.target.namespace.as_deref();
        if call.target.kind() != Kind::Lease
            || namespace.is_some_and(|name| name != lease::NAMESPACE)
        {
            return None;
        }
        let mut ticker = interval_at(Instant::now() + PERIOD, PERIOD);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut renewals = Self {
            store: call.api.store.clone(),
            nodes: call.api.nodes.clone(),
            ticker,
            known: BTreeMap::new(),
        };
        renewals.known = renewals.current();
        Some(renewals)
    }

    /// Completes when [`Self::changes`] should be called; never without renewals.
    pub(super) async fn due(this: Option<&mut Self>) {
        match this {
            Some(renewals) => drop(renewals.ticker.tick().await),
            None => std::future::pending().await,
        }
    }

    /// What has changed since the last call. `revision` is one from which the watcher can resume.
    pub(super) fn changes(&mut self, revision: Revision) -> Vec<Change> {
        let current = self.current();
        let mut before = std::mem::replace(&mut self.known, current);
        let mut changes = Vec::new();
        for (key, lease) in &self.known {
            let was = before.remove(key);
            if was.as_ref().map(Object::body) != Some(lease.body()) {
                let now = Some(lease.clone().with_revision(revision));
                changes.push(Change { revision, was, now });
            }
        }
        changes.extend(before.into_values().map(|lease| Change {
            revision,
            was: Some(lease),
            now: None,
        }));
        changes
    }

    fn current(&self) -> BTreeMap<Key, Object> {
        self.nodes
            .leases(&self.store.state())
            .into_iter()
            .map(|lease| (lease.key().clone(), lease))
            .collect()
    }
}
