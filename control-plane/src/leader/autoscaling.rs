//! The two HorizontalPodAutoscaler loops: one collects metrics and scales, the other scales targets up from zero when
//! requests arrive.

use std::time::{Duration, Instant};

use skiff_engine::controllers::workloads::autoscale::{
    self, AutoscaleMetrics, AutoscalerHistories,
};
use skiff_engine::{Outcome, Write};
use skiff_store::Store;
use tokio::time::sleep;

use super::adapters::Adapters;
use super::extensions::Extensions;
use super::{BATCH, LiveReports, RETRY, propose};
use crate::nodes::Caller;
use crate::util::{stamper, ticker};

/// Interval between scaling decisions. Nodes are queried only if an autoscaler exists.
const INTERVAL: Duration = Duration::from_secs(5);
/// Number of attempts to scale a target up from zero after a gateway reports waiting requests. An attempt fails if a
/// controller writes to the target concurrently.
const WAKE_TRIES: usize = 5;

/// Runs both loops until the future is dropped.
pub(super) async fn run(store: Store, reports: LiveReports, extensions: Extensions) {
    let adapters = Adapters::new(extensions);
    tokio::join!(scale(&store, &reports, adapters), wake(&store, &reports));
}

async fn scale(store: &Store, reports: &LiveReports, mut adapters: Adapters) {
    let (began, mut memory) = (Instant::now(), AutoscalerHistories::default());
    let published = reports.gateways.publish_duties();
    let mut ticker = ticker(INTERVAL);
    loop {
        ticker.tick().await;
        let (nodes, duties) = autoscale::needs(&store.state());
        published.set(duties);
        let metrics = AutoscaleMetrics {
            adapters: adapters.poll().await,
            usage: reports.nodes.measure(nodes, Caller::Server).await,
            traffic: reports.gateways.traffic(),
            clock: began.elapsed(),
        };
        let writes = autoscale::pass(&store.state(), &metrics, &mut memory, &mut stamper());
        write(store, &writes).await;
    }
}

async fn wake(store: &Store, reports: &LiveReports) {
    loop {
        reports.gateways.held().await;
        for _ in 0..WAKE_TRIES {
            let writes =
                autoscale::wake(&store.state(), &reports.gateways.traffic(), &mut stamper());
            let is_done = write(store, &writes).await;
            sleep(RETRY).await;
            if is_done {
                break;
            }
        }
    }
}

/// Proposes the writes in batches and returns whether all were applied.
async fn write(store: &Store, writes: &[Write]) -> bool {
    let mut is_done = true;
    for batch in writes.chunks(BATCH) {
        let outcomes = propose(store, batch.to_vec()).await;
        is_done &=
            outcomes.is_ok_and(|all| all.iter().all(|outcome| matches!(outcome, Outcome::Done(_))));
    }
    is_done
}
