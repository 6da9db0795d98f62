//! A small separate process that kills containers when their leases expire. It finds their processes by cgroup, so it
//! does not depend on the agent, Docker or the disk. It runs only while there are fenced containers.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Interval between lease expiry checks. Far shorter than the extra time that the leader waits after a lease expires.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of one command, including the watchdog's startup.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to keep scanning for a container's processes after its lease expires, since a slow Docker may start the
/// container late.
const LINGER: Duration = Duration::from_secs(30);

/// Time since boot, including time spent suspended.
pub(crate) fn now() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().unwrap_or_default()
}

/// The kill deadline of each container, by container id.
type Deadlines = BTreeMap<String, Duration>;

/// A command from the agent to the watchdog.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum WatchdogCommand {
    /// Sets the deadlines of these containers.
    Hold(Deadlines),
    /// Caps all deadlines at this time.
    Shorten(Duration),
}

/// The agent's handle to the watchdog process.
#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    pub(crate) program: PathBuf,
    pub(crate) socket: PathBuf,
}

impl Watchdog {
    pub(super) async fn send(&self, command: &WatchdogCommand) -> io::Result<()> {
        let sent = async {
            let mut stream = UnixStream::connect(&self.socket).await?;
            stream.write_all(&serde_json::to_vec(command)?).await?;
            stream.shutdown().await?;
            stream.read_u8().await.map(drop)
        };
        timeout(COMMAND_TIMEOUT, sent).await?
    }

    pub(super) async fn send_or_start(&self, command: &WatchdogCommand) -> io::Result<()> {
        match self.send(command).await {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
                ) => {}
            sent => return sent,
        }
        std::fs::remove_file(&self.socket).ok();
        // The watchdog inherits the bound socket, so the first command is queued until it is ready.
        let listener = std::os::unix::net::UnixListener::bind(&self.socket)?;
        let mut child = tokio::process::Command::new(&self.program)
            .arg0("skiff")
            .arg("watchdog")
            .env_clear()
            .stdin(std::os::fd::OwnedFd::from(listener))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        tokio::spawn(async move { child.wait().await });
        self.send(command).await
    }
}

/// Entry point of the watchdog process. Its stdin is the listening socket. When `stop` completes, the watchdog kills
/// all fenced containers before exiting, because nothing else would enforce their leases.
///
/// # Errors
/// Stdin is not a listening Unix socket.
pub async fn run(stop: impl Future) -> io::Result<()> {
    use std::os::fd::AsFd as _;
    let listener =
        std::os::unix::net::UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    let socket = address.as_pathname().unwrap_or(Path::new(""));
    let listener = UnixListener::from_std(listener)?;
    let deadlines = watch::Sender::new(Deadlines::new());
    tokio::select! {
        () = listen(&listener, &deadlines) => {}
        () = guard(&deadlines, socket) => {}
        _ = stop => {}
    }
    kill(&deadlines.borrow(), Duration::MAX);
    Ok(())
}

async fn listen(listener: &UnixListener, deadlines: &watch::Sender<Deadlines>) {
    loop {
        match listener.accept().await {
            // Errors are ignored: the agent resends an unacknowledged command.
            Ok((stream, _)) => {
                drop(timeout(COMMAND_TIMEOUT, handle_command(stream, deadlines)).await)
            }
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

async fn handle_command(
    mut stream: UnixStream,
    deadlines: &watch::Sender<Deadlines>,
) -> io::Result<()> {
    let mut text = Vec::new();
    stream.read_to_end(&mut text).await?;
    let command = serde_json::from_slice(&text)?;
    deadlines.send_modify(|deadlines| match command {
        WatchdogCommand::Hold(held) => deadlines.extend(held),
        WatchdogCommand::Shorten(last) => {
            deadlines.values_mut().for_each(|end| *end = last.min(*end))
        }
    });
    stream.write_u8(0).await
}

/// Kills containers as their deadlines pass. Returns when none are left or the agent's data directory is gone.
async fn guard(deadlines: &watch::Sender<Deadlines>, socket: &Path) {
    let begun = now();
    while (!deadlines.borrow().is_empty() || now() < begun + LINGER)
        && !matches!(socket.try_exists(), Ok(false))
    {
        sleep(POLL_INTERVAL).await;
        let now = now();
        if !kill(&deadlines.borrow(), now) {
            deadlines.send_modify(|deadlines| {
                deadlines.retain(|_, end| now.saturating_sub(*end) < LINGER)
            });
        }
    }
}

/// Kills the processes of all containers past their deadline. Returns whether it killed any.
fn kill(deadlines: &Deadlines, now: Duration) -> bool {
    let due = deadlines.iter().filter(|(_, end)| **end <= now);
    crate::host::process::signal_containers(due.map(|(id, _)| id.as_str()), Signal::KILL)
}
