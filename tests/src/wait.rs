//! Polls for conditions on other processes. This is the only place in the tests that sleeps.

use std::time::{Duration, Instant};

/// The minimum polling interval.
const PAUSE: Duration = Duration::from_millis(50);

/// The maximum polling interval.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The polling interval when the time of a change is being measured.
const PAUSE_CLOSE: Duration = Duration::from_millis(2);

/// Polls until a condition holds, and returns the check's value.
///
/// The check returns `Ok` once the condition holds. Otherwise it returns what it observed, which the panic message
/// quotes.
///
/// # Panics
/// If the condition does not hold within `limit`.
pub fn until<T>(fact: &str, limit: Duration, look: impl FnMut() -> Result<T, String>) -> T {
    look_each(rest_after, fact, limit, look)
}

/// Like [`until`], but polls every 2 ms, for measurements.
///
/// # Panics
/// If the condition does not hold within `limit`.
pub fn closely<T>(fact: &str, limit: Duration, look: impl FnMut() -> Result<T, String>) -> T {
    look_each(|_| PAUSE_CLOSE, fact, limit, look)
}

/// The pause after a check: twice its duration, within the limits. A slow check, such as one that runs kubectl, then
/// takes about a third of the time and leaves the CPU to the process under test.
fn rest_after(look: Duration) -> Duration {
    (2 * look).clamp(PAUSE, PAUSE_MAX)
}

fn look_each<T>(
    rest: fn(Duration) -> Duration,
    fact: &str,
    limit: Duration,
    mut look: impl FnMut() -> Result<T, String>,
) -> T {
    let began = Instant::now();
    loop {
        let looked = Instant::now();
        let seen = match look() {
            Ok(found) => return found,
            Err(seen) => seen,
        };
        assert!(
            began.elapsed() < limit,
            "{fact}: timed out after {limit:?}; last seen: {seen}"
        );
        pause(rest(looked.elapsed()));
    }
}

/// Asserts that a condition holds at every poll for the duration `time`.
///
/// # Panics
/// At the first failed check, with what it observed.
pub fn throughout(fact: &str, time: Duration, mut look: impl FnMut() -> Result<(), String>) {
    let began = Instant::now();
    while began.elapsed() < time {
        if let Err(seen) = look() {
            panic!(
                "{fact}: stopped holding after {:?}: {seen}",
                began.elapsed()
            );
        }
        pause(PAUSE);
    }
}

/// Sleeps for a fixed time, for example to inject a fault in the middle of another process's work.
#[expect(
    clippy::disallowed_methods,
    reason = "tests cannot control the clocks of other processes"
)]
pub fn pause(time: Duration) {
    std::thread::sleep(time);
}
