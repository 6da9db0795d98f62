//! The idle timeout of a body.

use std::future::Future as _;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

/// Detects that a body has stalled. The timer is allocated only when the body first has to wait.
#[derive(Debug)]
pub(super) struct IdleTimer {
    idle_timeout: Duration,
    timer: Option<Pin<Box<Sleep>>>,
    moved: bool,
}

impl IdleTimer {
    pub(super) fn new(idle_timeout: Duration) -> Self {
        Self { idle_timeout, timer: None, moved: false }
    }

    pub(super) fn moved(&mut self) {
        self.moved = true;
    }

    /// Ready once no body data has moved for `idle_timeout`. Detection can take up to twice that long.
    pub(super) fn poll_expired(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let idle_timeout = self.idle_timeout;
        let timer = self.timer.get_or_insert_with(|| {
            self.moved = false;
            Box::pin(sleep(idle_timeout))
        });
        while timer.as_mut().poll(context).is_ready() {
            if !std::mem::take(&mut self.moved) {
                return Poll::Ready(());
            }
            timer.as_mut().reset(Instant::now() + idle_timeout);
        }
        Poll::Pending
    }
}
