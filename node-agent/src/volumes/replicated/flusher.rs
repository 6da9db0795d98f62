//! Sends what programs have written to a mounted volume, but not synced, to its copies: every second, and whenever someone
//! asks. All who ask during one flush share the next.
//!
//! `syncfs` cannot be interrupted while the volume waits for a copy, so a process of its own makes the call.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Child;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rustix::fs::{StatVfsMountFlags, fstatvfs, syncfs};
use skiff_api::volume::flush::Answer;
use tokio::sync::oneshot;

use super::device;
use crate::runtime::MountNamespace;

/// It bounds the age of the writes that a failover loses.
const INTERVAL: Duration = Duration::from_secs(1);
/// The most questions that wait for one flush.
const WAITING_MAX: usize = 4096;

/// The flusher of one mount. It ends when this is dropped, and then no longer keeps the file system busy.
#[derive(Debug)]
pub(super) struct Flusher(mpsc::SyncSender<oneshot::Sender<Answer>>);

/// What it takes to start the process.
pub(super) struct Mount {
    pub(super) program: PathBuf,
    pub(super) space: MountNamespace,
    pub(super) at: PathBuf,
    pub(super) device: PathBuf,
}

impl Flusher {
    pub(super) fn start(mount: Mount) -> io::Result<Self> {
        let (questions, asked) = mpsc::sync_channel(WAITING_MAX);
        std::thread::Builder::new().name("flusher".into()).spawn(move || flush(&mount, &asked))?;
        Ok(Self(questions))
    }

    /// Asks for a flush that begins after this call.
    pub(super) fn ask(&self) -> impl Future<Output = Answer> + use<> {
        let (reply, answer) = oneshot::channel();
        // If too many wait, this drops the question.
        self.0.try_send(reply).ok();
        async { answer.await.unwrap_or(Answer::Later) }
    }
}

fn flush(mount: &Mount, asked: &mpsc::Receiver<oneshot::Sender<Answer>>) {
    let mut running = None;
    let mut is_logged = false;
    loop {
        let first = match asked.recv_timeout(INTERVAL) {
            Ok(reply) => Some(reply),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let waiting: Vec<_> = first.into_iter().chain(asked.try_iter()).collect();
        let process = running.take().map_or_else(|| Process::start(mount), Ok);
        let flushed = process.and_then(|mut process| Ok((process.flush()?, process)));
        let answer = match flushed {
            Ok((answer, process)) => {
                running = Some(process);
                is_logged = false;
                answer
            }
            Err(error) => {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(at = %mount.at.display(), %error, "cannot flush a replicated volume; will retry");
                }
                Answer::Later
            }
        };
        for reply in waiting {
            reply.send(answer).ok();
        }
    }
}

struct Process {
    child: Child,
    socket: UnixStream,
}

impl Process {
    fn start(mount: &Mount) -> io::Result<Self> {
        let root = mount.space.enter(|| {
            let root = File::open(&mount.at)?;
            let is_mounted = device::mounted_at(&mount.at)?.as_ref() == Some(&mount.device);
            if is_mounted { Ok(root) } else { Err(io::ErrorKind::NotFound.into()) }
        })?;
        let (socket, theirs) = UnixStream::pair()?;
        let mut command = skiff_util::systemd::command(&mount.program).into_std();
        command.arg0("skiff").arg("flush-volume").stdin(root).stdout(OwnedFd::from(theirs));
        Ok(Self { child: command.spawn()?, socket })
    }

    fn flush(&mut self) -> io::Result<Answer> {
        let mut byte = [0];
        self.socket.write_all(&byte)?;
        self.socket.read_exact(&mut byte)?;
        Ok(Answer::read(byte[0]))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).ok();
    }
}

/// Runs the process. Its standard input is the file system's root, and its output a socket, on which each byte asks for a flush.
///
/// # Errors
/// If the socket cannot be read.
pub fn run_flusher() -> io::Result<()> {
    let root = io::stdin();
    let mut agent = UnixStream::from(io::stdout().as_fd().try_clone_to_owned()?);
    while agent.read(&mut [0])? > 0 {
        // After an error the kernel makes the file system read-only, and `syncfs` then has nothing to report.
        let is_saved = syncfs(&root).is_ok()
            && fstatvfs(&root).is_ok_and(|found| !found.f_flag.contains(StatVfsMountFlags::RDONLY));
        let answer = if is_saved { Answer::Saved } else { Answer::Failed };
        if agent.write_all(&[answer as u8]).is_err() {
            // The agent has exited during the flush.
            break;
        }
    }
    Ok(())
}
