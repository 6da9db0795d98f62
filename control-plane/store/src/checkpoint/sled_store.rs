//! Stores checkpoints in sled, using it as conservatively as possible: a new database per checkpoint, one writer and
//! small values. Every file is synced explicitly and read back before the checkpoint counts.
//!
//! sled panics on corruption instead of returning an error, so it runs on its own thread.

use std::path::Path;
use std::thread;
use std::time::Duration;

use rustix::io::Errno;
use skiff_util::disk::Space;

use super::chunk::{self, Joiner};
use super::cipher::CheckpointCipher;
use super::generation::{Generations, sync_tree};
use super::mark::{self, Summary};
use super::{Checkpoint, CheckpointError, Checkpoints, Mark, Record};
use crate::seal::StorageKey;

/// Size of sled's page cache. Small, because a checkpoint is written and read once, sequentially.
const CACHE_BYTES: u64 = 4 << 20;
/// Capacity of the channel to the sled thread, in chunks. Limits memory use during a write.
const CHUNKS_QUEUED_MAX: usize = 64;
/// Key of the checkpoint's closing record. Every other key is a chunk index in big-endian order.
const MARK_KEY: &[u8] = b"mark";
/// Disk space taken by a nearly empty database. No extra margin is required: a checkpoint lets the log be truncated,
/// which is the only way to recover from a full disk.
const SPACE_MIN_BYTES: u64 = 1 << 20;
/// Number of retries while the database's file lock is held.
const LOCK_TRIES: u32 = 100;
/// Delay between attempts to take the database's file lock. A forked child process shares the lock, but releases it on
/// `exec`, within milliseconds.
const LOCK_WAIT: Duration = Duration::from_millis(10);

/// Stores checkpoints as sled databases in one directory.
#[derive(Debug)]
pub struct SledCheckpoints {
    generations: Generations,
    key: StorageKey,
}

impl SledCheckpoints {
    /// Stores checkpoints under `dir`, which need not exist yet, encrypted with `key`.
    #[must_use]
    pub fn new(dir: &Path, key: StorageKey) -> Self {
        Self { generations: Generations::new(dir), key }
    }

    fn check_space(&self, bytes: u64) -> Result<(), CheckpointError> {
        let Some(Space { free_bytes, .. }) = Space::nearest(self.generations.dir()) else {
            return Ok(());
        };

        // While it is being filled, sled uses up to three times the size of its data.
        let needed_bytes = bytes.saturating_mul(3).saturating_add(SPACE_MIN_BYTES);
        if free_bytes < needed_bytes {
            return Err(CheckpointError::NoSpace { needed_bytes, free_bytes });
        }
        Ok(())
    }
}

impl Checkpoints for SledCheckpoints {
    fn write(
        &mut self,
        mark: &Mark,
        bytes: u64,
        records: &mut dyn Iterator<Item = Record>,
    ) -> Result<(), CheckpointError> {
        self.generations.tidy()?;
        self.check_space(bytes)?;
        let complete = self.generations.complete()?;
        let number = complete.last().map_or(1, |last| last + 1);
        let path = self.generations.begin(number)?;
        let written = write_to(&path, &self.key, mark, records);
        match written.and_then(|()| self.generations.complete_as(&path, number)) {
            Ok(()) => self.generations.tidy(),
            Err(err) => {
                // Remove the partial checkpoint: on a full disk the log may need that space.
                if let Err(left) = self.generations.tidy() {
                    tracing::warn!(error = %left, "cannot remove an unfinished checkpoint");
                }
                Err(err)
            }
        }
    }

    fn load(&mut self) -> Result<Option<Checkpoint>, CheckpointError> {
        for number in self.generations.complete()?.into_iter().rev() {
            let path = self.generations.path(number);
            let key = self.key.clone();
            let collect = move || {
                let mut records = Vec::new();
                let (mark, _) = read(&path, &key, &mut |record| records.push(record))?;
                Ok(Checkpoint { mark, records })
            };
            match on_own_thread(collect) {
                Ok(checkpoint) => return Ok(Some(checkpoint)),
                Err(err) if !is_damage(&err) => return Err(err),
                Err(err) => {
                    tracing::error!(%err, number, "cannot read a checkpoint; moving it aside");
                    self.generations.set_aside(number)?;
                }
            }
        }
        Ok(None)
    }

