//! The connection limiter of a listener. A new connection is always accepted; at the limit, an existing one is evicted
//! to make space.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::Holder;
use crate::place::{Place, Seat};
use crate::pool::{Id, Pool};

/// Length of the kernel's accept queue.
const BACKLOG: u32 = 4096;

/// Delay before retrying after `accept` fails.
const PAUSE: Duration = Duration::from_millis(20);

/// Evicted connections that may still be open in addition to the limits. Beyond this, new connections wait in the
/// kernel's accept queue.
pub(crate) const LEAVING_MAX: usize = 64;

/// Maximum numbers of concurrent connections of one listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Limit for unauthenticated clients.
    pub strangers: usize,
    /// Limit for authenticated clients.
    pub known: usize,
}

/// How long a connection may be idle before it is closed.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// Timeout until an unauthenticated connection's first request, including handshakes.
    pub first: Duration,
    /// Timeout between requests of an unauthenticated client.
    pub stranger: Duration,
    /// Timeout for an authenticated client, both before its first request and between requests.
    pub known: Duration,
}

/// Binds a TCP listener with `SO_REUSEADDR`, so that a recently closed port can be reused.
///
/// # Errors
/// The address cannot be bound.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    bind(address, false)
}

/// Binds a TCP listener with `IP_FREEBIND`, for an address that the machine may not have yet.
///
/// # Errors
/// The port is in use.
pub fn listen_ahead(address: SocketAddr) -> io::Result<TcpListener> {
    bind(address, true)
}

fn bind(address: SocketAddr, is_free: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    socket.set_reuseaddr(true)?;
    if is_free {
        sockopt::set_ip_freebind(&socket, true)?;
    }
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Enables `TCP_NODELAY` for small responses, and TCP keep-alive to detect dead peers on idle connections.
fn prepare(stream: &TcpStream) -> io::Result<()> {
    /// Idle time before the first keep-alive probe. The next two constants are the probe interval and count.
    const ASK_AFTER: Duration = Duration::from_secs(60);
    const ASK_AGAIN: Duration = Duration::from_secs(15);
    const ATTEMPTS: u32 = 4;
    stream.set_nodelay(true)?;
    sockopt::set_tcp_keepidle(stream, ASK_AFTER)?;
    sockopt::set_tcp_keepintvl(stream, ASK_AGAIN)?;
    sockopt::set_tcp_keepcnt(stream, ATTEMPTS)?;
    sockopt::set_socket_keepalive(stream, true)?;
    Ok(())
}

/// Tracks and limits the connections of one listener. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Door(Arc<Inner>);

#[derive(Debug)]
pub(crate) struct Inner {
    opened: Instant,
    limits: Limits,
    numbers: AtomicU64,
    hall: Mutex<Hall>,
    left: Notify,
}

#[derive(Debug, Default)]
struct Hall {
    strangers: Pool<Arc<Seat>>,
    known: Pool<Arc<Seat>>,
    /// Evicted connections that are still open.
    leaving: usize,
}

impl Door {
    /// Creates a limiter with these limits.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self(Arc::new(Inner {
            opened: Instant::now(),
            limits,
            numbers: AtomicU64::new(0),
            hall: Mutex::default(),
            left: Notify::new(),
        }))
    }

    /// Accepts the next connection and assigns it a slot. Cancel-safe.
    pub async fn accept(&self, listener: &TcpListener) -> (TcpStream, SocketAddr, Place) {
        let mut told = false;
        loop {
            self.have_left().await;
            match listener.accept().await {
                Ok((stream, from)) => {
                    if let Err(error) = prepare(&stream) {
                        // The peer has already closed the connection; its handler will notice.
                        tracing::debug!(%from, %error, "cannot set socket options on a connection");
                    }
                    return (stream, from, self.enter(Holder::of(from.ip())));
                }
                Err(error) => {
                    if !std::mem::replace(&mut told, true) {
                        tracing::warn!(%error, "cannot accept connections; will retry");
                    }
                    // Probably out of file descriptors: evict a connection, as when the limit is reached.
                    self.0.hall().dismiss_stranger();
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    /// Assigns a slot to an accepted connection. At the limit, evicts an unauthenticated connection.
    #[must_use]
    pub fn enter(&self, holder: Holder) -> Place {
        let door = &self.0;
        let seat = Arc::new(Seat::new(door.now_ms()));
        let id = (holder, door.numbers.fetch_add(1, Ordering::Relaxed));
        let mut hall = door.hall();
        if hall.strangers.len() >= door.limits.strangers {
            hall.dismiss_stranger();
        }
        hall.strangers.add(id, Arc::clone(&seat));
        drop(hall);
        Place {
            door: Arc::clone(door),
            seat,
            id,
        }
    }

    /// The number of open connections, including evicted ones that have not closed yet.
    #[must_use]
    pub fn connections(&self) -> usize {
        let hall = self.0.hall();
        hall.strangers.len() + hall.known.len() + hall.leaving
    }

    /// Evicts connections that exceed their idle timeout. Runs until the future is dropped.
    pub async fn dismiss_silent(&self, patience: Patience) {
        /// Interval between checks, and so the longest delay past a timeout.
        const PACE: Duration = Duration::from_secs(1);
        loop {
            tokio::time::sleep(PACE).await;
            self.0.dismiss_overdue(patience);
        }
    }

    /// Waits until enough evicted connections have closed to accept a new one.
    async fn have_left(&self) {
        let Limits { strangers, known } = self.0.limits;
        loop {
            let left = self.0.left.notified();
            if self.connections() < strangers + known + LEAVING_MAX {
                return;
            }
            left.await;
        }
    }
}

impl Inner {
    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Ignores lock poisoning: the guarded data is consistent at all times.
    fn hall(&self) -> MutexGuard<'_, Hall> {
        self.hall.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn recognize(&self, id: Id) {
        let mut hall = self.hall();
        // An evicted or already authenticated connection is not in this pool.
        let Some(seat) = hall.strangers.remove(id) else {
            return;
        };
        if hall.known.len() >= self.limits.known {
            let least = hall.known.remove_least();
            hall.dismiss(least);
        }
        hall.known.add(id, seat);
    }

    pub(crate) fn leave(&self, id: Id) {
        let mut hall = self.hall();
        let found = hall.strangers.remove(id).or_else(|| hall.known.remove(id));
        if found.is_none() {
            hall.leaving = hall.leaving.saturating_sub(1);
            drop(hall);
            self.left.notify_waiters();
        }
    }

    fn dismiss_overdue(&self, patience: Patience) {
        let now_ms = self.now_ms();
        let Patience {
            first,
            stranger,
            known,
        } = patience;
        let mut hall = self.hall();
        let silent = |pool: &Pool<Arc<Seat>>, first, next| -> Vec<Id> {
            let members = pool.iter();
            let silent = members.filter(|(_, seat)| seat.is_overdue(now_ms, first, next));
            silent.map(|(id, _)| id).collect()
        };
        for id in silent(&hall.strangers, first, stranger) {
            let seat = hall.strangers.remove(id);
            hall.dismiss(seat);
        }
        for id in silent(&hall.known, known, known) {
            let seat = hall.known.remove(id);
            hall.dismiss(seat);
        }
    }
}

impl Hall {
    fn dismiss_stranger(&mut self) {
        let least = self.strangers.remove_least();
        self.dismiss(least);
    }

    fn dismiss(&mut self, seat: Option<Arc<Seat>>) {
        if let Some(seat) = seat {
            seat.dismiss();
            self.leaving += 1;
        }
    }
}

#[cfg(test)]
mod tests;
