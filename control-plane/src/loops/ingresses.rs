//! The loop that writes into the status of Ingresses where clients reach the gateways.

use std::time::{Duration, Instant};

use skiff_api::Millis;
use skiff_engine::Stamper;
use skiff_engine::plan::ingress_statuses;
use skiff_store::Store;
use tokio::time::MissedTickBehavior;

use super::{BATCH, propose};
use crate::network::gateways::Gateways;

/// Gateways report as often: looking more often would show nothing new.
const PACE: Duration = Duration::from_secs(2);

/// How long a new leader listens before it writes: each gateway has told by then, so that none is
/// taken for gone.
const LISTEN: Duration = Duration::from_secs(6);

/// Runs until it is dropped.
pub(super) async fn run(store: Store, gateways: Gateways) {
    tokio::time::sleep(LISTEN).await;
    let mut pace = tokio::time::interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        pace.tick().await;
        let state = store.state();
        let reached = gateways.reached(&state, Instant::now());
        let mut stamper = Stamper::new(Millis::from(jiff::Timestamp::now()), rand::random());
        let mut writes = ingress_statuses(&state, &reached, &mut stamper);
        // The rest is still to be done at the next pass.
        writes.truncate(BATCH);
        if !writes.is_empty() && propose(&store, writes).await.is_err() {
            tracing::debug!("the addresses of gateways are written later");
        }
    }
}
