//! Runs cargo-deny, which checks the dependencies against `deny.toml`.

use std::path::PathBuf;
use std::process::Command;

use crate::counterparts;
use crate::shell::{self, Done, cargo};

/// An installed cargo-deny.
pub(crate) enum CargoDeny {
    /// The user's own.
    Installed,
    /// This program from conda-forge.
    Conda(PathBuf),
}

impl CargoDeny {
    /// Finds the user's cargo-deny, or installs one into `target/clients/`.
    pub(crate) fn provide() -> Done<Self> {
        if shell::works(&mut cargo("deny --version")) {
            return Ok(Self::Installed);
        }
        counterparts::conda_forge("cargo-deny", "cargo-deny=0.19.0")?;
        let programs = counterparts::programs("cargo-deny");
        Ok(Self::Conda(programs.join("cargo-deny")))
    }

    /// The command with these space-separated arguments.
    pub(crate) fn command(&self, args: &str) -> Command {
        match self {
            Self::Installed => cargo(&format!("deny {args}")),
            Self::Conda(program) => shell::cargo_tool(program, args),
        }
    }
}
