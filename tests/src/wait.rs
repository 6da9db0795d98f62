//! Polls for conditions on other processes. This is the only place in the tests that sleeps.

use std::time::{Duration, Instant};

/// The variable with the factor by which a slow machine, such as an emulated one, multiplies all timeouts.
pub const SLOWDOWN: &str = "SKIFF_TEST_SLOWDOWN";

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
pub fn until<T>(fact: &str, limit: Duration, check: impl FnMut() -> Result<T, String>) -> T {
    poll(pause_after, fact, limit, check)
}

/// Like [`until`], but polls every 2 ms, for measurements.
///
/// # Panics
/// If the condition does not hold within `limit`.
pub fn closely<T>(fact: &str, limit: Duration, check: impl FnMut() -> Result<T, String>) -> T {
    poll(|_| PAUSE_CLOSE, fact, limit, check)
}

/// The pause after a check: twice its duration, within the limits. A slow check, such as one that runs kubectl, then
/// takes about a third of the time and leaves the CPU to the process under test.
fn pause_after(check: Duration) -> Duration {
    (2 * check).clamp(PAUSE, PAUSE_MAX)
}

fn poll<T>(
    rest: fn(Duration) -> Duration,
    fact: &str,
    limit: Duration,
    mut check: impl FnMut() -> Result<T, String>,
) -> T {
    let limit = limit * slowdown();
    let began = Instant::now();
    loop {
        let checked_at = Instant::now();
        let seen = match check() {
            Ok(found) => return found,
            Err(seen) => seen,
        };
        assert!(began.elapsed() < limit, "{fact}: timed out after {limit:?}; last seen: {seen}");
        pause(rest(checked_at.elapsed()) * slowdown());
    }
}

pub(crate) fn slowdown() -> u32 {
    std::env::var(SLOWDOWN).map_or(1, |factor| factor.parse().expect(SLOWDOWN))
}

/// Asserts that a condition holds at every poll for the duration `time`.
///
/// # Panics
/// At the first failed check, with what it observed.
pub fn throughout(fact: &str, time: Duration, mut check: impl FnMut() -> Result<(), String>) {
    let began = Instant::now();
    while began.elapsed() < time {
        if let Err(seen) = check() {
            panic!("{fact}: stopped holding after {:?}: {seen}", began.elapsed());
        }
        pause(PAUSE);
    }
}

/// Sleeps for a fixed time, for example to inject a fault in the middle of another process's work.
#[expect(clippy::disallowed_methods, reason = "tests cannot control the clocks of other processes")]
pub fn pause(time: Duration) {
    std::thread::sleep(time);
}
