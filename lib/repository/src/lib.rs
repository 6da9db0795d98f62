//! Backup repositories in restic's format. All I/O is blocking.
//!
//! Three parties take part. The agent reads and writes volumes ([`volume`]), and never has a key. A worker process on a
//! server has the repository's key and performs one operation ([`worker`]). The server has the S3 keys, and reads and
//! writes the repository's files for the worker ([`storage`]).

mod format;
mod index;
mod lock;
mod operations;
mod packer;
mod repository;
mod scratch;
pub mod storage;
#[cfg(test)]
mod tests;
mod trees;
pub mod volume;
pub mod wire;
pub mod worker;

use std::io;

pub use format::key::MasterKey;
pub use format::snapshot::{Labels, NewSnapshot, Snapshot};
pub use operations::prune::Pruned;
pub use operations::verify::Verified;

/// Maximum size of a file that is stored from memory.
pub const BLOB_MAX: usize = 1 << 30;

/// An error for data that is malformed or fails authentication.
fn invalid(message: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.to_string())
}

/// Prefixes an error's message, and keeps its kind.
fn context(what: impl std::fmt::Display, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{what}: {error}"))
}

/// Separates damaged or missing data (the inner error) from a failure to reach it, which says nothing about the data.
fn damage<T>(result: io::Result<T>) -> io::Result<io::Result<T>> {
    use io::ErrorKind::{InvalidData, NotFound};
    match result {
        Err(error) if !matches!(error.kind(), InvalidData | NotFound) => Err(error),
        other => Ok(other),
    }
}