    fn holds_plain(&self) -> Result<bool, CheckpointError> {
        self.generations.holds_plain()
    }
}

/// Whether a failure to read a checkpoint is caused by its content. Otherwise the checkpoint must be kept: the right key
/// may still be supplied, and a lack of memory, space, file descriptors or permissions may pass.
fn is_damage(err: &CheckpointError) -> bool {
    let is_of_content = |err: &std::io::Error| match err.raw_os_error() {
        // An unreadable sector stays unreadable, and sled seeks to offsets that it has read from the file.
        Some(code) => {
            [Errno::IO, Errno::INVAL, Errno::NOENT].contains(&Errno::from_raw_os_error(code))
        }
        None => !is_locked(err),
    };
    match err {
        CheckpointError::Files { source, .. }
        | CheckpointError::Database { source: sled::Error::Io(source), .. } => {
            is_of_content(source)
        }
        CheckpointError::Database { .. }
        | CheckpointError::Panicked(_)
        | CheckpointError::Damaged(_) => true,
        CheckpointError::NoSpace { .. } | CheckpointError::Key(_) | CheckpointError::Thread(_) => {
            false
        }
    }
}

/// Writes a checkpoint, makes it durable and verifies it by reading it back.
fn write_to(
    path: &Path,
    key: &StorageKey,
    mark: &Mark,
    records: &mut dyn Iterator<Item = Record>,
) -> Result<(), CheckpointError> {
    let summary = fill(path, CheckpointCipher::create(path, key)?, mark, records)?;
    sync_tree(path)?;
    let (reading, key) = (path.to_owned(), key.clone());
    let found = on_own_thread(move || read(&reading, &key, &mut |_| ()))?;
    if found != (mark.clone(), summary) {
        return Err(CheckpointError::Damaged("the data read back differs from what was written"));
    }
    Ok(())
}

fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CheckpointError> + Send + 'static,
) -> Result<T, CheckpointError> {
    let thread = thread::Builder::new().name("checkpoint-db".into()).spawn(work);
    join(thread.map_err(CheckpointError::Thread)?)
}

fn join<T>(thread: thread::JoinHandle<Result<T, CheckpointError>>) -> Result<T, CheckpointError> {
    thread.join().unwrap_or_else(|panic| {
        let text = panic
            .downcast_ref::<String>()
            .cloned()
            .or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
        Err(CheckpointError::Panicked(text.unwrap_or_default()))
    })
}

/// Fills a new database. This thread produces the chunks while sled runs on another.
fn fill(
    path: &Path,
    cipher: CheckpointCipher,
    mark: &Mark,
    records: &mut dyn Iterator<Item = Record>,
) -> Result<Summary, CheckpointError> {
    let (sender, receiver) = std::sync::mpsc::sync_channel::<Vec<u8>>(CHUNKS_QUEUED_MAX);
    let (closing, closes) = std::sync::mpsc::channel::<Vec<u8>>();
    let path = path.to_owned();
    let thread = thread::Builder::new().name("checkpoint-db".into()).spawn(move || {
        let database = open(&path)?;
        let fail = |step| move |source| CheckpointError::Database { step, source };
        for (index, chunk) in (0_u64..).zip(receiver) {
            let inserted = database.insert(index.to_be_bytes(), cipher.seal(index, chunk));
            inserted.map_err(fail("write to"))?;
        }
        // If no closing record arrives, the producer aborted and the database stays incomplete.
        if let Ok(mark) = closes.recv() {
            let closed = database.insert(MARK_KEY, cipher.mark(mark));
            closed.map_err(fail("write to"))?;
        }
        database.flush().map_err(fail("flush"))?;
        Ok(())
    });
    let thread = thread.map_err(CheckpointError::Thread)?;
    let summary = chunk::cut(records, |chunk| sender.send(chunk).is_ok());
    drop(sender);
    // Sending fails only if the sled thread failed; `join` returns its error.
    drop(closing.send(mark::encode(mark, summary)));
    join(thread)?;
    Ok(summary)
}

