//! Obtains the DNS server's sockets: takes them over from the previous process, or binds new ones.

use std::net::{TcpListener as StdTcpListener, UdpSocket as StdUdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, UdpSocket, UnixStream};
use tokio::time::{sleep, timeout};

use super::feed::{Hello, Line};
use super::process::{FEED, PID, ProcessConfig, ProcessError};

/// Timeout for the socket handover. A previous process that exceeds it is killed.
const HANDOVER_MAX: Duration = Duration::from_secs(2);

/// How long to wait for a killed process to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval for polling whether a killed process has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Size of the UDP socket's receive buffer, which holds queries while the CPU is busy.
const RECEIVE_BUFFER: usize = 1 << 20;

/// The UDP socket and TCP listener of the DNS server.
pub(super) struct Sockets {
    pub(super) udp: Arc<UdpSocket>,
    pub(super) tcp: Arc<TcpListener>,
}

/// How the process obtained its sockets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartMode {
    /// The process bound new sockets.
    Fresh,
    /// The process took over the sockets of a running DNS server that already had records.
    TookOver,
}

/// Takes over the sockets of the running DNS server, or binds new ones.
///
/// # Errors
/// [`ProcessError`] if the address cannot be bound.
pub(super) async fn acquire(config: &ProcessConfig) -> Result<(Sockets, StartMode), ProcessError> {
    match timeout(HANDOVER_MAX, take_over(config)).await {
        Ok(Ok(Some(sockets))) => return Ok((sockets, StartMode::TookOver)),
        Ok(Ok(None)) => {}
        Ok(Err(error)) => {
            tracing::debug!(%error, "no previous DNS server to take the sockets from")
        }
        Err(_) => {
            tracing::warn!("the previous DNS server did not hand over its sockets; killing it")
        }
    }
    kill_previous(&config.dir).await;
    let sockets = bind(config).map_err(ProcessError::new("listen at", config.listen))?;
    Ok((sockets, StartMode::Fresh))
}

/// Requests the sockets of the running DNS server process, which then exits. Returns `None` if the sockets are bound to
/// a different listen address.
async fn take_over(config: &ProcessConfig) -> io::Result<Option<Sockets>> {
    let stream = UnixStream::connect(config.dir.join(FEED)).await?;
    let mut stream = BufReader::new(stream);
    let mut text = String::new();
    stream.read_line(&mut text).await?;
    let hello: Hello = serde_json::from_str(&text)?;
    let mut line = serde_json::to_vec(&Line::HandOver)?;
    line.push(b'\n');
    stream.write_all(&line).await?;
    let [udp, tcp] = skiff_util::pass_sockets::receive(stream.get_ref()).await?;
    if hello.listen != config.listen {
        return Ok(None);
    }
    let udp = UdpSocket::from_std(udp.into())?;
    let tcp = TcpListener::from_std(tcp.into())?;
    Ok(Some(Sockets { udp: Arc::new(udp), tcp: Arc::new(tcp) }))
}

fn bind(config: &ProcessConfig) -> io::Result<Sockets> {
    let udp = StdUdpSocket::bind(config.listen)?;
    if let Err(error) = rustix::net::sockopt::set_socket_recv_buffer_size(&udp, RECEIVE_BUFFER) {
        tracing::debug!(%error, "cannot enlarge the UDP receive buffer; using the default");
    }
    let tcp = StdTcpListener::bind(config.listen)?;
    udp.set_nonblocking(true)?;
    tcp.set_nonblocking(true)?;
    Ok(Sockets {
        udp: Arc::new(UdpSocket::from_std(udp)?),
        tcp: Arc::new(TcpListener::from_std(tcp)?),
    })
}

/// Kills the process in the directory's PID file, if it is still running, to free the address.
async fn kill_previous(dir: &Path) {
    let Some(pid) = running_pid(dir) else {
        return;
    };
    if let Err(error) = kill_process(pid, Signal::KILL) {
        tracing::warn!(%error, "cannot kill the previous DNS server");
        return;
    }
    let began = Instant::now();
    while test_kill_process(pid).is_ok() && began.elapsed() < EXIT_TIMEOUT {
        sleep(POLL_INTERVAL).await;
    }
}

/// The PID in the directory's PID file, if that process is still running. Because PIDs are reused, the process counts
/// only if its command line contains `dir`.
fn running_pid(dir: &Path) -> Option<Pid> {
    let text = fs::read_to_string(dir.join(PID)).ok()?;
    let pid: i32 = text.trim().parse().ok()?;
    let ours = i32::try_from(std::process::id()).ok();
    if Some(pid) == ours {
        return None;
    }
    let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let mut words = line.split(|byte| *byte == 0);
    let wanted = dir.as_os_str().as_encoded_bytes();
    let fits = words.any(|word| word == wanted);
    fits.then(|| Pid::from_raw(pid)).flatten()
}
