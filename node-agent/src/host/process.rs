//! Reads process information from `/proc`.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

/// Identifies a process by PID and start time, which guards against PID reuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// The PID.
    pub pid: u32,
    /// The start time, in clock ticks since boot.
    pub started: u64,
}

impl Process {
    /// The current process.
    #[must_use]
    pub fn own() -> Self {
        let pid = std::process::id();
        let started = Stat::of(pid).map_or(0, |stat| stat.started);
        Self { pid, started }
    }

    /// Whether the process is still running.
    #[must_use]
    pub fn runs(self) -> bool {
        Stat::of(self.pid).is_some_and(|stat| stat.started == self.started)
    }
}

/// Fields of `/proc/PID/stat` for a running process; see proc(5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stat {
    /// The parent's PID.
    pub(crate) parent: u32,
    /// The session id.
    pub(crate) session: u32,
    /// The start time, in clock ticks since boot.
    pub(crate) started: u64,
}

impl Stat {
    /// Reads the fields of `pid`; `None` if it is not running.
    pub(crate) fn of(pid: u32) -> Option<Self> {
        Self::read(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
    }

    /// Parses the contents of `/proc/PID/stat`. Fields are counted from the end of the program name, which may contain
    /// any character.
    fn read(stat: &str) -> Option<Self> {
        let (_, fields) = stat.rsplit_once(") ")?;
        let fields: Vec<&str> = fields.split(' ').collect();
        let [state, parent, _, session, ..] = fields.as_slice() else {
            return None;
        };
        // The process has exited but has not been reaped yet.
        if ["Z", "X"].contains(state) {
            return None;
        }
        Some(Self {
            parent: parent.parse().ok()?,
            session: session.parse().ok()?,
            started: fields.get(19)?.parse().ok()?,
        })
    }
}

/// The PIDs of all processes.
pub(crate) fn all() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The processes of these containers, each with its container. It finds them by their cgroups, so it needs neither
/// Docker nor a disk.
pub(crate) fn of_containers<'a>(
    ids: impl Iterator<Item = &'a str>,
) -> impl Iterator<Item = (&'a str, i32)> {
    // An id shorter than a full Docker id could match unrelated cgroups.
    let ids: Vec<_> = ids.filter(|id| id.len() >= 64).collect();
    let pids = (!ids.is_empty()).then(all).into_iter().flatten();
    pids.filter_map(move |pid| {
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        let id = ids.iter().find(|id| groups.contains(**id))?;
        Some((*id, pid.try_into().ok()?))
    })
}

/// Signals all processes of these containers, and returns whether there were any.
pub(crate) fn signal_containers<'a>(ids: impl Iterator<Item = &'a str>, signal: Signal) -> bool {
    let send = |(_, pid)| kill_process(Pid::from_raw(pid)?, signal).ok();
    of_containers(ids).filter_map(send).count() > 0
}

/// The PIDs of the agents running on this machine, identified by their command lines.
pub(crate) fn agents() -> Vec<u32> {
    let is_running_agent = |pid: &u32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        is_agent(&line) && Stat::of(*pid).is_some()
    };
    all().filter(is_running_agent).collect()
}

fn is_agent(line: &[u8]) -> bool {
    let mut args = line.split(|byte| *byte == 0);
    let program = args.next().unwrap_or_default();
    let program = program.rsplit(|byte| *byte == b'/').next();
    let subcommand = args.next().unwrap_or_default();
    program == Some(b"skiff") && [b"agent".as_slice(), b"dev"].contains(&subcommand)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_known_by_its_start() {
        let own = Process::own();
        assert!(own.runs());
        let later = Process { started: own.started + 1, ..own };
        assert!(!later.runs(), "another process with the same id");
        let rest = "5 1 6 0 -1 4194560 1 0 0 0 1 1 0 0 20 0 1 0 777 0 0";
        let stat = Stat { parent: 5, session: 6, started: 777 };
        for (state, expected) in [("S", Some(stat)), ("Z", None)] {
            let stat = format!("7 (a ) b) {state} {rest}");
            assert_eq!(Stat::read(&stat), expected, "{stat}");
        }
    }

    #[test]
    fn agents_are_known_by_their_command_lines() {
        let cases = [
            ("/usr/bin/skiff agent --server x", true),
            ("skiff dev", true),
            ("skiff server --data-dir agent", false),
            ("skiff get nodes", false),
            ("cat agent", false),
        ];
        for (line, expected) in cases {
            let line = line.replace(' ', "\0");
            assert_eq!(is_agent(line.as_bytes()), expected, "{line:?}");
        }
    }
}
