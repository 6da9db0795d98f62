//! The fencing loop. A fenced pod may run only while its node holds a lease from the leader. This loop grants those
//! leases in response to heartbeats, and deletes fenced pods whose lease has expired. One loop does both, so that no
//! lease is granted for a pod that is being deleted.

use std::time::Instant;

use skiff_engine::controllers::LeaseGrantor;
use skiff_store::Store;
use skiff_util::ticks::next_tick;

use super::{HEALTH_INTERVAL, LiveReports, log_failure};
use crate::util::stamper;

/// Runs the loop until the future is dropped.
pub(super) async fn run(store: Store, reports: LiveReports) {
    let nodes = &reports.nodes;
    let (mut grantor, mut granting_in, begun) = (LeaseGrantor::default(), 0, Instant::now());
    loop {
        next_tick(HEALTH_INTERVAL).await;
        let has_fenced_pods = |_: &u64| store.state().fenced_pods().next().is_some();
        let Some(term) = store.leads_in().filter(has_fenced_pods) else {
            continue;
        };
        if std::mem::replace(&mut granting_in, term) != term {
            grantor = LeaseGrantor::default();
        }
        let sent = nodes.sent();
        // The linearizable read proves that this server was still the leader when the heartbeats in `sent` arrived.
        let state = store.read().await.ok();
        let Some(state) = state.filter(|_| store.leads_in() == Some(term)) else {
            continue;
        };
        let fencing = grantor.reconcile(&state, &sent, begun.elapsed(), &mut stamper());
        for (node, grant) in &fencing.grants {
            nodes.grant(node, grant);
        }
        if !fencing.writes.is_empty() {
            // A refused write is retried by the next iteration.
            log_failure(store.propose_in(term, fencing.writes).await).ok();
        }
    }
}
