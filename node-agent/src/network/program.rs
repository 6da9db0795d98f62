//! Finds and runs the host's networking programs, such as `iptables` and `nft`.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

/// Directories searched in addition to `PATH`, which may lack those of administrative programs.
const MORE_DIRS: [&str; 2] = ["/usr/sbin", "/sbin"];

/// Timeout for running a program such as `iptables`. A run normally takes milliseconds, and a hung program must not
/// block the calling loop.
const RUN_MAX: Duration = Duration::from_secs(30);

/// Why running a program failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProgramError {
    /// The program exited with an error.
    #[error("{0}")]
    Exit(String),
    /// The program could not be started, or timed out.
    #[error("{0}")]
    NotRun(String),
}

/// Runs a program and returns its output.
pub(super) async fn run(program: &Path, args: &[&str]) -> Result<String, ProgramError> {
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    let mut command = skiff_util::systemd::command(program);
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(RUN_MAX, command.output())
        .await
        .map_err(|_| ProgramError::NotRun(format!("{name} did not finish within {RUN_MAX:?}")))?
        .map_err(|error| {
            ProgramError::NotRun(format!("cannot run {}: {error}", program.display()))
        })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    let error = error.lines().next().unwrap_or_default();
    Err(ProgramError::Exit(format!("{name}: {error}")))
}

pub(crate) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(MORE_DIRS.map(PathBuf::from));
    dirs.map(|dir| dir.join(program)).find(|file| file.is_file())
}
