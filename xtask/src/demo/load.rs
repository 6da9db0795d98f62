//! Sends a steady load to the shop through the gateway and counts the results. Requests are never retried, so every
//! failure that a user would see is counted.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::request;
use crate::shell::{self, Done, TaskError, say};

/// The requested paths, each with a description of its backend. A single-pod backend fails while its pod is down.
const PATHS: [(&str, &str); 3] = [
    ("/", "front, several pods"),
    ("/users", "user, several pods"),
    ("/cart/ann", "cart, one pod with its state in memory"),
];
/// Interval between requests to one path.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);

/// A running load generator.
pub(super) struct Load {
    threads: Vec<JoinHandle<()>>,
    stop: Arc<AtomicBool>,
    accounts: Arc<Mutex<BTreeMap<&'static str, PathStats>>>,
}

/// Statistics of the requests to one path.
#[derive(Clone, Debug, Default)]
struct PathStats {
    sent: u64,
    failed: u64,
    slowest: Duration,
    /// The error of the last failed request.
    why: String,
}

impl Load {
    /// Starts sending requests to the gateway on a local port.
    pub(super) fn start(port: u16) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let accounts = Arc::new(Mutex::new(BTreeMap::new()));
        let threads = PATHS.map(|(path, _)| {
            let (stop, accounts) = (Arc::clone(&stop), Arc::clone(&accounts));
            std::thread::spawn(move || visit(port, path, &stop, &accounts))
        });
        Self { threads: threads.into(), stop, accounts }
    }

    /// Prints the statistics since the last call and resets them.
    pub(super) fn print_stats(&self, during: &str) {
        let mut accounts = self.accounts.lock().unwrap_or_else(PoisonError::into_inner);
        let taken = std::mem::take(&mut *accounts);
        drop(accounts);
        say(&format!("requests while {during}:"));
        for (path, what) in PATHS {
            let account = taken.get(path).cloned().unwrap_or_default();
            say(&format!("  {path:<10} {}  ({what})", account.summary()));
        }
    }

    /// Stops the load.
    ///
    /// # Errors
    /// If a load thread panicked, which makes the statistics unreliable.
    pub(super) fn stop(self) -> Done {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            let broken = |_| TaskError::Broken("a load thread panicked".to_owned());
            thread.join().map_err(broken)?;
        }
        Ok(())
    }
}

impl PathStats {
    fn record(&mut self, took: Duration, outcome: Result<(), String>) {
        self.sent += 1;
        self.slowest = self.slowest.max(took);
        if let Err(why) = outcome {
            self.failed += 1;
            self.why = why;
        }
    }

    fn summary(&self) -> String {
        let Self { sent, failed, why, .. } = self;
        // In hundredths of a percent, rounded up so that a failure never shows as 0.
        let share = (failed * 10_000).div_ceil((*sent).max(1));
        let slowest = self.slowest.as_millis();
        let last = if *failed > 0 { format!("; last error: {why}") } else { String::new() };
        format!(
            "{sent} requests, {failed} failed ({}.{:02} %), the slowest took {slowest} ms{last}",
            share / 100,
            share % 100
        )
    }
}

fn visit(
    port: u16,
    path: &'static str,
    stop: &AtomicBool,
    accounts: &Mutex<BTreeMap<&'static str, PathStats>>,
) {
    while !stop.load(Ordering::Relaxed) {
        let began = Instant::now();
        let outcome = request::get(port, path).map_err(|failure| failure.to_string());
        let took = began.elapsed();
        let mut accounts = accounts.lock().unwrap_or_else(PoisonError::into_inner);
        let account = accounts.entry(path).or_default();
        account.record(took, outcome.map(drop));
        drop(accounts);
        shell::pause(REQUEST_INTERVAL.saturating_sub(took));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_failure_is_rounded_away() {
        let mut account = PathStats::default();
        for _ in 0..99_999 {
            account.record(Duration::from_millis(3), Ok(()));
        }
        let all_well = "99999 requests, 0 failed (0.00 %), the slowest took 3 ms";
        assert_eq!(account.summary(), all_well);
        account.record(Duration::from_millis(7), Err("503".to_owned()));
        let single = "100000 requests, 1 failed (0.01 %), the slowest took 7 ms; last error: 503";
        assert_eq!(account.summary(), single);
    }
}
