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

use crate::ClientKey;
use crate::pool::{Id, Pool};
use crate::slot::{ConnectionSlot, SlotState};

/// Length of the kernel's accept queue.
const BACKLOG: u32 = 4096;

/// Delay before retrying after `accept` fails.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(20);

/// How many evicted connections may still be open on top of the connection limits. While there are more, new
/// connections wait in the kernel's accept queue.
pub(crate) const CLOSING_MAX: usize = 64;

/// Maximum numbers of concurrent connections of one listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Limit for unauthenticated clients.
    pub unauthenticated: usize,
    /// Limit for authenticated clients.
    pub authenticated: usize,
}

/// How long a connection may be idle before it is closed.
#[derive(Clone, Copy, Debug)]
pub struct IdleTimeouts {
    /// Timeout until an unauthenticated connection's first request, including handshakes.
    pub first: Duration,
    /// Timeout between requests of an unauthenticated client.
    pub unauthenticated: Duration,
    /// Timeout for an authenticated client, both before its first request and between requests.
    pub authenticated: Duration,
}

/// Binds a TCP listener with `SO_REUSEADDR`, so that a recently closed port can be reused.
///
/// # Errors
/// The address cannot be bound.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    bind(address, |_| Ok(()))
}

/// Binds a TCP listener with `IP_FREEBIND`, for an address that the machine may not have yet.
///
/// # Errors
/// The port is in use.
pub fn listen_freebind(address: SocketAddr) -> io::Result<TcpListener> {
    bind(address, |socket| sockopt::set_ip_freebind(socket, true))
}

/// Binds an IPv6 listener that leaves IPv4 to another one on the same port.
///
/// # Errors
/// The port is in use, or the machine has no IPv6.
pub fn listen_v6_only(address: SocketAddr) -> io::Result<TcpListener> {
    bind(address, |socket| sockopt::set_ipv6_v6only(socket, true))
}

fn bind(
    address: SocketAddr,
    configure: fn(&TcpSocket) -> rustix::io::Result<()>,
) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    configure(&socket)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Enables `TCP_NODELAY` for small responses, and TCP keep-alive to detect dead peers on idle connections.
fn prepare(stream: &TcpStream) -> io::Result<()> {
    /// Idle time before the first keep-alive probe. The next two constants are the probe interval and count.
    const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
    const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
    const ATTEMPTS: u32 = 4;
    stream.set_nodelay(true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, ATTEMPTS)?;
    sockopt::set_socket_keepalive(stream, true)?;
    Ok(())
}

/// Tracks and limits the connections of one listener. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ConnectionLimiter(Arc<Inner>);

#[derive(Debug)]
pub(crate) struct Inner {
    opened: Instant,
    limits: Limits,
    numbers: AtomicU64,
    pools: Mutex<ConnectionPools>,
    left: Notify,
}

#[derive(Debug, Default)]
struct ConnectionPools {
    unauthenticated: Pool<Arc<SlotState>>,
    authenticated: Pool<Arc<SlotState>>,
    /// Evicted connections that are still open.
    closing: usize,
}

