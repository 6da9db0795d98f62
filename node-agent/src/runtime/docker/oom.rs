//! Finds OOM kills in the kernel log. With cgroup v2 and the systemd driver, systemd may remove a container's cgroup
//! before containerd has read its OOM counter. Docker then reports only the exit code.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Read};
use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::Arc;

use rustix::fs::OFlags;

/// The exit code of a process that SIGKILL has ended.
pub(super) const KILLED: i64 = 137;
/// Maximum number of log records to read. The kernel's buffer normally holds a few thousand.
const RECORDS_MAX: usize = 100_000;

/// Whether the kernel has logged an OOM kill in the container. False if the log cannot be read.
pub(super) async fn is_logged(container: Arc<str>) -> bool {
    let search = move || {
        let mut options = OpenOptions::new();
        let nonblocking = OFlags::NONBLOCK.bits().cast_signed();
        let log = options.read(true).custom_flags(nonblocking).open("/dev/kmsg");
        log.is_ok_and(|log| has_kill(log, &container))
    };
    tokio::task::spawn_blocking(search).await.unwrap_or(false)
}

/// Whether the kernel log records an OOM kill in the container. `log` must return one record per read, as `/dev/kmsg`
/// does.
fn has_kill(mut log: impl Read, container: &str) -> bool {
    let mut buffer = vec![0; 8192];
    for _ in 0..RECORDS_MAX {
        let length = match log.read(&mut buffer) {
            // The kernel has overwritten some records; the next read returns the oldest one that is left.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => continue,
            Ok(0) | Err(_) => break,
            Ok(length) => length,
        };
        let record = String::from_utf8_lossy(buffer.get(..length).unwrap_or_default());
        let victim = record.split_once(";oom-kill:").and_then(|(_, rest)| {
            rest.split(',').find_map(|field| field.strip_prefix("task_memcg="))
        });
        if victim.is_some_and(|cgroup| cgroup.contains(container)) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_victims_cgroup_counts() {
        let other = "6,511,82618000,-;docker0: port 1(veth) of abc entered disabled state\n";
        let kill = "6,512,82618100,-;oom-kill:constraint=CONSTRAINT_NONE,cpuset=docker-def.scope,\
                    task_memcg=/system.slice/docker-abc.scope,task=busybox,pid=707,uid=0\n";
        let log = || other.as_bytes().chain(kill.as_bytes());
        assert!(has_kill(log(), "abc"));
        assert!(!has_kill(log(), "def"), "it only triggered the OOM killer");
        assert!(!has_kill(other.as_bytes(), "abc"));
    }
}
