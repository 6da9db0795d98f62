//! The state shared between one connection and the connection limiter. The connection's task uses it to record activity
//! and to learn that the connection was evicted.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::task::AtomicWaker;

use crate::limiter::Inner;
use crate::pool::{EvictionRank, Id, Member};

/// Activity and eviction state of a connection, shared between its task and the limiter.
#[derive(Debug, Default)]
pub(crate) struct SlotState {
    /// Number of requests in flight.
    in_flight: AtomicU32,
    /// Whether the connection has had a request.
    served: AtomicBool,
    /// Time of the last activity (accept, or start or end of a request), in milliseconds since the limiter was created.
    since_ms: AtomicU64,
    evicted: AtomicBool,
    waker: AtomicWaker,
}

impl SlotState {
    pub(crate) fn new(now_ms: u64) -> Self {
        Self { since_ms: AtomicU64::new(now_ms), ..Self::default() }
    }

    pub(crate) fn evict(&self) {
        self.evicted.store(true, Ordering::Release);
        self.waker.wake();
    }

    /// Whether the connection has exceeded its idle timeout. The timeout is `first` until the connection has had a
    /// request, and `next` after that. A connection with a request in flight is never idle.
    pub(crate) fn is_overdue(
        self: &Arc<Self>,
        now_ms: u64,
        first: Duration,
        next: Duration,
    ) -> bool {
        let rank = self.rank();
        let timeout = if self.served.load(Ordering::Relaxed) { next } else { first };
        !rank.in_flight && Duration::from_millis(now_ms.saturating_sub(rank.since_ms)) >= timeout
    }
}

impl Member for Arc<SlotState> {
    fn rank(&self) -> EvictionRank {
        EvictionRank {
            in_flight: self.in_flight.load(Ordering::Relaxed) > 0,
            since_ms: self.since_ms.load(Ordering::Relaxed),
        }
    }
}

/// The slot that a connection holds while it is open. Dropping it frees the slot.
#[derive(Debug)]
pub struct ConnectionSlot {
    pub(crate) limiter: Arc<Inner>,
    pub(crate) slot: Arc<SlotState>,
    pub(crate) id: Id,
}

impl ConnectionSlot {
    /// Marks the client as authenticated, so that unauthenticated connections can no longer evict this one.
    pub fn mark_authenticated(&self) {
        self.touch();
        self.limiter.mark_authenticated(self.id);
    }

    /// Records activity, which restarts the idle timeout.
    pub fn touch(&self) {
        let now_ms = self.limiter.now_ms();
        self.slot.since_ms.store(now_ms, Ordering::Relaxed);
    }

    /// Records the start of a request. The request ends when the returned guard is dropped.
    #[must_use]
    pub fn begin(&self) -> InFlightRequest {
        self.slot.in_flight.fetch_add(1, Ordering::Relaxed);
        self.slot.served.store(true, Ordering::Relaxed);
        self.touch();
        InFlightRequest {
            limiter: Arc::clone(&self.limiter),
            slot: Arc::clone(&self.slot),
            id: self.id,
        }
    }

    /// Waits until the connection is evicted, because its slot is needed or it was idle for too long. Only one task may
    /// wait at a time.
    pub async fn evicted(&self) {
        poll_fn(|context| {
            if self.is_evicted() {
                return Poll::Ready(());
            }
            self.slot.waker.register(context.waker());
            // Check again: the eviction may have happened before the waker was registered.
            if self.is_evicted() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Whether the connection was evicted and must be closed.
    #[must_use]
    pub fn is_evicted(&self) -> bool {
        self.slot.evicted.load(Ordering::Acquire)
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.limiter.release(self.id);
    }
}

/// A guard for a request in flight.
#[derive(Debug)]
pub struct InFlightRequest {
    limiter: Arc<Inner>,
    slot: Arc<SlotState>,
    id: Id,
}

impl InFlightRequest {
    /// Marks the client as authenticated by this request; see [`ConnectionSlot::mark_authenticated`].
    pub fn mark_authenticated(&self) {
        self.limiter.mark_authenticated(self.id);
    }
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        let now_ms = self.limiter.now_ms();
        self.slot.since_ms.store(now_ms, Ordering::Relaxed);
        self.slot.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}
