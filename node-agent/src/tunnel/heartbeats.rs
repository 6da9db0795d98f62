//! The heartbeat stream. Sends one line immediately, one per interval, and an extra one whenever the node has applied
//! newer endpoints.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, Stream};
use hyper::body::Frame;
use serde_json::json;
use skiff_api::Revision;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use crate::runtime::RuntimeError;

/// Minimum delay before an extra heartbeat. Rollouts change endpoints in bursts, and a later heartbeat covers all
/// earlier changes.
const EXTRA_BEAT_GAP: Duration = Duration::from_millis(50);

struct Heartbeats {
    agent_id: String,
    seq: u64,
    ticker: Interval,
    applied: watch::Receiver<Revision>,
    last: Instant,
}

/// The heartbeat lines of one connection. The first is sent when the stream is first polled.
pub(super) fn stream(
    agent_id: String,
    period: Duration,
    applied: watch::Receiver<Revision>,
) -> impl Stream<Item = Result<Frame<Bytes>, RuntimeError>> + Send + use<> {
    stream::unfold(None, move |beats| {
        let (agent_id, applied) = (agent_id.clone(), applied.clone());
        async move {
            let mut beats = beats.unwrap_or_else(|| Heartbeats {
                agent_id,
                seq: 0,
                ticker: interval(period),
                applied,
                last: Instant::now(),
            });
            let line = beats.next().await;
            Some((Ok(Frame::data(Bytes::from(line))), Some(beats)))
        }
    })
}

fn interval(period: Duration) -> Interval {
    let mut ticker = tokio::time::interval(period);
    // After the machine was paused, send one heartbeat instead of all the missed ones.
    ticker.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticker
}

impl Heartbeats {
    async fn next(&mut self) -> String {
        tokio::select! {
            biased;
            _ = self.ticker.tick() => {}
            () = revision_changed(&mut self.applied, self.last + EXTRA_BEAT_GAP) => {}
        }
        let Revision(applied) = *self.applied.borrow_and_update();
        let sent = crate::sync::fence::watchdog::now().as_millis();
        let mut line = json!({"agentId": self.agent_id, "seq": self.seq, "sentMillis": sent});
        if let (true, Some(fields)) = (applied > 0, line.as_object_mut()) {
            fields.insert("applied".into(), applied.into());
        }
        self.seq += 1;
        self.last = Instant::now();
        line.to_string() + "\n"
    }
}

/// Waits until the node has applied a newer endpoints revision and the time `soonest` has passed.
async fn revision_changed(applied: &mut watch::Receiver<Revision>, soonest: Instant) {
    if applied.changed().await.is_err() {
        // The sender is gone, so the revision will never change again.
        std::future::pending().await
    }
    tokio::time::sleep_until(soonest).await;
}
