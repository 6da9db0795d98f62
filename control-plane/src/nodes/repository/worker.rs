//! Runs a worker process, serves its accesses to the repository, and connects it to an agent. Whether the worker
//! finishes, crashes or is cancelled, it is killed and its locks are removed.

use std::io;
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use skiff_engine::policy::backup::Location;
use skiff_repository::storage::{Access, Kind, Name};
use skiff_repository::wire::WireError;
use skiff_repository::worker::{FRAME_MAX, Job, Request};
use tokio::io::{BufReader, copy_buf};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, Semaphore, oneshot};
use tokio::time::timeout;

use super::backend::{Backend, read_frame, write_frame};
use crate::http::progress::{Progress, stalled};
use crate::nodes::requests::Pipe;
use crate::nodes::s3;
use crate::nodes::volumes::transfer::Transfer;

/// The workers of one server. Each takes up to about 80 MB, with the pack that the server holds for it.
static SLOTS: Semaphore = Semaphore::const_new(8);
/// How long an operation waits for one of them.
const SLOT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a worker may be silent. It gives up on a silent agent sooner.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1200);
/// Timeout for removing a lock that a worker has left. After it, the lock expires.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(30);
/// The size of the buffers between worker and agent.
const RELAY_BYTES: usize = 64 << 10;

/// Starts the workers for one repository, one at a time.
pub(super) struct Workers {
    backend: Mutex<Backend>,
    refuses_deletions: AtomicBool,
}

impl Workers {
    pub(super) fn new(transfer: &Transfer, location: &Location) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            backend: Mutex::new(Backend::new(transfer, location)?),
            refuses_deletions: AtomicBool::new(false),
        }))
    }

    /// Whether a job has left its lock behind, because the repository is append-only.
    pub(super) fn refuses_deletions(&self) -> bool {
        self.refuses_deletions.load(Ordering::Relaxed)
    }

    async fn remove_locks(&self, backend: &mut Backend, locks: Vec<Name>) {
        for lock in locks {
            let removing = Box::pin(backend.access(Access::Remove(lock), Bytes::new()));
            let removed = timeout(UNLOCK_TIMEOUT, removing).await;
            if let Err(error) = removed.unwrap_or_else(|late| Err(late.into())) {
                if error.kind() == io::ErrorKind::ReadOnlyFilesystem {
                    self.refuses_deletions.store(true, Ordering::Relaxed);
                    return;
                }
                tracing::warn!(%lock, %error, "cannot remove a lock from a backup repository");
            }
        }
    }

    /// Returns the job's result.
    pub(super) async fn run(
        self: &Arc<Self>,
        job: Job,
        body: Bytes,
        agent: Option<Pipe>,
        progress: &Progress,
    ) -> io::Result<Vec<u8>> {
        let busy = |_| {
            io::Error::new(io::ErrorKind::ResourceBusy, "too many backup operations are running")
        };
        let slot = timeout(SLOT_TIMEOUT, SLOTS.acquire()).await.map_err(busy)?;
        let (this, progress, (mut sender, result)) =
            (Arc::clone(self), progress.clone(), oneshot::channel());
        s3::spawn_tracked(async move {
            let (_slot, mut backend, mut locks) = (slot, this.backend.lock().await, Vec::new());
            let running = Box::pin(async {
                let (mut child, mut control, stream) = start()?;
                write_frame(&mut control, &job, &body).await?;
                let mut serving = pin!(serve(control, &mut backend, &mut locks, &progress));
                let served = tokio::select! {
                    served = &mut serving => served,
                    () = relay(stream, agent) => serving.await,
                };
                child.kill().await?;
                let status = child.wait().await?;
                served.map_err(|error| {
                    io::Error::other(format!("the backup worker failed: {error} ({status})"))
                })?
            });
            let result = tokio::select! {
                biased;
                () = sender.closed() => Err(io::ErrorKind::Interrupted.into()),
                result = running => result,
            };
            this.remove_locks(&mut backend, locks).await;
            drop(sender.send(result));
        });
        result.await.map_err(io::Error::other)?
    }
}

/// Returns the process, the socket for its requests, and the socket for the agent's stream.
fn start() -> io::Result<(Child, UnixStream, UnixStream)> {
    let pair = || {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        io::Result::Ok((UnixStream::from_std(ours)?, OwnedFd::from(theirs)))
    };
    let ((control, stdin), (stream, stdout)) = (pair()?, pair()?);
    let mut command = Command::new("/proc/self/exe");
    command.arg0("skiff").arg("backup-worker").env_clear();
    let child = command.stdin(stdin).stdout(stdout).kill_on_drop(true).spawn();
    let child = child
        .map_err(|error| io::Error::other(format!("cannot start the backup worker: {error}")))?;
    Ok((child, control, stream))
}

/// Copies in both directions until the agent's side ends. The worker reports a stream that ends early.
async fn relay(mut worker: UnixStream, agent: Option<Pipe>) {
    let Some((mut from_agent, mut to_agent)) = agent.map(Pipe::into_inner) else {
        return;
    };
    let (from_worker, mut to_worker) = worker.split();
    let mut from_worker = BufReader::with_capacity(RELAY_BYTES, from_worker);
    let mut receiving = pin!(copy_buf(&mut from_agent, &mut to_worker));
    tokio::select! {
        _ = &mut receiving => {}
        _ = copy_buf(&mut from_worker, &mut to_agent) => drop(receiving.await),
    }
}

/// Serves a worker's requests. The inner result is the job's.
async fn serve(
    mut control: UnixStream,
    backend: &mut Backend,
    locks: &mut Vec<Name>,
    progress: &Progress,
) -> io::Result<io::Result<Vec<u8>>> {
    let requests = backend.progress();
    loop {
        let frame = timeout(IDLE_TIMEOUT, read_frame(&mut control, FRAME_MAX)).await;
        let (access, body) = match frame.map_err(|_| stalled(IDLE_TIMEOUT))?? {
            (Request::Access(access), body) => (access, body),
            (Request::Fetch(batch), _) => {
                let running = Box::pin(backend.fetch(&batch));
                for result in show_retries(running, &requests, progress).await {
                    respond(&mut control, result).await?;
                }
                continue;
            }
            (Request::Finished(failure), result) => {
                return Ok(failure.map_or(Ok(result), |failure| Err(failure.into())));
            }
            (Request::Progress(bytes, total), _) => {
                progress.set_total(total);
                progress.rewind(bytes);
                progress.add(0);
                continue;
            }
        };
        if let Access::Put(lock @ Name::File(Kind::Lock, _)) = access {
            locks.push(lock);
        }
        let running = Box::pin(backend.access(access, body.into()));
        let result = show_retries(running, &requests, progress).await;
        locks.retain(|lock| result.is_err() || access != Access::Remove(*lock));
        respond(&mut control, result).await?;
    }
}

/// Waits for `running`, and shows in `progress` why its requests are being retried.
async fn show_retries<F: Future + Unpin>(
    mut running: F,
    requests: &Progress,
    progress: &Progress,
) -> F::Output {
    loop {
        let result = timeout(Duration::from_secs(1), &mut running).await;
        progress.set_retrying(requests.retrying());
        if let Ok(result) = result {
            return result;
        }
    }
}

async fn respond(control: &mut UnixStream, result: io::Result<Vec<u8>>) -> io::Result<()> {
    let (failure, body) = match result {
        Ok(body) => (None, body),
        Err(error) => (Some(WireError::from(error)), Vec::new()),
    };
    timeout(IDLE_TIMEOUT, write_frame(control, &failure, &body)).await?
}
