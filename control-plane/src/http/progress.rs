//! The progress of a long transfer. A transfer has no deadline: it fails when it makes no progress for some time.

use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use crate::util::lock;

/// Progress of a transfer, shared between the transferring task and its observer. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Progress(Arc<Mutex<(Report, Instant)>>);

/// A snapshot of a transfer's progress.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Report {
    bytes: u64,
    /// The expected size.
    #[serde(skip_serializing_if = "Option::is_none")]
    total: Option<u64>,
    /// The last error, while a request of the transfer is being retried.
    #[serde(skip_serializing_if = "Option::is_none")]
    retrying: Option<String>,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new((Report::default(), Instant::now()))))
    }

    pub(crate) fn report(&self) -> Report {
        lock(&self.0).0.clone()
    }

    /// Counts transferred bytes.
    pub(crate) fn add(&self, bytes: usize) {
        let (report, active_at) = &mut *lock(&self.0);
        report.bytes = report.bytes.saturating_add(bytes as u64);
        *active_at = Instant::now();
    }

    /// Resets the byte count to the position from which data is resent.
    pub(crate) fn rewind(&self, position: u64) {
        lock(&self.0).0.bytes = position;
    }

    pub(crate) fn set_total(&self, total: Option<u64>) {
        lock(&self.0).0.total = total;
    }

    pub(crate) fn retrying(&self) -> Option<String> {
        self.report().retrying
    }

    pub(crate) fn set_retrying(&self, cause: Option<String>) {
        lock(&self.0).0.retrying = cause;
    }

    /// Runs `work` to completion. Fails if no bytes are transferred for the duration `idle`.
    pub(crate) async fn unless_idle<T>(
        &self,
        idle: Duration,
        work: impl Future<Output = T>,
    ) -> io::Result<T> {
        let (mut work, mut deadline) = (pin!(work), Instant::now() + idle);
        while Instant::now() < deadline {
            if let Ok(done) = timeout_at(deadline, &mut work).await {
                return Ok(done);
            }
            deadline = lock(&self.0).1 + idle;
        }
        Err(stalled(idle))
    }
}

/// Builds the timeout error for a transfer that made no progress for the duration `idle`.
pub(crate) fn stalled(idle: Duration) -> io::Error {
    let message = format!("the transfer made no progress for {}s", idle.as_secs());
    io::Error::new(io::ErrorKind::TimedOut, message)
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_transfer_runs_for_days_and_fails_only_when_it_stalls() {
        const IDLE: Duration = Duration::from_secs(600);
        let (progress, began) = (Progress::new(), Instant::now());
        let work = async {
            for _ in 0..1000 {
                sleep(IDLE / 2).await;
                progress.add(1);
            }
            std::future::pending::<()>().await;
        };
        let error = progress.unless_idle(IDLE, work).await.unwrap_err();
        assert_eq!(error.to_string(), "the transfer made no progress for 600s");
        assert_eq!(began.elapsed(), IDLE * 501);
        // Idle time before the work began does not count.
        assert!(progress.unless_idle(IDLE, sleep(IDLE / 2)).await.is_ok());
    }
}
