//! Why a machine cannot take part in an upgrade.

use std::io;
use std::path::{Path, PathBuf};

use crate::elf::ElfError;

/// A failed step of an upgrade on this machine.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    /// The process is not the service that `skiff install` sets up.
    #[error(
        "it was started by hand, so Skiff cannot restart it; run `skiff install {0}` on its machine first"
    )]
    NotInstalled(crate::Role),
    /// Another request is changing the same files.
    #[error("another upgrade is in progress; wait for it to end")]
    Busy,
    /// A hash or a build id is malformed.
    #[error("{0:?} is not a SHA-256 hash or a build id")]
    Malformed(String),
    /// The transfer of the binary failed.
    #[error("cannot receive the binary")]
    Receive(#[source] io::Error),
    /// The binary differs from the one that the administrator sent.
    #[error("the binary is damaged: its SHA-256 hash is {found} instead of {expected}")]
    Checksum {
        /// The hash, or its first digits.
        expected: String,
        /// The hash of the file.
        found: String,
    },
    /// The file is not a complete executable for this machine.
    #[error(transparent)]
    Elf(#[from] ElfError),
    /// The binary failed when it was asked for its version.
    #[error("the binary does not run on this machine, or is not a Skiff that supports upgrades")]
    Probe(#[source] io::Error),
    /// A file cannot be read or written.
    #[error("cannot {doing} {}", path.display())]
    File {
        /// The attempted operation.
        doing: &'static str,
        /// The file's path.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// A systemd command failed.
    #[error("cannot {doing}")]
    Systemd {
        /// What the command was to do.
        doing: String,
        /// The command's error output.
        #[source]
        source: io::Error,
    },
    /// The new process did not work.
    #[error("{0}")]
    NotReady(&'static str),
}

impl UpgradeError {
    /// A function for `map_err` that turns an I/O error on `path` into an [`UpgradeError::File`].
    pub(crate) fn file(doing: &'static str, path: &Path) -> impl Fn(io::Error) -> Self + Copy {
        move |source| Self::File { doing, path: path.to_owned(), source }
    }
}
