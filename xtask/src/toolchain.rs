//! Provides Rust toolchains for other targets and of other versions. What rustup cannot add to the user's toolchain is
//! installed from conda-forge into `target/clients/`.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::counterparts;
use crate::shell::{self, Done, command};

/// The version of conda-forge's toolchains for other targets. A standard library works only with the compiler that
/// built it, so each comes with its compiler.
const CROSS_VERSION: &str = "1.94.0";

/// A Rust toolchain.
pub(crate) enum Toolchain {
    /// The one that runs xtask.
    Installed,
    /// One from conda-forge, with its programs in this directory.
    Conda(PathBuf),
}

impl Toolchain {
    /// A toolchain that has the standard library of the target `triple`.
    pub(crate) fn with_target(triple: &str) -> Done<Self> {
        if has_target(triple) {
            return Ok(Self::Installed);
        }
        let added = shell::works(&mut command("rustup", ["target", "add", triple]));
        // The compiler in use may not be rustup's.
        if added && has_target(triple) {
            return Ok(Self::Installed);
        }
        shell::say(&format!(
            "`rustup target add {triple}` is not possible; using conda-forge's Rust {CROSS_VERSION}"
        ));
        let packages = format!("rust={CROSS_VERSION} rust-std-{triple}={CROSS_VERSION}");
        Self::install(&format!("rust-{triple}"), &packages)
    }

    /// The toolchain of a version such as `1.89`.
    pub(crate) fn of_version(version: &str) -> Done<Self> {
        Self::install(&format!("rust-{version}"), &format!("rust={version}"))
    }

    fn install(name: &str, packages: &str) -> Done<Self> {
        counterparts::conda_forge(name, packages)?;
        Ok(Self::Conda(counterparts::programs(name)))
    }

    /// Like [`shell::cargo`], with this toolchain.
    pub(crate) fn cargo(&self, args: &str) -> Command {
        match self {
            Self::Installed => shell::cargo(args),
            Self::Conda(programs) => self.cargo_tool(&programs.join("cargo"), args),
        }
    }

    /// Like [`shell::cargo_tool`], with this toolchain.
    pub(crate) fn cargo_tool(&self, program: &Path, args: &str) -> Command {
        let mut tool = shell::cargo_tool(program, args);
        if let Self::Conda(programs) = self {
            tool.env("CARGO", programs.join("cargo"));
            tool.env("RUSTC", programs.join("rustc"));
        }
        tool
    }
}

fn has_target(triple: &str) -> bool {
    let mut rustc = command("rustc", ["--print=target-libdir", "--target", triple]);
    shell::read(&mut rustc).is_ok_and(|directory| Path::new(&directory).exists())
}
