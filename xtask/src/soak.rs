//! `soak`: builds Skiff, and runs a campaign of `tests/src/soak.rs` on three test machines.

use std::process::Command;

use crate::shell::{self, Done, cargo, run};
use crate::tools::{self, Need};
use crate::{build, sudo, suites};

/// Runs the campaign with `args`, on `$SKIFF_BIN` or else on the build of the tests.
///
/// # Errors
/// If a prerequisite is missing, or an invariant is violated.
pub(crate) fn soak(args: &[String]) -> Done {
    let needs = if args.iter().any(|arg| arg == "--compose") {
        suites::COMPOSE_CAMPAIGN
    } else {
        suites::SOAK
    };
    tools::provide_all(&[&[Need::Compiler], needs].concat())?;
    run(cargo("build --locked --bin skiff --bin soak --test tidy").args(build::PACKAGES))?;
    let binary = shell::prebuilt("SKIFF_BIN")?.unwrap_or_else(build::binary);
    let mut soak = Command::new(shell::target_dir().join("debug/soak"));
    sudo::run(soak.args(args).env("SKIFF_BIN", binary))
}
