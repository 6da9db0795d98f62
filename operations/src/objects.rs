//! Writes, deletes and judges single objects, for operations and for the commands that work on objects.

pub mod blocking;
pub mod delete;
pub mod guards;
pub mod image;
pub mod logins;
pub mod logs;
pub mod merge;
pub mod pods;
pub mod ready;
pub mod rollout;
pub mod variables;
pub mod write;

use std::time::Duration;

use skiff_client::ClientError;
use tokio::time::{Instant, sleep};

/// How often a long wait reads its objects again.
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest pause of a [`Pace`].
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// How long an operation outlasts servers that do not answer. An election takes a few seconds.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// The pauses of a wait. They delay its end by a twentieth at most, and leave three quarters of the time to the work
/// that is awaited, whose machine may also answer the reads.
#[derive(Debug)]
pub struct Pace {
    began: Instant,
    resumed: Instant,
}

impl Default for Pace {
    fn default() -> Self {
        let now = Instant::now();
        Self { began: now, resumed: now }
    }
}

impl Pace {
    /// Waits until the next read is due.
    pub async fn pause(&mut self) {
        let wanted = (self.began.elapsed() / 20).max(3 * self.resumed.elapsed());
        sleep(wanted.clamp(PAUSE_MIN, POLL_INTERVAL)).await;
        self.resumed = Instant::now();
    }
}

/// Repeats requests that are safe to repeat while the servers are unreachable or have no leader.
pub(crate) async fn with_retries<T, F>(mut requests: impl FnMut() -> F) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let began = Instant::now();
    loop {
        match Box::pin(requests()).await {
            Err(error) if may_pass(&error) && began.elapsed() < OUTAGE_MAX => {
                sleep(POLL_INTERVAL).await;
            }
            result => return result,
        }
    }
}

fn may_pass(error: &ClientError) -> bool {
    let status = error.status();
    status.is_none_or(|status| matches!(status.code, 429 | 503 | 504))
}
