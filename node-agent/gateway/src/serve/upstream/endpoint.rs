//! One endpoint: its load, failure history and connection pools.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use super::h2::{Http2Connection, Stream};
use super::http1::Http1Connection;
use super::{Pod, Socket};
use crate::balance::Tick;
use crate::balance::eject::{self, History, Outcome};
use crate::balance::hang::Answers;
use crate::balance::pick::Load;
use crate::locks::lock;

/// Maximum idle HTTP/1.1 connections per worker and endpoint. Higher concurrency is rare, and each connection costs the
/// pod a file descriptor.
const POOLED_MAX: usize = 256;

/// Idle timeout of a pooled connection, in milliseconds. Shorter than that of most servers.
const POOL_IDLE_MS: Tick = 30_000;

/// Maximum pooled HTTP/2 connections per worker and endpoint, each with up to 100 streams. Further connections serve
/// only the request that opened them.
const SHARED_MAX: usize = 64;

/// Maximum idle connections to a pod's agent, per worker.
const TO_AGENT_MAX: usize = 32;

/// Idle connections with the time at which each became idle, most recently used last.
type IdlePool = Vec<(Box<Http1Connection>, Tick)>;

/// One address that serves a backend.
pub(crate) struct Endpoint {
    pub(crate) address: SocketAddr,
    pub(crate) pod: Pod,
    since: Tick,
    open: AtomicU32,
    /// How many of the open requests have become streams or WebSockets.
    streams: AtomicU32,
    failures: AtomicU32,
    ejected_until: AtomicU64,
    history: Mutex<History>,
    retired: AtomicBool,
    /// When its last response began.
    answered_at: AtomicU64,
    /// The longest time that it has taken for a response, in milliseconds.
    slowest_ms: AtomicU64,
    /// One pool per worker, because a connection is bound to the runtime that created it.
    kept: Box<[Mutex<IdlePool>]>,
    shared: Box<[Mutex<Vec<Http2Connection>>]>,
    /// Idle connections to the agent that flushes the pod's volumes.
    to_agent: Box<[Mutex<Vec<Socket>>]>,
}

impl Endpoint {
    pub(crate) fn new(address: SocketAddr, pod: Pod, since: Tick, workers: usize) -> Self {
        Self {
            address,
            pod,
            since,
            open: AtomicU32::new(0),
            streams: AtomicU32::new(0),
            to_agent: (0..workers).map(|_| Mutex::default()).collect(),
            failures: AtomicU32::new(0),
            ejected_until: AtomicU64::new(0),
            history: Mutex::default(),
            retired: AtomicBool::new(false),
            answered_at: AtomicU64::new(0),
            slowest_ms: AtomicU64::new(0),
            kept: (0..workers).map(|_| Mutex::default()).collect(),
            shared: (0..workers).map(|_| Mutex::default()).collect(),
        }
    }

    pub(crate) fn load(&self) -> Load {
        Load {
            open: self.open.load(Ordering::Relaxed),
            since: self.since,
            ejected_until: self.ejected_until.load(Ordering::Relaxed),
        }
    }

    /// Notes a response to a request that was sent at `began`. Most responses write nothing.
    pub(crate) fn record_answer(&self, began: Tick, now: Tick) {
        let raise = |known: &AtomicU64, value| {
            if known.load(Ordering::Relaxed) < value {
                known.fetch_max(value, Ordering::Relaxed);
            }
        };
        raise(&self.answered_at, now);
        raise(&self.slowest_ms, now.saturating_sub(began));
    }

    pub(crate) fn answers(&self) -> Answers {
        Answers {
            last: self.answered_at.load(Ordering::Relaxed),
            slowest_ms: self.slowest_ms.load(Ordering::Relaxed),
        }
    }

    /// Whether a request is in flight. Once this is false for a retired endpoint, it gets no further request.
    pub(crate) fn has_requests(&self) -> bool {
        self.open.load(Ordering::SeqCst) > 0
    }

    /// Like [`Self::has_requests`], without streams and WebSockets.
    pub(crate) fn has_requests_that_end(&self) -> bool {
        self.open.load(Ordering::SeqCst) > self.streams.load(Ordering::SeqCst)
    }

