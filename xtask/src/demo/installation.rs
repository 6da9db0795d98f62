//! The binary that a demo cluster runs, and the directory in which it runs.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::architecture::Architecture;
use crate::shell::{Done, TaskError};

/// A `skiff` binary, and a directory that contains `manifests/`.
pub(crate) struct Installation {
    binary: PathBuf,
    architecture: Architecture,
    directory: PathBuf,
}

impl Installation {
    /// Also provides the emulator that a foreign binary needs.
    pub(crate) fn new(binary: &Path, directory: PathBuf) -> Done<Self> {
        let architecture = Architecture::of(binary)?;
        architecture.provide_emulator()?;
        Ok(Self {
            binary: binary.canonicalize().map_err(TaskError::file(binary))?,
            architecture,
            directory,
        })
    }

    pub(super) fn binary(&self) -> &Path {
        &self.binary
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// The command that runs the binary in the directory.
    pub(super) fn command(&self, args: &[&str]) -> Command {
        let mut command = self.architecture.command(&self.binary);
        command.args(args).current_dir(&self.directory);
        command
    }
}
