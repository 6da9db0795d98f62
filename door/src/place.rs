//! The slot of one connection. The connection's task records activity in it, and learns from it when the connection is
//! evicted.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::task::AtomicWaker;

use crate::door::Inner;
use crate::pool::{Id, Member, Worth};

/// Activity and eviction state of a connection, shared between its task and the limiter.
#[derive(Debug, Default)]
pub(crate) struct Seat {
    /// Number of requests in flight.
    under_way: AtomicU32,
    /// Whether the connection has had a request.
    served: AtomicBool,
    /// Time of the last activity (accept, or start or end of a request), in milliseconds since the limiter was created.
    since_ms: AtomicU64,
    dismissed: AtomicBool,
    waker: AtomicWaker,
}

impl Seat {
    pub(crate) fn new(now_ms: u64) -> Self {
        Self {
            since_ms: AtomicU64::new(now_ms),
            ..Self::default()
        }
    }

    pub(crate) fn dismiss(&self) {
        self.dismissed.store(true, Ordering::Release);
        self.waker.wake();
    }

    fn worth(&self) -> Worth {
        Worth {
            under_way: self.under_way.load(Ordering::Relaxed) > 0,
            since_ms: self.since_ms.load(Ordering::Relaxed),
        }
    }

    /// Whether the idle timeout has passed: `first` before the first request, `next` afterwards. A connection with a
    /// request in flight is never idle.
    pub(crate) fn is_overdue(&self, now_ms: u64, first: Duration, next: Duration) -> bool {
        let Worth {
            under_way,
            since_ms,
        } = self.worth();
        let patience = if self.served.load(Ordering::Relaxed) {
            next
        } else {
            first
        };
        !under_way && Duration::from_millis(now_ms.saturating_sub(since_ms)) >= patience
    }
}

impl Member for Arc<Seat> {
    fn worth(&self) -> Worth {
        Seat::worth(self)
    }
}

/// The slot that a connection holds while it is open. Dropping it frees the slot.
#[derive(Debug)]
pub struct Place {
    pub(crate) door: Arc<Inner>,
    pub(crate) seat: Arc<Seat>,
    pub(crate) id: Id,
}

impl Place {
    /// Marks the client as authenticated, so that unauthenticated connections can no longer evict this one.
    pub fn recognize(&self) {
        self.touch();
        self.door.recognize(self.id);
    }

    /// Records activity, which restarts the idle timeout.
    pub fn touch(&self) {
        let now_ms = self.door.now_ms();
        self.seat.since_ms.store(now_ms, Ordering::Relaxed);
    }

    /// Records the start of a request. The request ends when the returned guard is dropped.
    #[must_use]
    pub fn begin(&self) -> UnderWay {
        self.seat.under_way.fetch_add(1, Ordering::Relaxed);
        self.seat.served.store(true, Ordering::Relaxed);
        self.touch();
        UnderWay {
            door: Arc::clone(&self.door),
            seat: Arc::clone(&self.seat),
            id: self.id,
        }
    }

    /// Waits until the connection is evicted, because its slot is needed or it was idle for too long. Only one task may
    /// wait at a time.
    pub async fn dismissed(&self) {
        poll_fn(|context| {
            if self.seat.dismissed.load(Ordering::Acquire) {
                return Poll::Ready(());
            }
            self.seat.waker.register(context.waker());
            // Check again: the eviction may have happened before the waker was registered.
            if self.seat.dismissed.load(Ordering::Acquire) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// Whether the connection was evicted and must be closed.
    #[must_use]
    pub fn is_dismissed(&self) -> bool {
        self.seat.dismissed.load(Ordering::Acquire)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.door.leave(self.id);
    }
}

/// A guard for a request in flight.
#[derive(Debug)]
pub struct UnderWay {
    door: Arc<Inner>,
    seat: Arc<Seat>,
    id: Id,
}

impl UnderWay {
    /// Marks the client as authenticated by this request; see [`Place::recognize`].
    pub fn recognize(&self) {
        self.door.recognize(self.id);
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        let now_ms = self.door.now_ms();
        self.seat.since_ms.store(now_ms, Ordering::Relaxed);
        self.seat.under_way.fetch_sub(1, Ordering::Relaxed);
    }
}
