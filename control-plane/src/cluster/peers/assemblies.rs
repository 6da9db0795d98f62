//! Receives Raft snapshots from other servers. Frames are assembled on a blocking thread. A partly received snapshot is
//! kept for a while, so that the sender can resume the transfer.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use skiff_store::snapshot::{Assembly, SnapshotError, StateAt};
use skiff_util::Chain;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::util::lock;

/// Maximum number of partial snapshots to keep. Each holds part of a state in memory.
const KEPT_MAX: usize = 1;
/// How long a partial snapshot is kept. Its sender retries within seconds.
pub(super) const KEPT_FOR: Duration = Duration::from_secs(30);
/// Number of chunks buffered between the connection and the assembler. A full buffer slows the sender down.
const PIECES: usize = 16;

/// Identifies a snapshot. The sender is part of the id, because two servers may encode the state at the same log index
/// differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SnapshotId {
    pub(super) from: u64,
    pub(super) index: u64,
    pub(super) term: u64,
}

/// Partly received snapshots.
#[derive(Debug, Default)]
pub(super) struct PartialSnapshots(Mutex<Vec<PartialSnapshot>>);

#[derive(Debug)]
struct PartialSnapshot {
    which: SnapshotId,
    assembly: Assembly,
    since: Instant,
}

impl PartialSnapshots {
    /// Number of frames already received for this snapshot.
    pub(super) fn frames(&self, which: SnapshotId, now: Instant) -> u64 {
        let kept = self.recent(now);
        let found = kept.iter().find(|snapshot| snapshot.which == which);
        found.map_or(0, |snapshot| snapshot.assembly.frames())
    }

    /// Removes and returns the partly received snapshot, so that the transfer can resume; a new one if there is none.
    pub(super) fn take(&self, which: SnapshotId, now: Instant) -> Assembly {
        let mut kept = self.recent(now);
        let position = kept.iter().position(|snapshot| snapshot.which == which);
        position.map_or_else(Assembly::default, |position| kept.swap_remove(position).assembly)
    }

    /// Stores a partly received snapshot, evicting the oldest if necessary.
    pub(super) fn keep(&self, which: SnapshotId, mut assembly: Assembly, now: Instant) {
        if assembly.frames() == 0 {
            return;
        }
        assembly.resume();
        let mut kept = self.recent(now);
        kept.retain(|snapshot| snapshot.which != which);
        if kept.len() >= KEPT_MAX {
            kept.remove(0);
        }
        kept.push(PartialSnapshot { which, assembly, since: now });
    }

    /// Drops partial snapshots older than `KEPT_FOR`.
    pub(super) fn forget_old(&self, now: Instant) {
        drop(self.recent(now));
    }

    fn recent(&self, now: Instant) -> MutexGuard<'_, Vec<PartialSnapshot>> {
        let mut kept = lock(&self.0);
        kept.retain(|snapshot| now.saturating_duration_since(snapshot.since) < KEPT_FOR);
        kept
    }
}

/// Assembles a snapshot on a blocking thread. If the assembler is dropped before `finish`, the frames received so far
/// are kept for a resumed transfer.
pub(super) struct SnapshotAssembler {
    pieces: mpsc::Sender<Piece>,
    thread: JoinHandle<Result<StateAt, SnapshotError>>,
}

enum Piece {
    Bytes(Bytes),
    End,
}

impl SnapshotAssembler {
    pub(super) fn start(
        which: SnapshotId,
        assembly: Assembly,
        unfinished: Arc<PartialSnapshots>,
    ) -> Self {
        let (pieces, received) = mpsc::channel(PIECES);
        let thread =
            tokio::task::spawn_blocking(move || assemble(received, which, assembly, &unfinished));
        Self { pieces, thread }
    }

    /// Passes the next bytes to the assembler. Returns `false` if the assembler has failed.
    pub(super) async fn push(&self, bytes: Bytes) -> bool {
        self.pieces.send(Piece::Bytes(bytes)).await.is_ok()
    }

    /// Finishes the snapshot and returns its state.
    ///
    /// # Errors
    /// If the snapshot is damaged or incomplete.
    pub(super) async fn finish(self) -> Result<StateAt, String> {
        // If the thread has already exited, its result contains the reason.
        drop(self.pieces.send(Piece::End).await);
        let finished = self.thread.await.map_err(|err| err.to_string())?;
        finished.map_err(|err| Chain(&err).to_string())
    }
}

fn assemble(
    mut pieces: mpsc::Receiver<Piece>,
    which: SnapshotId,
    mut assembly: Assembly,
    unfinished: &PartialSnapshots,
) -> Result<StateAt, SnapshotError> {
    loop {
        match pieces.blocking_recv() {
            Some(Piece::Bytes(bytes)) => assembly.push(&bytes)?,
            Some(Piece::End) => return assembly.finish(),
            None => {
                unfinished.keep(which, assembly, Instant::now());
                return Err(SnapshotError::Incomplete);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use skiff_store::snapshot::StateAt;

    fn which(index: u64) -> SnapshotId {
        SnapshotId { from: 1, index, term: 1 }
    }

    fn begun() -> Assembly {
        let mut assembly = Assembly::default();
        let frame = StateAt::default().frames().next().unwrap();
        assembly.push(&frame).unwrap();
        assembly
    }

    #[tokio::test(start_paused = true)]
    async fn partial_snapshots_are_bounded_and_expire() {
        let unfinished = PartialSnapshots::default();
        let now = Instant::now();
        unfinished.keep(which(1), Assembly::default(), now);
        assert_eq!(lock(&unfinished.0).len(), 0, "there is nothing to go on with");
        unfinished.keep(which(1), begun(), now);
        assert_eq!(unfinished.frames(which(1), now), 1);
        assert_eq!(unfinished.frames(which(2), now), 0);
        unfinished.keep(which(2), begun(), now);
        assert_eq!(unfinished.frames(which(1), now), 0, "it made room");
        assert_eq!(unfinished.take(which(2), now).frames(), 1);
        assert_eq!(unfinished.take(which(2), now).frames(), 0, "it is taken");
        unfinished.keep(which(3), begun(), now);
        unfinished.forget_old(now + KEPT_FOR);
        assert_eq!(lock(&unfinished.0).len(), 0);
    }

    #[tokio::test]
    async fn a_broken_stream_goes_on_with_the_next_whole_frame() {
        let unfinished = Arc::new(PartialSnapshots::default());
        let frames: Vec<Bytes> = StateAt::default().frames().collect();
        let first = SnapshotAssembler::start(which(7), Assembly::default(), unfinished.clone());
        assert!(first.push(frames[0].clone()).await);
        assert!(first.push(frames[1].slice(..3)).await);
        drop(first.pieces);
        assert!(first.thread.await.unwrap().is_err());
        assert_eq!(unfinished.frames(which(7), Instant::now()), 1);
        let assembly = unfinished.take(which(7), Instant::now());
        let second = SnapshotAssembler::start(which(7), assembly, unfinished);
        for frame in &frames[1..] {
            assert!(second.push(frame.clone()).await);
        }
        assert_eq!(second.finish().await.unwrap().state.len(), 0);
    }
}
