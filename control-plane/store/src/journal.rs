//! This server's record of past changes, encrypted and bounded by age and size. Applying a command only appends to a
//! buffer, so a slow, full or damaged journal never delays a write. It only shortens the past that can be read.

mod segments;
#[cfg(test)]
mod tests;

use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use skiff_api::{Millis, Revision};
use skiff_engine::journal::{Entry, EntryStore, Erasures, Horizon};
use skiff_engine::{Author, Change, State};
use tokio::sync::Notify;

use self::segments::{Frame, Segments};
use crate::seal::StorageKey;

/// The most bytes that wait for the disk. Beyond that they are dropped, which leaves a gap.
const PENDING_BYTES_MAX: usize = 32 << 20;
/// How long changes are collected for one frame. After a crash, the replay of the Raft log records them again.
const FLUSH_DELAY: Duration = Duration::from_millis(200);
/// How often a cluster without writes deletes expired segments.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);
/// How often the files are brought in line with the list of erased versions.
const ERASE_INTERVAL: Duration = Duration::from_secs(10);

/// How much the journal keeps.
#[derive(Clone, Copy, Debug)]
pub struct JournalLimits {
    /// The size of all its files. Zero turns the journal off.
    pub bytes: u64,
    /// The age at which a file is deleted.
    pub age: Duration,
}

impl Default for JournalLimits {
    fn default() -> Self {
        Self { bytes: 256 << 20, age: Duration::from_secs(7 * 24 * 3600) }
    }
}

/// A handle to the journal. Cheap to clone. The default records nothing.
#[derive(Clone, Default)]
pub struct Journal(Option<Arc<Inner>>);

struct Inner {
    key: StorageKey,
    /// Locked before `pending`, and held during I/O.
    segments: Mutex<Segments>,
    pending: Mutex<Frame>,
    has_pending: Notify,
    /// What this process has removed from the files. Locked before `segments`.
    erased: Mutex<Erasures>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Journal {
    /// Opens the journal in a store's directory. Whatever cannot be read counts as lost.
    #[must_use]
    pub fn open(store_dir: &Path, key: StorageKey, limits: JournalLimits) -> Self {
        let mut segments = Segments::new(store_dir.join("journal"), limits);
        segments.prune();
        let last = segments.paths().iter().rev().find_map(|path| segments::read(path, &key).pop());
        let pending = Mutex::new(Frame::empty_at(last.map(|frame| frame.end).unwrap_or_default()));
        Self((limits.bytes > 0).then(|| {
            Arc::new(Inner {
                key,
                segments: Mutex::new(segments),
                pending,
                has_pending: Notify::new(),
                erased: Mutex::default(),
            })
        }))
    }

    /// Whether anything is recorded.
    #[must_use]
    pub const fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Records the changes of one command, except those that a replay repeats.
    pub(crate) fn record(&self, at: Millis, author: Option<&Author>, changes: &[Change]) {
        let Some(inner) = &self.0 else { return };
        let mut pending = lock(&inner.pending);
        for change in changes {
            let previous = Revision(change.revision.0.saturating_sub(1));
            if previous < pending.end.revision {
                continue;
            }
            if previous > pending.end.revision || pending.entries.len() > PENDING_BYTES_MAX {
                *pending = Frame::empty_at(Horizon { revision: previous, since: at });
            }
            Entry::encode(change, at, author, &mut pending.entries);
            pending.end = Horizon { revision: change.revision, since: at };
        }
        inner.has_pending.notify_one();
    }

    /// Writes what is pending. After a failure it stays pending. Blocks.
    pub fn flush(&self) {
        let Some(inner) = &self.0 else { return };
        let mut segments = lock(&inner.segments);
        let mut pending = lock(&inner.pending);
        let next = Frame::empty_at(pending.end);
        let mut frame = std::mem::replace(&mut *pending, next);
        drop(pending);
        if frame.start == frame.end {
            return segments.prune();
        }
        if !segments.append(&frame, &inner.key) {
            let mut pending = lock(&inner.pending);
            if pending.start == frame.end {
                frame.entries.append(&mut pending.entries);
                (pending.start, pending.entries) = (frame.start, frame.entries);
            }
        }
    }

    /// Removes the versions that an applied state lists as erased, durably.
    ///
    /// # Errors
    /// The list is damaged, or a file cannot be rewritten.
    pub async fn erase(&self, state: &State) -> io::Result<()> {
        let erasures = Erasures::of(state).map_err(io::Error::other)?;
        if erasures == Erasures::default() {
            return Ok(());
        }
        let journal = self.clone();
        tokio::task::spawn_blocking(move || journal.rewrite(erasures)).await?
    }

    fn rewrite(&self, erasures: Erasures) -> io::Result<()> {
        let Some(inner) = &self.0 else { return Ok(()) };
        let mut erased = lock(&inner.erased);
        if *erased == erasures {
            return Ok(());
        }
        self.flush();
        let segments = lock(&inner.segments);
        // The flush may have failed.
        erasures.apply(&mut lock(&inner.pending).entries);
        let paths = segments.paths();
        drop(segments);
        for path in paths {
            lock(&inner.segments).erase(&path, &erasures, &inner.key)?;
        }
        *erased = erasures;
        Ok(())
    }

    /// Erases what was listed while this server was unreachable, or what a replay has recorded again.
    pub async fn erase_forever(&self, state: impl Fn() -> State) {
        let mut is_failing = false;
        loop {
            let error = self.erase(&state()).await.err();
            if let Some(error) = error.as_ref()
                && !is_failing
            {
                tracing::warn!(%error, "cannot erase versions from the journal; will retry");
            }
            is_failing = error.is_some();
            tokio::time::sleep(ERASE_INTERVAL).await;
        }
    }

    /// Flushes shortly after each change.
    pub async fn write_forever(&self) {
        let Some(inner) = &self.0 else { return };
        loop {
            tokio::time::timeout(EXPIRY_INTERVAL, inner.has_pending.notified())
                .await
                .unwrap_or_default();
            tokio::time::sleep(FLUSH_DELAY).await;
            let journal = self.clone();
            drop(tokio::task::spawn_blocking(move || journal.flush()).await);
        }
    }
}

impl EntryStore for Journal {
    fn scan(
        &self,
        newest: Revision,
        visit: &mut dyn FnMut(&Entry<'_>) -> ControlFlow<()>,
    ) -> Option<Horizon> {
        let now = Millis(0).after(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        let mut reached = Horizon { revision: newest, since: now };
        let Some(inner) = &self.0 else {
            return Some(reached);
        };
        let segments = lock(&inner.segments);
        let (paths, pending) = (segments.paths(), lock(&inner.pending).clone());
        drop(segments);
        let stored =
            paths.iter().rev().flat_map(|path| segments::read(path, &inner.key).into_iter().rev());
        for frame in std::iter::once(pending).chain(stored) {
            if frame.end.revision < reached.revision {
                break;
            }
            if frame.start.revision > reached.revision {
                continue;
            }
            let entries = Entry::decode_all(&frame.entries);
            entries
                .iter()
                .rev()
                .filter(|entry| entry.revision <= reached.revision)
                .try_for_each(&mut *visit)
                .continue_value()?;
            reached = frame.start;
        }
        Some(reached)
    }
}