#[expect(clippy::disallowed_methods, reason = "there is no way to wait for a forked child's exec")]
fn open(path: &Path) -> Result<sled::Db, CheckpointError> {
    let config = sled::Config::new().path(path).flush_every_ms(None).cache_capacity(CACHE_BYTES);
    let mut left = LOCK_TRIES;
    loop {
        match config.open() {
            Err(sled::Error::Io(busy)) if is_locked(&busy) && left > 0 => {
                left -= 1;
                thread::sleep(LOCK_WAIT);
            }
            opened => {
                return opened.map_err(|source| CheckpointError::Database { step: "open", source });
            }
        }
    }
}

/// Whether `err` means that the database's file lock is held. Only this process opens the database, but a child that it
/// has just forked shares its open files and their locks until `exec`.
fn is_locked(err: &std::io::Error) -> bool {
    // sled preserves the OS error only as text.
    let text = err.to_string();
    text.contains("could not acquire lock") && text.contains("WouldBlock")
}

/// Reads a whole database and verifies it at the end. The records passed to `visit` are valid only if this returns
/// `Ok`.
fn read(
    path: &Path,
    key: &StorageKey,
    visit: &mut dyn FnMut(Record),
) -> Result<(Mark, Summary), CheckpointError> {
    let cipher = CheckpointCipher::read(path, key)?;
    let database = open(path)?;
    let fail = |source| CheckpointError::Database { step: "read", source };
    let closing = database.get(MARK_KEY).map_err(fail)?;
    let closing = closing.ok_or(CheckpointError::Damaged("the checkpoint was never completed"))?;
    let closing = cipher.open_mark(&closing);
    let closing = closing.and_then(|closing| mark::decode(&closing));
    let (mark, expected) =
        closing.ok_or(CheckpointError::Damaged("the checkpoint's metadata is unreadable"))?;
    let mut joiner = Joiner::default();
    for pair in database.iter() {
        let (key, chunk) = pair.map_err(fail)?;
        if key != MARK_KEY {
            let chunk = cipher.open_chunk(&key, &chunk);
            let chunk =
                chunk.ok_or(CheckpointError::Damaged("a chunk was modified or corrupted"))?;
            joiner.add(&chunk, visit)?;
        }
    }
    if joiner.end()? != expected {
        return Err(CheckpointError::Damaged("objects in the checkpoint are missing or changed"));
    }
    Ok((mark, expected))
}

/// Rewrites all checkpoints in `dir` in the legacy unencrypted format.
#[cfg(test)]
pub(crate) fn unseal(dir: &Path, key: &StorageKey) {
    for number in Generations::new(dir).complete().unwrap() {
        let name = format!("{number:08}");
        let (sealed, plain) = (dir.join(format!("sealed-{name}")), dir.join(format!("gen-{name}")));
        let mut records = Vec::new();
        let (mark, _) = read(&sealed, key, &mut |record| records.push(record)).unwrap();
        std::fs::remove_dir_all(sealed).unwrap();
        fill(&plain, CheckpointCipher::none(), &mark, &mut records.into_iter()).unwrap();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_held_lock_is_distinguished_from_other_errors() {
        let dir = tempfile::tempdir().unwrap();
        let config = sled::Config::new().path(dir.path().join("db"));
        let _held = config.open().unwrap();
        let again = sled::Config::new().path(dir.path().join("db")).open();
        assert!(matches!(again, Err(sled::Error::Io(err)) if is_locked(&err)));
        let file = dir.path().join("file");
        std::fs::write(&file, "").unwrap();
        let nowhere = sled::Config::new().path(file.join("db")).open();
        assert!(matches!(nowhere, Err(sled::Error::Io(err)) if !is_locked(&err)));
    }
}
