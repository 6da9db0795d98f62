//! Leader loop for Raft membership: gives and takes votes, cleans up after interrupted joins and removals, and records
//! the node of the only voter.

use std::time::Duration;

use skiff_engine::policy::servers;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Cluster, upgrade};
use crate::cluster::members::agreement::{ConditionTimers, MembershipChange, next_step};
use crate::cluster::members::of;
use crate::util::{stamper, ticker};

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
        let (state, status) = (store.state(), store.status());
        let (members, is_upgrading) = (of(&state), upgrade::pending(&state).is_some());
        let voter = members.get(&status.member).filter(|_| status.voters.len() == 1);
        let node = voter.and_then(|voter| servers::node_of(&state, &voter.name, &voter.address));
        if let Some(write) = servers::set_voter_node(&state, node, &mut stamper())
            && let Err(why) = cluster.propose(vec![write]).await
        {
            tracing::debug!(%why, "cannot record the node of the only voter; will retry");
        }
        let step = next_step(&members, &status, is_upgrading, &mut timers, begun.elapsed());
        if let Some(step) = step
            && let Err(why) = cluster.apply_step(step).await
        {
            tracing::warn!(?step, why, "membership change failed; will retry");
        }
    }
}

impl Cluster {
    async fn apply_step(&self, step: MembershipChange) -> Result<(), String> {
        let change = match step {
            MembershipChange::Group(change) => change,
            MembershipChange::Transfer(id) => {
                let _paused = self.write_pause().begin().await;
                let moved = self.store().transfer_leadership(Some(id)).await;
                return moved.map(drop).map_err(|err| err.to_string());
            }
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
