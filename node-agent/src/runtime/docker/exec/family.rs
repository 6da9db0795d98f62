//! A process in a container and all that it has started, as `/proc` shows them: found together, and
//! ended together.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::OwnedFd;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::machine::process::{Stat, all};

/// How often it is looked for more. Whoever was found is stopped and starts nothing any more, so that
/// the second time mostly finds nobody.
const ROUNDS: usize = 16;

/// Kills a process of a container with its family, and says how many there were: none if the process
/// is not that container's. Numbers of processes come again, and those of an Engine in another
/// namespace are not ours.
pub(super) fn end(root: u32, container: &str) -> usize {
    let mut family: BTreeMap<u32, OwnedFd> = BTreeMap::new();
    for _ in 0..ROUNDS {
        let before = family.len();
        for pid in all() {
            if family.contains_key(&pid) || !belongs(pid, root, &family) {
                continue;
            }
            if let Some(process) = open(pid, container).filter(|_| belongs(pid, root, &family)) {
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

/// Sends SIGHUP to the session that a command leads, as the end of its terminal would.
pub(in crate::runtime::docker) fn hang_up(root: u32, container: &str) {
    for pid in all() {
        if belongs(pid, root, &BTreeMap::new())
            && let Some(process) = open(pid, container)
        {
            signal(&process, Signal::HUP);
        }
    }
}

/// The Engine begins a session with each command: who is in it belongs to the command, and so does
/// the child of somebody who does.
fn belongs(pid: u32, root: u32, family: &BTreeMap<u32, OwnedFd>) -> bool {
    let Some(stat) = Stat::of(pid) else {
        return false;
    };
    pid == root || stat.session == root || family.contains_key(&stat.parent)
}

/// Holds on to a process, if it is one of the container's.
fn open(pid: u32, container: &str) -> Option<OwnedFd> {
    let process = Pid::from_raw(i32::try_from(pid).ok()?)?;
    let process = pidfd_open(process, PidfdFlags::empty()).ok()?;
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
    groups.contains(container).then_some(process)
}

fn signal(process: &OwnedFd, signal: Signal) {
    if let Err(error) = pidfd_send_signal(process, signal) {
        tracing::debug!(%error, "a process of a command has ended by itself");
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_command_ends_with_all_that_it_has_started() {
        // A child, one in a session of its own, and one whose parent has ended.
        let script = "sleep 60 & setsid sleep 60 & (sleep 60 &) ; echo ready; wait";
        let mut command = Command::new("setsid")
            .args(["sh", "-c", script])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (pid, output) = (command.id(), command.stdout.take().unwrap());
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line).unwrap();
        assert_eq!(
            end(pid, "0123456789abcdef"),
            0,
            "it is not that container's"
        );
        // Every process is in a group whose name has this in it.
        assert_eq!(end(pid, "/"), 4);
        assert!(!command.wait().unwrap().success());
        while end(pid, "/") > 0 {
            std::thread::yield_now();
        }
    }
}
