//! The service side of systemd's protocols: the readiness notification, the watchdog, and the file descriptor store,
//! which keeps listening sockets open while the service restarts. Outside a `Type=notify` unit, nothing here has an effect.

use std::ffi::OsStr;
use std::io::{self, IoSlice, Read as _};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{self as unix, UnixDatagram, UnixStream};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};

use crate::ticks::next_tick;

const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";
/// The variables that systemd sets for a service's main process only.
const VARIABLES: [&str; 4] = [NOTIFY_SOCKET, "LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"];

/// Timeout for systemd to receive a notification, and to process it.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(5);

/// systemd restarts a process that has been frozen for this long. A busy machine never delays a task that much.
const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between the signs of life for that watchdog.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(5);

/// Global, because the inherited file descriptors are.
static SOCKETS: Mutex<Sockets> =
    Mutex::new(Sockets { inherited: Vec::new(), kept: Vec::new(), has_inherited: false });

struct Sockets {
    /// The previous process's sockets that [`listen`] has not returned yet.
    inherited: Vec<(SocketAddr, TcpListener)>,
    /// The addresses whose sockets belong in the store.
    kept: Vec<SocketAddr>,
    has_inherited: bool,
}

fn sockets() -> MutexGuard<'static, Sockets> {
    SOCKETS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Takes the listening sockets that systemd passed to this process, and marks them close-on-exec. It changes the
/// environment, so call it before any thread starts.
pub fn inherit_sockets() {
    let mut passed = listenfd::ListenFd::from_env();
    let listeners = (0..passed.len()).filter_map(|index| {
        let listener = passed.take_tcp_listener(index).ok()??;
        Some((listener.local_addr().ok()?, listener))
    });
    sockets().inherited = listeners.collect();
}

/// Declares the addresses that stay open across restarts. Closes inherited sockets of other addresses, here and in
/// systemd, so call it before [`listen`]: an old socket may overlap a new address.
pub fn keep_only(addresses: &[SocketAddr]) {
    let mut sockets = sockets();
    let (wanted, stale): (Vec<_>, Vec<_>) = std::mem::take(&mut sockets.inherited)
        .into_iter()
        .partition(|(address, _)| addresses.contains(address));
    sockets.has_inherited = !wanted.is_empty();
    sockets.inherited = wanted;
    if is_service() {
        // Port 0 stands for a different port at each start.
        let fixed = addresses.iter().filter(|address| address.port() != 0);
        sockets.kept = fixed.copied().collect();
    }
    drop(sockets);
    for (address, _) in &stale {
        tracing::info!(%address, "closing a listening socket that is no longer configured");
        notify(&format!("FDSTOREREMOVE=1\nFDNAME={}", store_name(*address)), None);
    }
    if !stale.is_empty()
        && let Err(error) = barrier()
    {
        tracing::warn!(%error, "systemd did not confirm that it closed the old sockets");
    }
}

/// Returns the previous process's socket for `address`, with the connections that are waiting in it. If there is none,
/// calls `bind`, and gives systemd a copy if the address was passed to [`keep_only`].
///
/// # Errors
/// The error of `bind`, or the socket cannot be registered with the async runtime.
pub fn listen(
    address: SocketAddr,
    bind: fn(SocketAddr) -> io::Result<tokio::net::TcpListener>,
) -> io::Result<tokio::net::TcpListener> {
    let mut sockets = sockets();
    let found = sockets.inherited.iter().position(|(at, _)| *at == address);
    if let Some(index) = found {
        let (_, listener) = sockets.inherited.swap_remove(index);
        listener.set_nonblocking(true)?;
        return tokio::net::TcpListener::from_std(listener);
    }
    let listener = bind(address)?;
    if sockets.kept.contains(&address) {
        let message = format!("FDSTORE=1\nFDNAME={}", store_name(address));
        notify(&message, Some(listener.as_fd()));
    }
    Ok(listener)
}

/// Whether this process is the main one of a `Type=notify` unit.
#[must_use]
pub fn is_service() -> bool {
    std::env::var_os(NOTIFY_SOCKET).is_some()
}

/// Whether new connections wait for the next process while this one shuts down.
#[must_use]
pub fn keeps_sockets() -> bool {
    !sockets().kept.is_empty()
}

/// Whether this process continues on the sockets of a previous one.
#[must_use]
pub fn has_inherited_sockets() -> bool {
    sockets().has_inherited
}

/// Tells systemd that startup has finished, and turns its watchdog on. Only the first call has an effect. Call it within
/// the async runtime.
pub fn ready() {
    static SENT: Once = Once::new();
    SENT.call_once(|| {
        if is_service() {
            notify("READY=1", None);
            tokio::spawn(feed_watchdog());
        }
    });
}

/// The process sets the timeout, and not the unit: after a rollback, the unit may start a version that sends no sign of life.
async fn feed_watchdog() {
    notify(&format!("WATCHDOG_USEC={}", WATCHDOG_TIMEOUT.as_micros()), None);
    loop {
        next_tick(WATCHDOG_INTERVAL).await;
        notify("WATCHDOG=1", None);
    }
}

/// Asks for this much time from now to finish stopping, beyond the unit's own limit.
pub fn extend_timeout(by: Duration) {
    notify(&format!("EXTEND_TIMEOUT_USEC={}", by.as_micros()), None);
}

/// A command whose process does not inherit systemd's variables.
#[must_use]
pub fn command(program: impl AsRef<OsStr>) -> tokio::process::Command {
    let mut command = tokio::process::Command::new(program);
    for variable in VARIABLES {
        command.env_remove(variable);
    }
    command
}

/// A socket's name in the store. Names must not contain a colon.
fn store_name(address: SocketAddr) -> String {
    address.to_string().replace(':', "_")
}

/// Waits until systemd has processed all earlier notifications. It then closes the descriptor that was sent.
fn barrier() -> io::Result<()> {
    let (mut ours, theirs) = UnixStream::pair()?;
    notify("BARRIER=1", Some(theirs.as_fd()));
    drop(theirs);
    ours.set_read_timeout(Some(NOTIFY_TIMEOUT))?;
    ours.read(&mut [0]).map(drop)
}

fn notify(message: &str, descriptor: Option<BorrowedFd<'_>>) {
    if let Some(socket) = std::env::var_os(NOTIFY_SOCKET)
        && let Err(error) = send(&socket, message, descriptor)
    {
        tracing::warn!(%error, notification = message, "cannot notify systemd");
    }
}

fn send(to: &OsStr, message: &str, descriptor: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let address = match to.as_bytes().strip_prefix(b"@") {
        Some(name) => unix::SocketAddr::from_abstract_name(name)?,
        None => unix::SocketAddr::from_pathname(to)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(NOTIFY_TIMEOUT))?;
    socket.connect_addr(&address)?;
    let descriptors = descriptor.as_slice();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(descriptors));
    }
    let text = [IoSlice::new(message.as_bytes())];
    sendmsg(&socket, &text, &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}
