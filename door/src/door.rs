//! A port that takes connections: everybody gets in, and somebody else has to go if it is full.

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

/// Connections that the kernel holds until they are taken.
const BACKLOG: u32 = 4096;

/// After a failure to take a connection, the next attempt waits so long.
const PAUSE: Duration = Duration::from_millis(20);

/// Open connections beyond the number of places: those that were told to go and have not gone yet. With
/// more of them, newcomers wait in the kernel's queue.
pub(crate) const LEAVING_MAX: usize = 64;

/// How many connections a port has at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Of clients that have not shown who they are.
    pub strangers: usize,
    /// Of clients that have.
    pub known: usize,
}

/// How long a client may say nothing.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// Before the first request of a connection, handshakes included.
    pub first: Duration,
    /// Before the next request of a client that has not shown who it is.
    pub stranger: Duration,
    /// The same for one that has; it also has so long for its first one.
    pub known: Duration,
}

/// Opens a port. One that was closed a moment ago can be opened again.
///
/// # Errors
/// Why the address cannot be used.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    bind(address, false)
}

/// Listens at an address that the machine may get only later.
///
/// # Errors
/// The port is taken.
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

/// Small answers go out at once, and the kernel finds out when a peer has vanished to whom nobody talks.
fn prepare(stream: &TcpStream) -> io::Result<()> {
    /// Silence after which the kernel asks, and between its next attempts.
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

/// The places of one port. Cheap to clone.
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
    /// Connections that were told to go and are still open.
    leaving: usize,
}

impl Door {
    /// A door with so many places.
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

    /// Takes the next connection. Safe to cancel.
    pub async fn accept(&self, listener: &TcpListener) -> (TcpStream, SocketAddr, Place) {
        let mut told = false;
        loop {
            self.have_left().await;
            match listener.accept().await {
                Ok((stream, from)) => {
                    if let Err(error) = prepare(&stream) {
                        // It was closed already; whoever serves it will see that.
                        tracing::debug!(%from, %error, "cannot prepare a connection");
                    }
                    return (stream, from, self.enter(Holder::of(from.ip())));
                }
                Err(error) => {
                    if !std::mem::replace(&mut told, true) {
                        tracing::warn!(%error, "cannot take connections; will retry");
                    }
                    // No descriptor is free: somebody has to go, as if all places were taken.
                    self.0.hall().dismiss_stranger();
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    /// Gives a place to a connection that was taken.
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

    /// Open connections, those included that were told to go.
    #[must_use]
    pub fn connections(&self) -> usize {
        let hall = self.0.hall();
        hall.strangers.len() + hall.known.len() + hall.leaving
    }

    /// Closes the connections of clients that have been silent for too long, for as long as it is
    /// polled.
    pub async fn dismiss_silent(&self, patience: Patience) {
        /// How late a connection may be closed.
        const PACE: Duration = Duration::from_secs(1);
        loop {
            tokio::time::sleep(PACE).await;
            self.0.dismiss_overdue(patience);
        }
    }

    /// Waits until enough of those that were told to go are gone.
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

    /// What the lock guards is plain memory, whole at any time.
    fn hall(&self) -> MutexGuard<'_, Hall> {
        self.hall.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn recognize(&self, id: Id) {
        let mut hall = self.hall();
        // One that was told to go has no place to move from.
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
