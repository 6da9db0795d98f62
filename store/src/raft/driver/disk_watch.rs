//! Whether this server's disk lets it lead. Heartbeats do not wait for the disk, so no other server would
//! take over from a leader that cannot write. Pure: times are arguments.

use std::time::{Duration, Instant};

/// A write that takes longer than this is stuck: what a leader cannot write it cannot apply, and nobody else
/// may answer for it.
const STUCK: Duration = Duration::from_secs(5);
/// A disk that is full for longer than this stays so until somebody makes space.
const FULL: Duration = Duration::from_secs(2);
/// A full server that leads again is not relieved again before this: the others may be full as well.
const FULL_PAUSE: Duration = Duration::from_secs(60);

/// What is wrong with the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// It does not write.
    Stuck,
    /// It has no space for the log.
    Full,
}

/// What was seen of the disk.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    /// The oldest write that is not durable, and since when it has been that.
    oldest_write: Option<(u64, Instant)>,
    /// Since when it is full.
    full: Option<Instant>,
    /// When a full server may be relieved again.
    rests_until: Option<Instant>,
}

impl DiskWatch {
    /// Looks at the number of the oldest write that is not durable, and at whether the disk is full.
    pub(super) fn look(
        &mut self,
        oldest: Option<u64>,
        is_full: bool,
        now: Instant,
    ) -> Option<Trouble> {
        let lasts = |since: Instant| now.saturating_duration_since(since);
        if self.oldest_write.map(|(number, _)| number) != oldest {
            self.oldest_write = oldest.map(|number| (number, now));
        }
        self.full = is_full.then(|| self.full.unwrap_or(now));
        if self
            .oldest_write
            .is_some_and(|(_, since)| lasts(since) >= STUCK)
        {
            return Some(Trouble::Stuck);
        }
        let rests = self.rests_until.is_some_and(|until| now < until);
        let is_due = !rests && self.full.is_some_and(|since| lasts(since) >= FULL);
        is_due.then_some(Trouble::Full)
    }

    /// Notes that another server was asked to lead. Should it not come to that, it is tried again.
    pub(super) fn left(&mut self, trouble: Trouble, now: Instant) {
        match trouble {
            Trouble::Stuck => {
                if let Some((_, since)) = &mut self.oldest_write {
                    *since = now;
                }
            }
            Trouble::Full => self.rests_until = Some(now + FULL_PAUSE),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_leaves_a_disk_that_hangs_or_is_full() {
        use Trouble::{Full, Stuck};
        let begun = Instant::now();
        let mut watch = DiskWatch::default();
        // second, oldest write, whether the disk is full, what is wrong
        let looks = [
            (0, Some(1), false, None),
            (4, Some(1), false, None),
            (5, Some(1), false, Some(Stuck)),
            // Another server was asked just now.
            (6, Some(1), false, None),
            (10, Some(1), false, Some(Stuck)),
            (11, Some(2), false, None),
            (12, None, true, None),
            (13, None, true, None),
            (14, None, true, Some(Full)),
            // It leads again: nobody has more space.
            (20, None, true, None),
            (73, None, true, None),
            (74, None, true, Some(Full)),
            (140, None, false, None),
            (141, None, true, None),
        ];
        for (second, oldest, is_full, expected) in looks {
            let now = begun + Duration::from_secs(second);
            let trouble = watch.look(oldest, is_full, now);
            assert_eq!(trouble, expected, "after {second} s");
            if let Some(trouble) = trouble {
                watch.left(trouble, now);
            }
        }
    }
}
