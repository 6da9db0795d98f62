//! Offline disaster recovery: restores a cluster from a backup, or turns one survivor of a lost quorum into a
//! single-server cluster.
//!
//! - `report`: reads a stopped member's data.
//! - `decide`: finds the most up-to-date survivor and what would be lost (pure).
//! - `explanation`: explains that verdict to the operator.
//! - `takeover`: what going on without the one other voter means for its machine's volumes (pure).
//! - `rebuild`: makes a survivor the only voter.
//! - `restore`: writes a backup into an empty directory.
//! - `credentials`: revokes the join tokens of a restored state.
//! - `list`: rewrites the member list in a state.
//! - `data_dir`: locks and prepares a data directory.
//!
//! Both procedures advance the revision by a large margin. Clients may have seen revisions that were lost, and must
//! never see them reused for other changes.

use std::io;
use std::path::PathBuf;

use skiff_api::Malformed;
use skiff_store::OpenError;
use skiff_store::checkpoint::CheckpointError;
use skiff_store::log::LogError;

use crate::cluster::members::record::RecordError;
use crate::identity::pki::PkiError;

mod credentials;
mod data_dir;
mod decide;
mod explanation;
mod list;
mod rebuild;
mod report;
mod restore;
mod takeover;
#[cfg(test)]
mod tests;

pub use data_dir::{DataDir, check_keys, read_keys, refuse_unfinished, restore_into};
pub use decide::{JudgeError, Verdict, judge};
pub use explanation::explain;
pub use rebuild::{Rebuilt, rebuild};
pub use report::{ExaminedStore, Survivor, examine};
pub use restore::{Restored, restore};

/// Why a recovery or restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The directory contains no store.
    #[error("{} holds no Raft log; pass the --data-dir of a server", dir.display())]
    NoStore {
        /// The data directory.
        dir: PathBuf,
    },
    /// A server is running on the directory.
    #[error("a server is running on {}; stop it first", dir.display())]
    Running {
        /// The data directory.
        dir: PathBuf,
    },
    /// A voter that the recovery would leave behind is running.
    #[error(
        "server {} still answers at {}, and two clusters would control the same nodes; stop it, or switch its machine off",
        .0.name, .0.address
    )]
    Answers(crate::cluster::members::Member),
    /// The directory to restore into is not empty.
    #[error("{} is not empty; restore into a new directory, or move its contents away", dir.display())]
    NotEmpty {
        /// The data directory.
        dir: PathBuf,
    },
    /// An earlier restore into this directory was interrupted.
    #[error(
        "restoring a backup into {} was not finished; run `skiff cluster restore` again",
        dir.display()
    )]
    Unfinished {
        /// The data directory.
        dir: PathBuf,
    },
    /// The backup is encrypted, and was read without its key.
    #[error("the backup is encrypted; restoring it requires the key of the cluster's CA")]
    Sealed,
    /// The CA is not the backup's, or its key and certificate do not match.
    #[error("cannot use this CA: {0}")]
    Ca(&'static str),
    /// The store cannot be read.
    #[error("cannot read the store")]
    Store(#[source] OpenError),
    /// The log cannot be read or written.
    #[error("cannot access the Raft log")]
    Log(#[from] LogError),
    /// The log cannot be replayed.
    #[error(transparent)]
    Replay(#[from] skiff_store::replay::ReplayError),
    /// A checkpoint cannot be written.
    #[error("cannot write a checkpoint")]
    Checkpoint(#[from] CheckpointError),
    /// The list of servers cannot be written.
    #[error("cannot write the list of servers")]
    List(#[source] Malformed),
    /// Advancing the revision would overflow.
    #[error("cannot advance revision {revision} by {margin}")]
    Revision {
        /// The current revision.
        revision: u64,
        /// The amount to add.
        margin: u64,
    },
    /// A file cannot be read or written.
    #[error("cannot {step} {}", path.display())]
    File {
        /// The operation that failed.
        step: &'static str,
        /// The file that it failed on.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The server name is invalid.
    #[error("{0}")]
    Name(String),
    /// The directory's member record cannot be read or written.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// A key or certificate cannot be written.
    #[error("cannot write the cluster's keys")]
    Pki(#[from] PkiError),
}
