//! The heartbeat stream. Sends one line immediately, one per interval, and an extra one whenever the node has applied
//! newer endpoints or a pod has finished its requests. Each line says how far the node has followed the state.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, Stream};
use hyper::body::Frame;
use serde_json::json;
use skiff_api::Revision;
use skiff_gateway::PodUids;
use skiff_util::ticks::ticker;
use tokio::sync::watch;
use tokio::time::{Instant, Interval};

use crate::runtime::RuntimeError;
use crate::sync::reconcile::View;

/// Minimum delay before an extra heartbeat. Rollouts change endpoints in bursts, and a later heartbeat covers all
/// earlier changes.
const EXTRA_BEAT_GAP: Duration = Duration::from_millis(50);

/// The most pods that fit into a line.
const FINISHING_MAX: usize = 90;

struct Heartbeats {
    agent_id: String,
    seq: u64,
    ticker: Interval,
    applied: watch::Receiver<Revision>,
    finishing: watch::Receiver<PodUids>,
    view: watch::Receiver<View>,
    last: Instant,
}

/// The heartbeat lines of one connection. The first is sent when the stream is first polled.
pub(super) fn stream(
    agent_id: String,
    period: Duration,
    applied: watch::Receiver<Revision>,
    finishing: watch::Receiver<PodUids>,
    view: watch::Receiver<View>,
) -> impl Stream<Item = Result<Frame<Bytes>, RuntimeError>> + Send + use<> {
    stream::unfold(None, move |beats| {
        let agent_id = agent_id.clone();
        let applied = applied.clone();
        let finishing = finishing.clone();
        let view = view.clone();
        async move {
            let mut beats = beats.unwrap_or_else(|| Heartbeats {
                agent_id,
                seq: 0,
                ticker: ticker(period),
                applied,
                finishing,
                view,
                last: Instant::now(),
            });
            let line = beats.next().await;
            Some((Ok(Frame::data(Bytes::from(line))), Some(beats)))
        }
    })
}

impl Heartbeats {
    async fn next(&mut self) -> String {
        tokio::select! {
            biased;
            _ = self.ticker.tick() => {}
            () = changed(&mut self.applied, self.last + EXTRA_BEAT_GAP) => {}
            () = changed(&mut self.finishing, self.last + EXTRA_BEAT_GAP) => {}
        }
        let Revision(applied) = *self.applied.borrow_and_update();
        // The gateway publishes these before the revision, so they are at least as new.
        let finishing: Vec<String> = self
            .finishing
            .borrow_and_update()
            .iter()
            .take(FINISHING_MAX)
            .map(ToString::to_string)
            .collect();
        let sent = crate::sync::fence::watchdog::now().as_millis();
        let mut line = json!({"agentId": self.agent_id, "seq": self.seq, "sentMillis": sent});
        let applied = (applied > 0).then_some(("applied", applied));
        let followed = self.followed().map(|Revision(pods)| ("pods", pods));
        if let Some(fields) = line.as_object_mut() {
            let known = applied.into_iter().chain(followed);
            fields.extend(known.map(|(name, revision)| (name.to_owned(), revision.into())));
            if !finishing.is_empty() {
                fields.insert("finishing".into(), finishing.into());
            }
        }
        self.seq += 1;
        self.last = Instant::now();
        line.to_string() + "\n"
    }

    /// The newest change of its pods that the sync loop has seen. Without Docker it sees none, and the node says so itself.
    fn followed(&self) -> Option<Revision> {
        let view = self.view.borrow();
        (!view.is_docker_down).then_some(view.desired.revision)
    }
}

/// Waits until a value has changed and the time `soonest` has passed.
async fn changed<T>(value: &mut watch::Receiver<T>, soonest: Instant) {
    if value.changed().await.is_err() {
        // The sender is gone, so the value will never change again.
        std::future::pending().await
    }
    tokio::time::sleep_until(soonest).await;
}
