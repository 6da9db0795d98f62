//! Detects and breaks a deadlock in memory reclaim.
//!
//! Under a memory limit of cgroup version 1, a thread that needs memory waits until dirty pages are written. Without
//! `PR_SET_IO_FLUSHER`, a volume process may so wait for writes that only it can complete. No signal ends that wait, but
//! aborting its FUSE connection fails the writes.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Mode, OFlags, StatxFlags};
use rustix::mount::{self, FsMountFlags, FsOpenFlags, MountAttrFlags};
use rustix::process::Pid;

/// By how many the stuck samples must outnumber the others for a process to count as deadlocked.
const DEADLOCK_SAMPLES: u32 = 15;

fn entries(pid: Pid, dir: &str) -> impl Iterator<Item = PathBuf> {
    let found = fs::read_dir(format!("/proc/{}/{dir}", pid.as_raw_nonzero()));
    found.into_iter().flatten().flatten().map(|entry| entry.path())
}

/// How a thread waits in memory reclaim.
#[derive(Debug, PartialEq, Eq)]
enum Wait {
    /// It sleeps until one page is written, and has slept this many times before.
    Writeback { switches: u64 },
    /// Its cgroup has only dirty pages. It wakes several times a second to look again, which is no progress.
    Throttled,
}

impl Wait {
    /// Reads a thread's `status` and `stack` files.
    fn parse(status: &str, stack: &str) -> Option<Self> {
        if stack.contains("reclaim_throttle") && stack.contains("try_to_free_mem_cgroup") {
            return Some(Self::Throttled);
        }
        if !(stack.contains("_writeback") && stack.contains("try_to_free_")) {
            return None;
        }
        let switches =
            status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
        let switches = switches.trim().parse().ok()?;
        Some(Self::Writeback { switches })
    }
}

/// The threads that wait for a write in order to reclaim memory.
fn reclaiming_threads(pid: Pid) -> Vec<(PathBuf, Wait)> {
    let waiting = |thread: PathBuf| {
        let read = |name| fs::read_to_string(thread.join(name)).ok();
        // A throttled thread may also be waiting for a processor, so only idle threads are skipped.
        let status = read("status").filter(|status| !status.contains("\nState:\tS"))?;
        let wait = Wait::parse(&status, &read("stack")?)?;
        Some((thread, wait))
    };
    entries(pid, "task").filter_map(waiting).collect()
}

/// Samples a process's threads, to tell a deadlock from short waits.
#[derive(Default)]
pub(super) struct Detector {
    waiting: Vec<(PathBuf, Wait)>,
    /// Rises with each sample in which a thread is stuck, and falls with each other one.
    stuck_samples: u32,
}

impl Detector {
    /// Takes one sample. Called once a second.
    pub(super) fn sample(&mut self, pid: Option<Pid>) {
        self.record(pid.map(reclaiming_threads).unwrap_or_default());
    }

    pub(super) fn is_deadlocked(&self) -> bool {
        self.stuck_samples >= DEADLOCK_SAMPLES
    }

    fn record(&mut self, waiting: Vec<(PathBuf, Wait)>) {
        let is_stuck = waiting.iter().any(|thread| match thread {
            (_, Wait::Throttled) => true,
            (_, Wait::Writeback { .. }) => self.waiting.contains(thread),
        });
        // A throttled thread is running in some samples, so one sample must not reset the count.
        self.stuck_samples =
            if is_stuck { self.stuck_samples + 1 } else { self.stuck_samples.saturating_sub(1) };
        self.waiting = waiting;
    }
}

/// The file that aborts the process's FUSE connection when it is written to.
pub(super) fn abort_file(pid: Pid) -> Option<File> {
    // The descriptor of a mount that is attached nowhere reads as `/`.
    let root =
        entries(pid, "fd").find(|fd| fs::read_link(fd).is_ok_and(|to| to == Path::new("/")))?;
    let device =
        rustix::fs::statx(CWD, root, AtFlags::STATX_DONT_SYNC, StatxFlags::empty()).ok()?;
    let context = mount::fsopen("fusectl", FsOpenFlags::FSOPEN_CLOEXEC).ok()?;
    mount::fsconfig_create(&context).ok()?;
    let connections =
        mount::fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty()).ok()?;
    let name = format!("{}/abort", (device.stx_dev_major << 20) | device.stx_dev_minor);
    rustix::fs::openat(connections, name, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())
        .ok()
        .map(File::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_waits_in_reclaim_are_recognised() {
        let status = "voluntary_ctxt_switches:\t7\nnonvoluntary_ctxt_switches:\t2\n";
        let rows = [
            (
                "a page is being written",
                "folio_wait_writeback shrink_folio_list try_to_free_mem_cgroup_pages",
                Some(Wait::Writeback { switches: 7 }),
            ),
            (
                "all pages of the cgroup are dirty",
                "reclaim_throttle shrink_lruvec try_to_free_mem_cgroup_pages",
                Some(Wait::Throttled),
            ),
            (
                "the whole machine is short of memory",
                "reclaim_throttle shrink_node try_to_free_pages",
                None,
            ),
            ("a slow disk", "folio_wait_writeback ext4_sync_file", None),
        ];
        for (name, stack, expected) in rows {
            assert_eq!(Wait::parse(status, stack), expected, "{name}");
        }
    }

    /// The second in which a thread that waits as given is found deadlocked, within five minutes.
    fn detected_at(wait_at: impl Fn(u64) -> Option<Wait>) -> Option<u64> {
        let mut detector = Detector::default();
        (1..=300).find(|&second| {
            let thread = wait_at(second).map(|wait| (PathBuf::from("1"), wait));
            detector.record(thread.into_iter().collect::<Vec<_>>());
            detector.is_deadlocked()
        })
    }

    #[test]
    fn a_throttled_thread_is_deadlocked_although_some_samples_miss_it() {
        let mostly = |second| (second % 5 != 0).then_some(Wait::Throttled);
        assert_eq!(detected_at(mostly), Some(23));
        let at_times = |second| (second % 20 < 8).then_some(Wait::Throttled);
        assert_eq!(detected_at(at_times), None);
    }

    #[test]
    fn a_wait_for_writeback_is_a_deadlock_only_if_the_thread_never_wakes() {
        let one_wait = |_| Some(Wait::Writeback { switches: 7 });
        assert_eq!(detected_at(one_wait), Some(16));
        let many_waits = |switches| Some(Wait::Writeback { switches });
        assert_eq!(detected_at(many_waits), None);
    }
}
