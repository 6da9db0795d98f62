//! The place of one connection: told by its task what happens on it, and telling the task when it has
//! to go.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::task::AtomicWaker;

use crate::door::Inner;
use crate::pool::{Id, Member, Worth};

/// What is known of a connection.
#[derive(Debug, Default)]
pub(crate) struct Seat {
    /// Requests whose answers have not ended.
    under_way: AtomicU32,
    /// It has had a request.
    served: AtomicBool,
    /// When something last happened: it came, a request began or ended. In milliseconds of the door.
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

    /// Whether the client has been silent for too long: before its `first` request, or before its
    /// `next` one. What has a request under way is not silent.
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

/// The place of a connection, for as long as it is open. Dropping it lets somebody else in.
#[derive(Debug)]
pub struct Place {
    pub(crate) door: Arc<Inner>,
    pub(crate) seat: Arc<Seat>,
    pub(crate) id: Id,
}

impl Place {
    /// The client has shown who it is: from now on it is one of those whom no stranger can crowd out.
    pub fn recognize(&self) {
        self.touch();
        self.door.recognize(self.id);
    }

    /// Something happened on the connection.
    pub fn touch(&self) {
        let now_ms = self.door.now_ms();
        self.seat.since_ms.store(now_ms, Ordering::Relaxed);
    }

    /// A request begins; it ends when the result is dropped.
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

    /// Waits until the connection has to be closed, because others need its place or because its
    /// client says nothing. For one task at a time.
    pub async fn dismissed(&self) {
        poll_fn(|context| {
            if self.seat.dismissed.load(Ordering::Acquire) {
                return Poll::Ready(());
            }
            self.seat.waker.register(context.waker());
            // It may have been dismissed in between.
            if self.seat.dismissed.load(Ordering::Acquire) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// Whether the connection has to be closed.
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

/// A request that is under way.
#[derive(Debug)]
pub struct UnderWay {
    door: Arc<Inner>,
    seat: Arc<Seat>,
    id: Id,
}

impl UnderWay {
    /// The request has shown who the client is; see [`Place::recognize`].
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
