//! File descriptor budget: raises the process's limit, reserves descriptors for files, logs and outgoing connections,
//! and divides the rest among the listeners.

use std::sync::atomic::{AtomicU64, Ordering};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The highest value to which the file descriptor limit is raised; more than all listeners need. The cap matters
/// because some hard limits exceed a billion, and older child programs close every possible descriptor at startup.
const USEFUL_MAX: u64 = 128 * 1024;

/// Descriptors reserved for internal use: log segments, checkpoints, pipes, and connections to other servers and to
/// Docker.
const FILES: u64 = 512;

/// Descriptors currently allotted to this process's listeners.
static TAKEN: AtomicU64 = AtomicU64::new(0);

/// Raises the soft file descriptor limit (1,024 on most systems) to the hard limit, capped at 128 Ki. Returns the
/// resulting limit.
pub fn raise_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let current = limit.current.unwrap_or(u64::MAX);
    let wanted = limit.maximum.unwrap_or(u64::MAX).min(USEFUL_MAX);
    if current >= wanted {
        return current;
    }
    let raised = Rlimit { current: Some(wanted), maximum: limit.maximum };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => wanted,
        Err(error) => {
            tracing::warn!(%error, current, "cannot raise the file descriptor limit");
            current
        }
    }
}

/// Descriptors allotted to one listener. Released on drop.
#[derive(Debug)]
pub struct DescriptorShare(u64);

impl DescriptorShare {
    /// Reserves `wanted` descriptors, capped at the given percentage of the free descriptors.
    #[must_use]
    pub fn take(wanted: usize, percent: u64) -> Self {
        let limit = raise_limit();
        let wanted = u64::try_from(wanted).unwrap_or(u64::MAX);
        let mut share = 0;
        let taken = TAKEN.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |taken| {
            share = possible(limit, taken, percent).min(wanted);
            Some(taken + share)
        });
        if taken.is_ok() && share < wanted / 2 {
            tracing::warn!(
                wanted,
                possible = share,
                limit,
                "the file descriptor limit is too low, so fewer connections are accepted; raise the hard \
                     limit (in systemd, set LimitNOFILE=65536)"
            );
        }
        Self(share)
    }

    /// The number of descriptors in this share.
    #[must_use]
    pub fn count(&self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

impl Drop for DescriptorShare {
    fn drop(&mut self) {
        TAKEN.fetch_sub(self.0, Ordering::SeqCst);
    }
}

/// The most descriptors that one listener can get: the given percentage of the free descriptors, but at least `LEAST`.
fn possible(limit: u64, taken: u64, percent: u64) -> u64 {
    /// Minimum share, so that a listener stays usable under a very low limit.
    const LEAST: u64 = 32;
    let files = FILES.min(limit / 2);
    let free = limit.saturating_sub(files).saturating_sub(taken);
    (free / 100 * percent).max(LEAST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_reserved_for_files_and_ports_share_the_rest() {
        let cases = [
            ("the first port takes half", 20_000, 0, 50, 9700),
            ("the second one the rest", 20_000, 9700, 100, 9700),
            ("few descriptors", 1024, 0, 50, 250),
            ("very few", 256, 0, 100, 100),
            ("none are left", 1024, 1024, 100, 32),
        ];
        for (name, limit, taken, percent, expected) in cases {
            assert_eq!(possible(limit, taken, percent), expected, "{name}");
        }
    }

    #[test]
    fn a_share_comes_back_when_it_is_dropped() {
        let before = TAKEN.load(Ordering::SeqCst);
        let share = DescriptorShare::take(40, 100);
        assert_eq!(share.count(), 40);
        assert_eq!(TAKEN.load(Ordering::SeqCst), before + 40);
        drop(share);
        assert_eq!(TAKEN.load(Ordering::SeqCst), before);
    }
}
