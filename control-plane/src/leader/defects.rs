//! The loop that reports stored objects with a malformed quantity, in the log and as Events.

use std::time::Duration;

use skiff_engine::policy::defects;
use skiff_store::Store;

use super::{BATCH, propose};
use crate::util::stamper;

/// Interval between reports; well within the hour for which an Event is kept.
const INTERVAL: Duration = Duration::from_secs(600);
/// The scan parses most objects. In a large cluster it waits until the agents have moved to the new leader.
const DELAY_PER_OBJECT: Duration = Duration::from_millis(1);

/// Runs the loop until the future is dropped.
pub(super) async fn run(store: Store) {
    let objects = store.state().len();
    tokio::time::sleep(DELAY_PER_OBJECT.mul_f64(objects as f64)).await;
    loop {
        let state = store.state();
        let scan = move || super::panics::catch(|| defects::scan(&state));
        let Ok(scanned) = tokio::task::spawn_blocking(scan).await else {
            return;
        };
        let reports = scanned.unwrap_or_else(|panic| panic.resume());
        if reports.is_empty() {
            // Admission on this leader rejects malformed quantities, so no new ones can appear and no further scan is
            // needed during its term.
            return std::future::pending().await;
        }
        for batch in reports.chunks(BATCH) {
            let (state, mut stamper) = (store.state(), stamper());
            let mut events = Vec::new();
            for report in batch {
                tracing::warn!(object = %report.object.key(), "{}", report.message);
                events.extend(report.event(&state, &mut stamper));
            }
            if !events.is_empty() && propose(&store, events).await.is_err() {
                break;
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
