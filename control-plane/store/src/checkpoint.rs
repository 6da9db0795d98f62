//! Checkpoints of the applied state, which allow the log to be truncated.
//!
//! A checkpoint in progress is never the only copy of an acknowledged write. The log is truncated only up to the
//! *previous* checkpoint, and only after the new one has been synced, read back and verified.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, io};

use bytes::Bytes;
use raft::eraftpb::ConfState;

use crate::seal::WrongKey;

mod chunk;
mod cipher;
mod generation;
pub(crate) mod mark;
pub(crate) mod sled_store;

pub use sled_store::SledCheckpoints;

/// A checkpoint's metadata: its position in the Raft log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Mark {
    /// The index of the last entry applied to the state.
    pub index: u64,
    /// The Raft term of the last applied entry.
    pub term: u64,
    /// The Raft membership as of the last applied entry.
    pub conf_state: ConfState,
    /// The revision of the state.
    pub revision: u64,
}

/// One object in a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The object's revision.
    pub revision: u64,
    /// The serialized object.
    pub body: Bytes,
}

/// A checkpoint that was read and verified.
#[derive(Clone, Debug, PartialEq)]
pub struct Checkpoint {
    /// The checkpoint's position in the Raft log.
    pub mark: Mark,
    /// Every object, in the order in which they were written.
    pub records: Vec<Record>,
}

/// Storage for checkpoints. The newest two are kept and older ones are removed.
pub trait Checkpoints: Send + fmt::Debug {
    /// Writes a checkpoint, which is durable and verified on return. `bytes` is the total size of the objects.
    ///
    /// # Errors
    /// [`CheckpointError`]; existing checkpoints are left untouched.
    fn write(
        &mut self,
        mark: &Mark,
        bytes: u64,
        records: &mut dyn Iterator<Item = Record>,
    ) -> Result<(), CheckpointError>;

    /// Reads the newest checkpoint that passes verification, if any. Damaged ones are moved aside.
    ///
    /// # Errors
    /// [`CheckpointError`] if the directory cannot be read.
    fn load(&mut self) -> Result<Option<Checkpoint>, CheckpointError>;

    /// Whether any unencrypted checkpoint from an older version remains.
    ///
    /// # Errors
    /// [`CheckpointError`] if the directory cannot be read.
    fn holds_plain(&self) -> Result<bool, CheckpointError>;
}

/// Why a checkpoint could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// There is not enough free disk space to start.
    #[error(
        "the disk is too full for a checkpoint: {needed_bytes} bytes needed, {free_bytes} free"
    )]
    NoSpace {
        /// Upper estimate of the checkpoint's size.
        needed_bytes: u64,
        /// Free space on the disk.
        free_bytes: u64,
    },
    /// A file or directory could not be created, listed, synced, renamed or removed.
    #[error("cannot {step} {}", path.display())]
    Files {
        /// The operation that failed.
        step: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// A sled operation failed.
    #[error("cannot {step} the checkpoint's database")]
    Database {
        /// The operation that failed.
        step: &'static str,
        /// The underlying error.
        #[source]
        source: sled::Error,
    },
    /// sled panicked, which is how it reports corruption.
    #[error("the checkpoint's database panicked: {0}")]
    Panicked(String),
    /// The data read back differs from what was written.
    #[error("checkpoint verification failed: {0}")]
    Damaged(&'static str),
    /// The checkpoint was encrypted with a different key.
    #[error(transparent)]
    Key(#[from] WrongKey),
    /// The checkpoint's worker thread could not be started.
    #[error("cannot start a thread for the checkpoint")]
    Thread(#[source] io::Error),
}

/// In-memory checkpoints for tests and the simulator. Clones share them, as processes share a disk.
#[derive(Clone, Debug, Default)]
pub struct MemoryCheckpoints {
    kept: Arc<Mutex<Vec<Checkpoint>>>,
}

impl MemoryCheckpoints {
    /// A separate copy of the checkpoints.
    #[must_use]
    pub fn snapshot(&self) -> Self {
        Self { kept: Arc::new(Mutex::new(self.kept().clone())) }
    }

    /// Simulates damage to the newest checkpoint: the next load returns the previous one.
    pub fn corrupt_newest(&self) {
        self.kept().pop();
    }

    fn kept(&self) -> MutexGuard<'_, Vec<Checkpoint>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The log indexes of the stored checkpoints, oldest first.
    #[must_use]
    pub fn indexes(&self) -> Vec<u64> {
        self.kept().iter().map(|kept| kept.mark.index).collect()
    }
}

impl Checkpoints for MemoryCheckpoints {
    fn write(
        &mut self,
        mark: &Mark,
        _bytes: u64,
        records: &mut dyn Iterator<Item = Record>,
    ) -> Result<(), CheckpointError> {
        let checkpoint = Checkpoint { mark: mark.clone(), records: records.collect() };
        let mut kept = self.kept();
        kept.push(checkpoint);
        let surplus = kept.len().saturating_sub(generation::KEPT);
        kept.drain(..surplus);
        Ok(())
    }

    fn load(&mut self) -> Result<Option<Checkpoint>, CheckpointError> {
        Ok(self.kept().last().cloned())
    }

    /// Always false: nothing is stored on disk.
    fn holds_plain(&self) -> Result<bool, CheckpointError> {
        Ok(false)
    }
}

#[cfg(test)]
mod tests;
