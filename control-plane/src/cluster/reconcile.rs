//! Leader loop for Raft membership: promotes learners that have caught up, and cleans up after interrupted joins and
//! removals.

use std::time::Duration;

use skiff_store::MemberChange;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::Cluster;
use crate::cluster::members::agreement::{ConditionTimers, Step, next_step};
use crate::cluster::members::of;

/// Interval between membership checks. It is short compared with the delays before a promotion or cleanup, which are a
/// second or more.
const INTERVAL: Duration = Duration::from_millis(250);

/// Runs the loop whenever this server is the leader, until `stop` is cancelled.
pub async fn run(cluster: Cluster, stop: CancellationToken) {
    let reconciling = async {
        let mut leadership = cluster.store().leadership();
        while leadership.wait_for(|leads| *leads).await.is_ok() {
            let deposed = async { leadership.wait_for(|leads| !*leads).await.is_ok() };
            tokio::select! {
                () = reconcile_forever(&cluster) => {}
                ended = deposed => if !ended { return },
            }
        }
    };
    stop.run_until_cancelled(reconciling).await;
}

/// Reconciles the membership periodically until the future is dropped.
async fn reconcile_forever(cluster: &Cluster) {
    let mut ticker = tokio::time::interval(INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut sightings = ConditionTimers::default();
    let begun = Instant::now();
    loop {
        ticker.tick().await;
        // Skip this pass if a membership change is in progress.
        let Ok(_changing) = cluster.0.changing.try_lock() else {
            continue;
        };
        let store = cluster.store();
        let (members, status) = (of(&store.state()), store.status());
        if let Some(step) = next_step(&members, &status, &mut sightings, begun.elapsed()) {
            // A failed step is retried by the next pass.
            if let Err(why) = cluster.apply_step(step).await {
                tracing::warn!(?step, why, "membership change failed; will retry");
            }
        }
    }
}

impl Cluster {
    async fn apply_step(&self, step: Step) -> Result<(), String> {
        let change = match step {
            Step::Promote(id) => MemberChange::Promote(id),
            Step::RemoveLearner(id) => MemberChange::Remove(id),
            Step::DropEntry(id) => {
                tracing::info!(
                    member = id,
                    "dropping the list entry of a server that is not in the Raft group"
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
