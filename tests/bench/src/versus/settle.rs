//! Waits until earlier work has ended. It observes the whole machine, because container runtimes and the kernel do part
//! of that work.

use std::time::{Duration, Instant};

use skiff_tests::wait;

/// A machine that is still busy after this time has other work.
const WAIT_MAX: Duration = Duration::from_secs(10);
const SAMPLE: Duration = Duration::from_millis(300);
/// The CPU time in a sample that still counts as idle, in ticks of 10 ms. It allows for Kubernetes' periodic work.
const IDLE_TICKS_MAX: u64 = 8;

/// Returns once the machine has been idle for `time`, or with a warning after [`WAIT_MAX`].
pub(super) fn settle(time: Duration) {
    let began = Instant::now();
    let mut idle_since = began;
    while idle_since.elapsed() < time {
        if began.elapsed() > WAIT_MAX {
            eprintln!("warning: the machine is still busy after {WAIT_MAX:?}; measuring anyway");
            return;
        }
        let before = busy_ticks();
        wait::pause(SAMPLE);
        if busy_ticks().saturating_sub(before) > IDLE_TICKS_MAX {
            idle_since = Instant::now();
        }
    }
}

/// The time that all cores have spent working or waiting for a disk.
fn busy_ticks() -> u64 {
    let stat = std::fs::read_to_string("/proc/stat").expect("/proc is readable");
    // The file starts with: cpu, user, nice, system, idle, iowait, irq, softirq.
    let field = |at| stat.split_whitespace().nth(at)?.parse::<u64>().ok();
    [1, 2, 3, 5, 6, 7].into_iter().filter_map(field).sum()
}