    /// Whether the last attempt at it has failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.failures.load(Ordering::Relaxed) > 0
    }

    pub(super) fn begin_stream(&self) {
        self.streams.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn end_stream(&self) {
        self.streams.fetch_sub(1, Ordering::SeqCst);
    }

    pub(super) fn enter(&self) {
        self.open.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn leave(&self) {
        self.open.fetch_sub(1, Ordering::SeqCst);
    }

    /// Whether the endpoint has been removed from its backend.
    pub(crate) fn is_retired(&self) -> bool {
        self.retired.load(Ordering::SeqCst)
    }

    pub(super) fn retire(&self) {
        self.retired.store(true, Ordering::SeqCst);
        for kept in &self.kept {
            let dropped = std::mem::take(&mut *lock(kept));
            drop(dropped);
        }
        for shared in &self.shared {
            let dropped = std::mem::take(&mut *lock(shared));
            drop(dropped);
        }
    }

    pub(super) fn sweep(&self, now: Tick) {
        for kept in &self.kept {
            // The pool is a stack, so the longest-idle connections come first.
            let mut kept = lock(kept);
            let old = kept.partition_point(|(_, since)| since + POOL_IDLE_MS <= now);
            let dropped: Vec<_> = kept.drain(..old).collect();
            drop(kept);
            drop(dropped);
        }
        for shared in &self.shared {
            let mut shared = lock(shared);
            shared.retain(Http2Connection::is_usable);
            // Streams fill the first connections first. Close the idle ones at the end, but keep one spare.
            let idle = shared.iter().rev().take_while(|connection| connection.is_idle()).count();
            let kept = shared.len() - idle.saturating_sub(1);
            let dropped = shared.split_off(kept);
            drop(shared);
            drop(dropped);
        }
    }

    pub(super) fn record_outcome(
        &self,
        outcome: Outcome,
        now: Tick,
        others: impl FnOnce() -> (usize, usize),
    ) {
        if outcome == Outcome::Good && self.failures.load(Ordering::Relaxed) == 0 {
            return;
        }
        let others = others();
        let mut history = lock(&self.history);
        let was_out = history.until > now;
        *history = eject::after(*history, outcome, now, others);
        self.failures.store(history.in_a_row, Ordering::Relaxed);
        self.ejected_until.store(history.until, Ordering::Relaxed);
        if !was_out && history.until > now {
            let millis = history.until - now;
            tracing::info!(endpoint = %self.address, millis, "endpoint ejected after repeated failures");
        }
    }

    /// Takes a usable HTTP/1.1 connection from the pool.
    pub(crate) fn take(&self, worker: usize) -> Option<Box<Http1Connection>> {
        let kept = self.kept.get(worker)?;
        loop {
            let (mut link, _) = lock(kept).pop()?;
            if link.is_usable() {
                return Some(link);
            }
        }
    }

    /// Returns an HTTP/1.1 connection to the pool.
    pub(crate) fn put_back(&self, worker: usize, link: Box<Http1Connection>, now: Tick) {
        let Some(kept) = self.kept.get(worker) else {
            return;
        };
        let mut kept = lock(kept);
        // Check under the lock. `retire` sets the flag before it empties the pool, so no connection is left behind.
        if !self.is_retired() && kept.len() < POOLED_MAX {
            kept.push((link, now));
        }
    }

    /// Takes an idle connection to the pod's agent.
    pub(crate) fn take_to_agent(&self, worker: usize) -> Option<Socket> {
        lock(self.to_agent.get(worker)?).pop()
    }

    /// Keeps one for the next response.
    pub(crate) fn put_back_to_agent(&self, worker: usize, socket: Socket) {
        if let Some(mut kept) = self.to_agent.get(worker).map(lock)
            && kept.len() < TO_AGENT_MAX
        {
            kept.push(socket);
        }
    }

    /// Reserves a stream on a pooled HTTP/2 connection, if one has capacity.
    pub(crate) fn enter_shared(&self, worker: usize) -> Option<Stream> {
        let mut shared = lock(self.shared.get(worker)?);
        shared.retain(Http2Connection::is_usable);
        shared.iter().find_map(Http2Connection::enter)
    }

    /// Adds an HTTP/2 connection to the pool.
    pub(crate) fn share(&self, worker: usize, new: &Http2Connection) {
        let Some(shared) = self.shared.get(worker) else {
            return;
        };
        let mut shared = lock(shared);
        if !self.is_retired() && shared.len() < SHARED_MAX {
            shared.push(new.clone());
        }
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Endpoint({})", self.address)
    }
}