impl ConnectionLimiter {
    /// Creates a limiter with these limits.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self(Arc::new(Inner {
            opened: Instant::now(),
            limits,
            numbers: AtomicU64::new(0),
            pools: Mutex::default(),
            left: Notify::new(),
        }))
    }

    /// Accepts the next connection and assigns it a slot. Cancel-safe.
    pub async fn accept(&self, listener: &TcpListener) -> (TcpStream, SocketAddr, ConnectionSlot) {
        let mut logged = false;
        loop {
            self.wait_for_capacity().await;
            match listener.accept().await {
                Ok((stream, from)) => {
                    if let Err(error) = prepare(&stream) {
                        // The peer has already closed the connection; its handler will notice.
                        tracing::debug!(%from, %error, "cannot set socket options on a connection");
                    }
                    return (stream, from, self.register(ClientKey::of(from.ip())));
                }
                Err(error) => {
                    if !std::mem::replace(&mut logged, true) {
                        tracing::warn!(%error, "cannot accept connections; will retry");
                    }
                    // Probably out of file descriptors: evict a connection, as when the limit is reached.
                    self.0.pools().evict_unauthenticated();
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Assigns a slot to an accepted connection. At the limit, evicts an unauthenticated connection.
    #[must_use]
    pub fn register(&self, client: ClientKey) -> ConnectionSlot {
        let limiter = &self.0;
        let slot = Arc::new(SlotState::new(limiter.now_ms()));
        let id = (client, limiter.numbers.fetch_add(1, Ordering::Relaxed));
        let mut pools = limiter.pools();
        if pools.unauthenticated.len() >= limiter.limits.unauthenticated {
            pools.evict_unauthenticated();
        }
        pools.unauthenticated.add(id, Arc::clone(&slot));
        drop(pools);
        ConnectionSlot { limiter: Arc::clone(limiter), slot, id }
    }

    /// The number of open connections, including evicted ones that have not closed yet.
    #[must_use]
    pub fn connections(&self) -> usize {
        let pools = self.0.pools();
        pools.unauthenticated.len() + pools.authenticated.len() + pools.closing
    }

    /// Evicts connections that exceed their idle timeout. Runs until the future is dropped.
    pub async fn evict_idle(&self, timeouts: IdleTimeouts) {
        /// Interval between checks, and so the longest delay past a timeout.
        const CHECK_INTERVAL: Duration = Duration::from_secs(1);
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            self.0.evict_overdue(timeouts);
        }
    }

    /// Waits until enough evicted connections have closed to accept a new one.
    async fn wait_for_capacity(&self) {
        let limits = self.0.limits;
        loop {
            let left = self.0.left.notified();
            if self.connections() < limits.unauthenticated + limits.authenticated + CLOSING_MAX {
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
    fn pools(&self) -> MutexGuard<'_, ConnectionPools> {
        self.pools.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn mark_authenticated(&self, id: Id) {
        let mut pools = self.pools();
        // Nothing to do if the connection was evicted or is already authenticated.
        let Some(slot) = pools.unauthenticated.remove(id) else {
            return;
        };
        if pools.authenticated.len() >= self.limits.authenticated {
            let least = pools.authenticated.remove_least();
            pools.evict(least);
        }
        pools.authenticated.add(id, slot);
    }

    pub(crate) fn release(&self, id: Id) {
        let mut pools = self.pools();
        let found = pools.unauthenticated.remove(id).or_else(|| pools.authenticated.remove(id));
        if found.is_none() {
            pools.closing = pools.closing.saturating_sub(1);
            drop(pools);
            self.left.notify_waiters();
        }
    }

    fn evict_overdue(&self, timeouts: IdleTimeouts) {
        let now_ms = self.now_ms();
        let mut pools = self.pools();
        let idle = |pool: &Pool<Arc<SlotState>>, first, next| -> Vec<Id> {
            let idle = pool.iter().filter(|(_, slot)| slot.is_overdue(now_ms, first, next));
            idle.map(|(id, _)| id).collect()
        };
        for id in idle(&pools.unauthenticated, timeouts.first, timeouts.unauthenticated) {
            let slot = pools.unauthenticated.remove(id);
            pools.evict(slot);
        }
        let timeout = timeouts.authenticated;
        for id in idle(&pools.authenticated, timeout, timeout) {
            let slot = pools.authenticated.remove(id);
            pools.evict(slot);
        }
    }
}

impl ConnectionPools {
    fn evict_unauthenticated(&mut self) {
        let least = self.unauthenticated.remove_least();
        self.evict(least);
    }

    fn evict(&mut self, slot: Option<Arc<SlotState>>) {
        if let Some(slot) = slot {
            slot.evict();
            self.closing += 1;
        }
    }
}

#[cfg(test)]
mod tests;
