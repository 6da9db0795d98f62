//! Sends Raft snapshots. A member that is too far behind receives the whole state in frames, as fast as it reads them.
//! An interrupted transfer resumes after the last frame that the member received.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use http::{Method, StatusCode};
use raft::eraftpb::Message;
use skiff_store::snapshot::StateAt;
use skiff_util::Chain;
use tokio::sync::Semaphore;

use super::group::Group;
use super::link::{Link, text_of};
use super::message::{self, MessageError};
use super::{DialError, SNAPSHOT_PATH};
use crate::http::progress::Progress;

/// Maximum number of concurrent snapshot transfers, across all members. Each uses the leader's CPU and network.
pub(super) const AT_ONCE: usize = 2;
/// Number of attempts to send a snapshot before the failure is reported to Raft.
const TRIES: u32 = 8;
/// Delay before an interrupted snapshot transfer is resumed.
const RESUME_DELAY: Duration = Duration::from_millis(500);
/// Initial delay after a failed snapshot, before Raft may start another. It doubles after each failure.
const FAILED_MIN: Duration = Duration::from_secs(1);
/// Maximum delay after a failed snapshot. It is long because every failed attempt may send the whole state.
const FAILED_MAX: Duration = Duration::from_secs(60);
/// A snapshot transfer fails after this long without progress. The timeout must cover the time that the receiving
/// member needs to build its state after the last frame.
const IDLE_TIMEOUT: Duration = Duration::from_secs(900);

/// Why a snapshot transfer failed.
#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error("cannot connect")]
    Dial(#[from] DialError),
    #[error("the connection was lost")]
    Broken(#[from] hyper::Error),
    #[error("cannot build the request")]
    Request(#[from] http::Error),
    #[error("cannot encode the snapshot's message")]
    Frame(#[from] MessageError),
    #[error("cannot encode the snapshot's frames")]
    Frames(#[source] tokio::task::JoinError),
    #[error("the peer returned {code}: {why}")]
    Rejected { code: StatusCode, why: String },
}

/// The outcome of a snapshot transfer.
enum End {
    Arrived,
    /// A newer snapshot replaces this one.
    Superseded,
    Failed,
}

impl SendError {
    /// Whether the transfer can be resumed. That includes a wrong resume position (409) and a busy receiver (503).
    fn is_resumable(&self) -> bool {
        match self {
            Self::Dial(_) | Self::Broken(_) => true,
            Self::Request(_) | Self::Frame(_) | Self::Frames(_) => false,
            Self::Rejected { code, .. } => {
                matches!(*code, StatusCode::CONFLICT | StatusCode::SERVICE_UNAVAILABLE)
            }
        }
    }
}

impl Link {
    /// Sends the snapshots that Raft requests, one at a time, and reports each outcome to Raft.
    pub(super) async fn run_snapshots(&self, group: &dyn Group, at_once: &Semaphore) {
        let mut wait = FAILED_MIN;
        while let Some(message) = self.stop.run_until_cancelled(self.queue.snapshot()).await {
            let sending = async {
                let permit = at_once.acquire().await.ok()?;
                let progress = Progress::new();
                let delivery = Box::pin(self.deliver(message, group, &progress));
                let sent = progress.unless_idle(IDLE_TIMEOUT, delivery).await;
                drop(permit);
                let end = sent.unwrap_or(End::Failed);
                if matches!(end, End::Failed) {
                    // Delay reporting the failure to Raft, which would otherwise start the next snapshot immediately.
                    tokio::time::sleep(wait).await;
                    wait = (wait * 2).min(FAILED_MAX);
                } else {
                    wait = FAILED_MIN;
                }
                Some(end)
            };
            let end = self.stop.run_until_cancelled(sending).await.flatten();
            group.report_snapshot(self.member, matches!(end, Some(End::Arrived)));
        }
        if self.queue.take_snapshot().is_some() {
            group.report_snapshot(self.member, false);
        }
    }

    async fn deliver(&self, message: Message, group: &dyn Group, progress: &Progress) -> End {
        let index = message.get_snapshot().get_metadata().index;
        let member = self.member;
        let Some(snapshot) = group.snapshot_at(index) else {
            tracing::warn!(
                member,
                index,
                "cannot send a Raft snapshot that is no longer available; Raft will create another"
            );
            return End::Superseded;
        };
        for attempt in 1..=TRIES {
            let err = match self.attempt(&message, &snapshot, progress.clone()).await {
                Ok(()) => {
                    tracing::info!(member, index, "a server installed a snapshot");
                    return End::Arrived;
                }
                Err(err) => err,
            };
            let error = Chain(&err).to_string();
            if self.queue.has_snapshot() {
                return End::Superseded;
            }
            if !err.is_resumable() || attempt == TRIES {
                tracing::warn!(member, index, error, "cannot send a snapshot to a server");
                return End::Failed;
            }
            tracing::debug!(
                member,
                index,
                error,
                attempt,
                "snapshot transfer interrupted; will resume"
            );
            tokio::time::sleep(RESUME_DELAY).await;
        }
        End::Failed
    }

    async fn attempt(
        &self,
        message: &Message,
        snapshot: &StateAt,
        progress: Progress,
    ) -> Result<(), SendError> {
        let Some(frames) = self.received_frames(message).await? else {
            return Ok(());
        };
        let rest = frames_from(snapshot, frames).await?;
        let mut head = Vec::new();
        message::append(message, &mut head)?;
        let rest = rest.inspect(move |frame| progress.add(frame.len()));
        let pieces = std::iter::once(Bytes::from(head)).chain(rest);
        let body = Body::from_stream(stream::unfold(pieces, |mut pieces| async move {
            // Encoding a frame takes CPU time, so let other tasks run in between.
            tokio::task::yield_now().await;
            Some((Ok::<_, Infallible>(pieces.next()?), pieces))
        }));
        let path = format!("{SNAPSHOT_PATH}?frames={frames}");
        let request = self.request(Method::POST, &path, body)?;
        let response = self.bulk().await?.send_request(request).await?;
        match response.status() {
            StatusCode::OK => Ok(()),
            code => Err(SendError::Rejected { code, why: text_of(response.into_body()).await }),
        }
    }

    /// Asks how many frames the member has from an earlier attempt; `None` if it no longer needs the snapshot.
    async fn received_frames(&self, message: &Message) -> Result<Option<u64>, SendError> {
        let metadata = message.get_snapshot().get_metadata();
        let path = format!("{SNAPSHOT_PATH}?index={}&term={}", metadata.index, metadata.term);
        let request = self.request(Method::GET, &path, Body::empty())?;
        let response = self.bulk().await?.send_request(request).await?;
        let code = response.status();
        let why = text_of(response.into_body()).await;
        match (code, why.parse()) {
            (StatusCode::NO_CONTENT, _) => Ok(None),
            (StatusCode::OK, Ok(frames)) => Ok(Some(frames)),
            _ => Err(SendError::Rejected { code, why }),
        }
    }
}

/// Returns the snapshot's frames, skipping as many as the member already has (`there`). Skipping uses a blocking
/// thread, because each skipped frame must still be encoded.
async fn frames_from(
    snapshot: &StateAt,
    there: u64,
) -> Result<impl Iterator<Item = Bytes> + Send + use<>, SendError> {
    let mut frames = snapshot.frames();
    if there == 0 {
        return Ok(frames);
    }
    let skipped = tokio::task::spawn_blocking(move || {
        for _ in 0..there {
            if frames.next().is_none() {
                break;
            }
        }
        frames
    });
    skipped.await.map_err(SendError::Frames)
}
