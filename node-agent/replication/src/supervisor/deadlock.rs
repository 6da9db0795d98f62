//! Detects and breaks a deadlock in memory reclaim.
//!
//! Under a memory limit of cgroup version 1, a thread that needs memory waits for pages that are being written. Without
//! `PR_SET_IO_FLUSHER`, a volume process may so wait for writes that only it can complete. No signal ends that wait, but
//! aborting its FUSE connection fails the writes.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Mode, OFlags, StatxFlags};
use rustix::mount::{self, FsMountFlags, FsOpenFlags, MountAttrFlags};
use rustix::process::Pid;

fn entries(pid: Pid, dir: &str) -> impl Iterator<Item = PathBuf> {
    let found = fs::read_dir(format!("/proc/{}/{dir}", pid.as_raw_nonzero()));
    found
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
}

/// The threads that wait for a write in order to reclaim memory. An entry stays equal while its thread does not run.
pub(super) fn reclaiming_threads(pid: Pid) -> Vec<(PathBuf, String)> {
    let waiting = |thread: PathBuf| {
        let read = |name| fs::read_to_string(thread.join(name)).ok();
        let status = read("status").filter(|status| status.contains("\nState:\tD"))?;
        read("stack")
            .filter(|stack| stack.contains("_writeback") && stack.contains("try_to_free_"))?;
        let switches = status
            .lines()
            .find(|line| line.starts_with("voluntary_ctxt_switches"))?;
        Some((thread, switches.to_owned()))
    };
    entries(pid, "task").filter_map(waiting).collect()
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
    let connections = mount::fsmount(
        &context,
        FsMountFlags::FSMOUNT_CLOEXEC,
        MountAttrFlags::empty(),
    )
    .ok()?;
    let name = format!(
        "{}/abort",
        (device.stx_dev_major << 20) | device.stx_dev_minor
    );
    rustix::fs::openat(
        connections,
        name,
        OFlags::WRONLY | OFlags::CLOEXEC,
        Mode::empty(),
    )
    .ok()
    .map(File::from)
}
