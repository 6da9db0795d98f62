//! The two HorizontalPodAutoscaler loops: one collects metrics and scales, the other scales targets up from zero when
//! requests arrive.

use std::time::{Duration, Instant};

use skiff_engine::autoscale::{self, Figures, Memory};
use skiff_engine::{Outcome, Write};
use skiff_store::Store;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::{BATCH, Heard, RETRY, propose, stamper};
use crate::nodes::Caller;

/// Interval between scaling decisions. Nodes are queried only if an autoscaler exists.
const PACE: Duration = Duration::from_secs(5);
/// Attempts to scale up from zero per gateway report; controllers may be writing to the target concurrently.
const WAKE_TRIES: usize = 5;

/// Runs both loops until the future is dropped.
pub(super) async fn run(store: Store, heard: Heard) {
    tokio::join!(scale(&store, &heard), wake(&store, &heard));
}

async fn scale(store: &Store, heard: &Heard) {
    let (began, mut memory) = (Instant::now(), Memory::default());
    let mut pace = interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        pace.tick().await;
        let (nodes, duties) = autoscale::needs(&store.state());
        heard.gateways.assign(duties);
        let figures = Figures {
            usage: heard.nodes.measure(nodes, Caller::Server).await,
            traffic: heard.gateways.traffic(),
            clock: began.elapsed(),
        };
        let writes = autoscale::pass(&store.state(), &figures, &mut memory, &mut stamper());
        write(store, &writes).await;
    }
}

async fn wake(store: &Store, heard: &Heard) {
    loop {
        heard.gateways.held().await;
        for _ in 0..WAKE_TRIES {
            let writes = autoscale::wake(&store.state(), &heard.gateways.traffic(), &mut stamper());
            let is_done = write(store, &writes).await;
            sleep(RETRY).await;
            if is_done {
                break;
            }
        }
    }
}

/// Returns whether all writes were applied.
async fn write(store: &Store, writes: &[Write]) -> bool {
    let mut is_done = true;
    for batch in writes.chunks(BATCH) {
        let outcomes = propose(store, batch.to_vec()).await;
        is_done &= outcomes.is_ok_and(|all| all.iter().all(|one| matches!(one, Outcome::Done(_))));
    }
    is_done
}
