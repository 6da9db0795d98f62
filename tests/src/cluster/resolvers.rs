//! Kills the agents' DNS servers at the end of a test. They are designed to outlive their agents.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};

/// The maximum depth of a DNS server's directory, as in `dev/agents/NODE/dns`.
const DEPTH: usize = 4;

/// Kills the DNS servers of all agents under a directory.
pub(super) fn kill_all(folder: &Path) {
    for dir in found(folder, DEPTH) {
        if let Some(pid) = running(&dir) {
            // Ignore errors: the process may already have exited.
            kill_process(pid, Signal::KILL).unwrap_or_default();
        }
    }
}

fn found(folder: &Path, depth: usize) -> Vec<PathBuf> {
    let dirs = fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let mut all = Vec::new();
    for dir in dirs.map(|entry| entry.path()) {
        if dir.ends_with("dns") {
            all.push(dir);
        } else if depth > 1 {
            all.extend(found(&dir, depth - 1));
        }
    }
    all
}

/// The pid of the DNS server for `dir`, from its pid file. Checks the command line too, because pids are reused.
#[must_use]
pub(super) fn running(dir: &Path) -> Option<Pid> {
    let pid = fs::read_to_string(dir.join("pid")).ok()?;
    let line = fs::read(format!("/proc/{}/cmdline", pid.trim())).ok()?;
    let wanted = dir.as_os_str().as_encoded_bytes();
    let ours = line.split(|byte| *byte == 0).any(|word| word == wanted);
    ours.then(|| pid.trim().parse().ok().and_then(Pid::from_raw)).flatten()
}
