//! Estimates the CPU time of a piece of work. Reading the thread's CPU clock is a system call, which costs too much to
//! make around every poll. Elapsed time is cheap, and differs only if the thread was preempted or blocked.

use std::cell::Cell;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// The most by which an estimate exceeds the true CPU time.
const ERROR_MAX: Duration = Duration::from_micros(500);

thread_local! {
    /// When this thread last read its CPU clock, and the result.
    static LAST_READING: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

/// Runs `work`, and returns its result and its CPU time.
pub(super) fn measure<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let started = Instant::now();
    let before = match LAST_READING.get() {
        Some((at, reading)) if started.duration_since(at) < ERROR_MAX => reading,
        _ => read_clock(started),
    };
    let result = work();
    let elapsed = started.elapsed();
    if elapsed < ERROR_MAX {
        return (result, elapsed);
    }
    let used = read_clock(started + elapsed).saturating_sub(before);
    (result, used.min(elapsed))
}

fn read_clock(now: Instant) -> Duration {
    let reading = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    LAST_READING.set(Some((now, reading)));
    reading
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compute_for(time: Duration) {
        let clock = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
        let end = clock() + time;
        while clock() < end {}
    }

    #[test]
    fn computing_counts_but_waiting_and_earlier_work_do_not() {
        let long = Duration::from_millis(100);
        for time in [ERROR_MAX / 5, long] {
            assert!(measure(|| compute_for(time)).1 >= time / 2);
        }
        compute_for(long);
        assert!(measure(|| std::thread::park_timeout(long)).1 < long / 2);
    }
}
