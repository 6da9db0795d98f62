//! A small process beside the agent that kills containers at the end of their leases. It needs neither the
//! agent, the engine nor the disk: it finds processes by their cgroups. It runs only while they do.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Between two looks at the clock; far less than the leader's margin.
const LOOK: Duration = Duration::from_millis(100);
/// How long one order, or the start of the process, may take.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// A container is looked for so long after its lease: a slow engine may start it late.
const LINGER: Duration = Duration::from_secs(30);

/// The time since the machine started. It goes on while the machine is suspended.
pub(crate) fn now() -> Duration {
    clock_gettime(ClockId::Boottime)
        .try_into()
        .unwrap_or_default()
}

/// When each container is killed, by its id.
type Ends = BTreeMap<String, Duration>;

/// What an agent tells its watchdog.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    /// These containers may run until then.
    Hold(Ends),
    /// No container may run for longer.
    Shorten(Duration),
}

/// The watchdog, as an agent sees it.
#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    pub(crate) program: PathBuf,
    pub(crate) socket: PathBuf,
}

impl Watchdog {
    pub(super) async fn tell(&self, order: &Order) -> io::Result<()> {
        let told = async {
            let mut stream = UnixStream::connect(&self.socket).await?;
            stream.write_all(&serde_json::to_vec(order)?).await?;
            stream.shutdown().await?;
            stream.read_u8().await.map(drop)
        };
        timeout(ANSWER_MAX, told).await?
    }

    pub(super) async fn tell_or_start(&self, order: &Order) -> io::Result<()> {
        match self.tell(order).await {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
                ) => {}
            told => return told,
        }
        std::fs::remove_file(&self.socket).ok();
        // The process inherits its socket, so the first order waits for it there.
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
        self.tell(order).await
    }
}

/// The process itself; its standard input is the socket to listen on. If it is told to `stop`, it kills
/// all containers first: nobody else would.
///
/// # Errors
/// If its standard input is no such socket.
pub async fn run(stop: impl Future) -> io::Result<()> {
    use std::os::fd::AsFd as _;
    let listener =
        std::os::unix::net::UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    let socket = listener
        .local_addr()?
        .as_pathname()
        .map(Path::to_owned)
        .unwrap_or_default();
    let (listener, ends) = (
        UnixListener::from_std(listener)?,
        watch::Sender::new(Ends::new()),
    );
    tokio::select! {
        () = listen(&listener, &ends) => {}
        () = guard(&ends, &socket) => {}
        _ = stop => {}
    }
    kill(&ends.borrow(), Duration::MAX);
    Ok(())
}

async fn listen(listener: &UnixListener, ends: &watch::Sender<Ends>) {
    loop {
        match listener.accept().await {
            // The agent repeats an order that was not taken.
            Ok((stream, _)) => drop(timeout(ANSWER_MAX, obey(stream, ends)).await),
            Err(_) => sleep(LOOK).await,
        }
    }
}

async fn obey(mut stream: UnixStream, ends: &watch::Sender<Ends>) -> io::Result<()> {
    let mut text = Vec::new();
    stream.read_to_end(&mut text).await?;
    let order = serde_json::from_slice(&text)?;
    ends.send_modify(|ends| match order {
        Order::Hold(held) => ends.extend(held),
        Order::Shorten(last) => ends.values_mut().for_each(|end| *end = last.min(*end)),
    });
    stream.write_u8(0).await
}

/// Kills what is due. Returns when nothing is left to guard, or the agent's directory is gone.
async fn guard(ends: &watch::Sender<Ends>, socket: &Path) {
    let begun = now();
    while (!ends.borrow().is_empty() || now() < begun + LINGER)
        && !matches!(socket.try_exists(), Ok(false))
    {
        sleep(LOOK).await;
        let now = now();
        if !kill(&ends.borrow(), now) {
            ends.send_modify(|ends| ends.retain(|_, end| now.saturating_sub(*end) < LINGER));
        }
    }
}

/// Kills the processes of all containers that are due. Returns whether there were any.
fn kill(ends: &Ends, now: Duration) -> bool {
    // Anything shorter than an engine's id would be part of the cgroups of others.
    let due: Vec<&String> = ends
        .iter()
        .filter(|(id, end)| **end <= now && id.len() >= 64)
        .map(|(id, _)| id)
        .collect();
    if due.is_empty() {
        return false;
    }
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let killed = processes.filter_map(|entry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let groups = std::fs::read_to_string(entry.path().join("cgroup")).ok()?;
        due.iter().find(|id| groups.contains(id.as_str()))?;
        kill_process(pid, Signal::KILL).ok()
    });
    killed.count() > 0
}
