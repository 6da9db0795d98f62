//! Finds a process in a container and its descendants through `/proc`, and signals them together.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::OwnedFd;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::host::process::{Stat, all};

/// Maximum number of `/proc` scans for a command's descendants. Each process found gets SIGSTOP so that it cannot fork,
/// and the second scan usually finds nothing new.
const ROUNDS: usize = 16;

/// Kills the process `root` and its descendants, and returns how many were killed. Processes outside `container` are
/// never killed: PIDs are reused, and Docker may be in another PID namespace.
pub(super) fn kill_tree(root: u32, container: &str) -> usize {
    let mut family: BTreeMap<u32, OwnedFd> = BTreeMap::new();
    for _ in 0..ROUNDS {
        let before = family.len();
        for pid in all() {
            if family.contains_key(&pid) || !belongs(pid, root, &family) {
                continue;
            }
            if let Some(process) = open(pid, container)
                && belongs(pid, root, &family)
            {
                signal(&process, Signal::STOP);
                family.insert(pid, process);
            }
        }
        if family.len() == before {
            break;
        }
    }
    for process in family.values() {
        signal(process, Signal::KILL);
    }
    family.len()
}

/// Sends SIGHUP to every process in the session of the command with PID `root`, as closing its terminal would.
pub(in crate::runtime::docker) fn hang_up(root: u32, container: &str) {
    for pid in all() {
        if belongs(pid, root, &BTreeMap::new())
            && let Some(process) = open(pid, container)
        {
            signal(&process, Signal::HUP);
        }
    }
}

/// Whether `pid` belongs to the command with PID `root`: it is in the command's session, or its parent is in `family`.
/// Docker starts a new session for each command.
fn belongs(pid: u32, root: u32, family: &BTreeMap<u32, OwnedFd>) -> bool {
    let Some(stat) = Stat::of(pid) else {
        return false;
    };
    pid == root || stat.session == root || family.contains_key(&stat.parent)
}

/// Opens a pidfd for the process, if it is in the container's cgroup.
fn open(pid: u32, container: &str) -> Option<OwnedFd> {
    let process = Pid::from_raw(i32::try_from(pid).ok()?)?;
    let process = pidfd_open(process, PidfdFlags::empty()).ok()?;
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
    groups.contains(container).then_some(process)
}

fn signal(process: &OwnedFd, signal: Signal) {
    if let Err(error) = pidfd_send_signal(process, signal) {
        tracing::debug!(%error, "cannot signal a process of an exec command; it has probably exited");
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_command_ends_with_all_that_it_has_started() {
        // Start three descendants: a plain child, one in its own session, and one whose parent has exited.
        let script = "sleep 60 & setsid sleep 60 & (sleep 60 &) ; echo ready; wait";
        let mut command = Command::new("setsid")
            .args(["sh", "-c", script])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (pid, output) = (command.id(), command.stdout.take().unwrap());
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line).unwrap();
        assert_eq!(kill_tree(pid, "0123456789abcdef"), 0, "it is not that container's");
        // Use `/` as the container ID, because it matches the cgroup path of every process.
        assert_eq!(kill_tree(pid, "/"), 4);
        assert!(!command.wait().unwrap().success());
        while kill_tree(pid, "/") > 0 {
            std::thread::yield_now();
        }
    }
}
