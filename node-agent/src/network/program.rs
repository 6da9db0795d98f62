//! Finds and runs the host's programs that set up its network.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

/// Root's programs are not on every process's path.
const MORE_DIRS: [&str; 2] = ["/usr/sbin", "/sbin"];

/// They take milliseconds; one that hangs must not stop the loop that calls it.
const RUN_MAX: Duration = Duration::from_secs(30);

/// Why a program gave no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failed {
    /// It ran and reported an error.
    #[error("{0}")]
    Exit(String),
    /// It could not be run to its end.
    #[error("{0}")]
    NotRun(String),
}

/// Runs a program and returns its output.
pub(super) async fn run(program: &Path, args: &[&str]) -> Result<String, Failed> {
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(RUN_MAX, command.output())
        .await
        .map_err(|_| Failed::NotRun(format!("{name} did not end within {RUN_MAX:?}")))?
        .map_err(|error| Failed::NotRun(format!("cannot run {}: {error}", program.display())))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    let error = error.lines().next().unwrap_or_default();
    Err(Failed::Exit(format!("{name}: {error}")))
}

pub(super) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(MORE_DIRS.map(PathBuf::from));
    dirs.map(|dir| dir.join(program))
        .find(|file| file.is_file())
}
