//! Leader loop for Raft membership: promotes learners that have caught up, and cleans up after interrupted joins and
//! removals.

use std::time::Duration;

use skiff_store::MemberChange;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Cluster;
use crate::cluster::members::agreement::{ConditionTimers, MembershipChange, next_step};
use crate::cluster::members::of;
use crate::util::ticker;

/// Interval between membership checks. It is short compared with the delays before a promotion or cleanup, which are a
/// second or more.
const INTERVAL: Duration = Duration::from_millis(250);

/// Runs the loop whenever this server is the leader, until `stop` is cancelled.
pub async fn run(cluster: Cluster, stop: CancellationToken) {
    crate::util::while_leading(cluster.store(), &stop, || reconcile_forever(&cluster)).await;
}

/// Reconciles the membership periodically until the future is dropped.
async fn reconcile_forever(cluster: &Cluster) {
    let mut ticker = ticker(INTERVAL);
    let mut timers = ConditionTimers::default();
    let begun = Instant::now();
    loop {
        ticker.tick().await;
        // Skip this pass if a membership change is in progress.
        let Ok(_changing) = cluster.0.changing.try_lock() else {
            continue;
        };
        let store = cluster.store();
        let (members, status) = (of(&store.state()), store.status());
        if let Some(step) = next_step(&members, &status, &mut timers, begun.elapsed()) {
            // A failed step is retried by the next pass.
            if let Err(why) = cluster.apply_step(step).await {
                tracing::warn!(?step, why, "membership change failed; will retry");
            }
        }
    }
}

impl Cluster {
    async fn apply_step(&self, step: MembershipChange) -> Result<(), String> {
        let change = match step {
            MembershipChange::Promote(id) => MemberChange::Promote(id),
            MembershipChange::RemoveLearner(id) => MemberChange::Remove(id),
            MembershipChange::DropEntry(id) => {
                tracing::info!(
                    member = id,
                    "removing a server from the member list because it is not in the Raft group"
                );
                return self.drop_entry(id).await.map_err(|status| status.message);
            }
        };
        let changed = self.store().change_members(change).await;
        changed.map_err(|err| err.to_string())?;
        tracing::info!(?change, "changed the Raft membership");
        Ok(())
    }
}
