//! Detects container exits through pidfds, without relying on Docker's exit event. That event arrives about 20 ms
//! later, and meanwhile a Service would still send traffic to a closed port. It never arrives while Docker is down.
//! Exits of processes that the agent cannot see are reported only by Docker's event.

use std::os::fd::OwnedFd;
use std::sync::{Arc, OnceLock};

use futures_util::{Stream, stream};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use skiff_api::Millis;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::broadcast;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::runtime::ContainerId;

/// Capacity of the queue of exits. Overflow is harmless, because any queued exit makes the agent list all containers.
const WAITING_MAX: usize = 256;

/// The task that watches one process. Dropping the handle stops it.
#[derive(Debug)]
pub(super) struct ExitWatch {
    exit: Arc<OnceLock<Exit>>,
    _task: AbortOnDropHandle<()>,
}

/// When a process exited, on both clocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Exit {
    pub(super) at: Millis,
    pub(super) seen: Instant,
}

impl ExitWatch {
    pub(super) fn exit(&self) -> Option<Exit> {
        self.exit.get().copied()
    }
}

/// Broadcasts container exits.
#[derive(Clone, Debug)]
pub(super) struct Exits(broadcast::Sender<ContainerId>);

impl Default for Exits {
    fn default() -> Self {
        Self(broadcast::Sender::new(WAITING_MAX))
    }
}

impl Exits {
    /// Watches a container's main process and broadcasts its exit. Returns `None` if the process does not exist or is
    /// not in the container: PIDs are reused, and Docker may be in another PID namespace.
    pub(super) fn watch(&self, container: ContainerId, pid: i32) -> Option<ExitWatch> {
        let process = pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok()?;
        // Check the cgroup after opening the pidfd, so that a PID reused before the open is detected.
        let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        if !groups.contains(&*container.0) {
            return None;
        }
        #[expect(
            deprecated,
            reason = "the replacement is unsafe; an owned descriptor meets its requirements"
        )]
        let process = AsyncFd::with_interest(process, Interest::READABLE).ok()?;
        let ends = self.0.clone();
        let exit = Arc::default();
        let task = tokio::spawn(report_exit(process, Arc::clone(&exit), ends, container));
        Some(ExitWatch { exit, _task: AbortOnDropHandle::new(task) })
    }

    /// A stream of the exits from now on.
    pub(super) fn exit_stream(&self) -> impl Stream<Item = ContainerId> + use<> {
        stream::unfold(self.0.subscribe(), |mut ends| async move {
            loop {
                match ends.recv().await {
                    Ok(exited) => return Some((exited, ends)),
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return None,
                }
            }
        })
    }
}

async fn report_exit(
    process: AsyncFd<OwnedFd>,
    exit: Arc<OnceLock<Exit>>,
    ends: broadcast::Sender<ContainerId>,
    container: ContainerId,
) {
    // A pidfd becomes readable when its process exits.
    if process.readable().await.is_ok() {
        exit.get_or_init(|| Exit { at: crate::identity::wall_clock(), seen: Instant::now() });
        // Sending fails only if there are no subscribers.
        drop(ends.send(container));
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};
    use std::time::Duration;

    use futures_util::StreamExt as _;

    use super::*;

    fn process() -> (Child, i32) {
        let child = Command::new("sleep").arg("60").spawn().unwrap();
        let pid = child.id().try_into().unwrap();
        (child, pid)
    }

    /// A container ID that matches the cgroup path of every process.
    fn anybody() -> ContainerId {
        ContainerId("/".into())
    }

    #[tokio::test]
    async fn an_exit_is_reported_once() {
        let (mut child, pid) = process();
        let exits = Exits::default();
        let mut ends = Box::pin(exits.exit_stream());
        let _watched = exits.watch(anybody(), pid).unwrap();
        let early = tokio::time::timeout(Duration::from_millis(20), ends.next()).await;
        assert!(early.is_err(), "it runs");
        child.kill().unwrap();
        assert_eq!(ends.next().await, Some(anybody()));
        child.wait().unwrap();
        let more = tokio::time::timeout(Duration::from_millis(20), ends.next()).await;
        assert!(more.is_err());
    }

    #[tokio::test]
    async fn only_a_containers_own_process_is_watched() {
        let (mut child, pid) = process();
        let exits = Exits::default();
        assert!(exits.watch(ContainerId("0123456789abcdef".into()), pid).is_none());
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(exits.watch(anybody(), pid).is_none(), "it is gone");
        assert!(exits.watch(anybody(), 0).is_none());
    }

    #[tokio::test]
    async fn an_unwatched_process_is_not_reported() {
        let (mut child, pid) = process();
        let exits = Exits::default();
        let mut ends = Box::pin(exits.exit_stream());
        drop(exits.watch(anybody(), pid).unwrap());
        child.kill().unwrap();
        child.wait().unwrap();
        let told = tokio::time::timeout(Duration::from_millis(50), ends.next()).await;
        assert!(told.is_err());
    }
}
