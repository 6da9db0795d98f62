//! Decides whether this server's disk is healthy enough for the server to stay leader. Heartbeats do not wait for the
//! disk, so followers would never replace a leader that cannot write. Reads no clock; times are arguments.

use std::time::{Duration, Instant};

/// A log write that takes this long counts as stuck. A leader cannot apply entries that it has not written, so its
/// stuck disk blocks client writes on every server.
const STUCK: Duration = Duration::from_secs(5);
/// A disk that is full for this long is assumed to stay full until an operator frees space.
const FULL: Duration = Duration::from_secs(2);
/// Minimum time between leadership transfers due to a full disk, since the other servers may be full too.
const FULL_PAUSE: Duration = Duration::from_secs(60);

/// What is wrong with the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskProblem {
    /// A write is not completing.
    Stuck,
    /// There is no space for more log segments.
    Full,
}

/// Tracks how long the disk has been stalled or full.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    /// The number of the oldest write that is not durable, and since when it has been the oldest.
    oldest_write: Option<(u64, Instant)>,
    /// Since when the disk has been full.
    full: Option<Instant>,
    /// The earliest time for the next leadership transfer due to a full disk.
    cooldown_until: Option<Instant>,
}

impl DiskWatch {
    /// Records the number of the oldest pending write and whether the disk is full. Returns the problem, if it has
    /// lasted long enough.
    pub(super) fn check(
        &mut self,
        oldest: Option<u64>,
        is_full: bool,
        now: Instant,
    ) -> Option<DiskProblem> {
        let lasts = |since: Instant| now.saturating_duration_since(since);
        if self.oldest_write.map(|(number, _)| number) != oldest {
            self.oldest_write = oldest.map(|number| (number, now));
        }
        self.full = is_full.then(|| self.full.unwrap_or(now));
        if self.is_stuck(now) {
            return Some(DiskProblem::Stuck);
        }
        let cooling_down = self.cooldown_until.is_some_and(|until| now < until);
        let is_due = !cooling_down && self.full.is_some_and(|since| lasts(since) >= FULL);
        is_due.then_some(DiskProblem::Full)
    }

    /// Whether the oldest write of the last check is overdue.
    pub(super) fn is_stuck(&self, now: Instant) -> bool {
        self.oldest_write.is_some_and(|(_, since)| now.saturating_duration_since(since) >= STUCK)
    }

    /// Records that a leadership transfer was requested. If the transfer does not happen, it is retried later.
    pub(super) fn transfer_requested(&mut self, problem: DiskProblem, now: Instant) {
        match problem {
            DiskProblem::Stuck => {
                if let Some((_, since)) = &mut self.oldest_write {
                    *since = now;
                }
            }
            DiskProblem::Full => self.cooldown_until = Some(now + FULL_PAUSE),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_hands_over_if_its_disk_hangs_or_is_full() {
        use DiskProblem::{Full, Stuck};
        let begun = Instant::now();
        let mut watch = DiskWatch::default();
        // Columns: time in seconds, oldest pending write, whether the disk is full, expected problem.
        let looks = [
            (0, Some(1), false, None),
            (4, Some(1), false, None),
            (5, Some(1), false, Some(Stuck)),
            // A leadership transfer was just requested, which restarts the timer.
            (6, Some(1), false, None),
            (10, Some(1), false, Some(Stuck)),
            (11, Some(2), false, None),
            (12, None, true, None),
            (13, None, true, None),
            (14, None, true, Some(Full)),
            // This server is leader again because no other has more space. The next transfer waits for the cooldown.
            (20, None, true, None),
            (73, None, true, None),
            (74, None, true, Some(Full)),
            (140, None, false, None),
            (141, None, true, None),
        ];
        for (second, oldest, is_full, expected) in looks {
            let now = begun + Duration::from_secs(second);
            let problem = watch.check(oldest, is_full, now);
            assert_eq!(problem, expected, "after {second} s");
            if let Some(problem) = problem {
                watch.transfer_requested(problem, now);
            }
        }
    }
}
