//! Backpressure: limits the proposals in flight between `propose` and its result. Beyond the limit, callers are told to
//! retry later instead of queuing in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Maximum number of commands in flight. At 10,000 per second, a full queue drains in under half a second.
const COMMANDS_MAX: usize = 4096;
/// Maximum total size of the commands in flight. Larger than the largest single proposal, so that any proposal can be
/// admitted.
const BYTES_MAX: usize = 64 << 20;

/// Counts the commands and bytes in flight. Clones share the counters.
#[derive(Clone, Debug, Default)]
pub(crate) struct Admission {
    used: Arc<Used>,
}

#[derive(Debug, Default)]
struct Used {
    commands: AtomicUsize,
    bytes: AtomicUsize,
}

/// One command's share of the in-flight limits, released on drop.
#[derive(Debug)]
pub(crate) struct Permit {
    used: Arc<Used>,
    bytes: usize,
}

impl Admission {
    /// Acquires a permit for a command of `bytes` bytes; `None` if a limit would be exceeded.
    pub(crate) fn admit(&self, bytes: usize) -> Option<Permit> {
        let commands = self.used.commands.fetch_add(1, Ordering::Relaxed);
        let before = self.used.bytes.fetch_add(bytes, Ordering::Relaxed);
        let permit = Permit { used: self.used.clone(), bytes };
        (commands < COMMANDS_MAX && before.saturating_add(bytes) <= BYTES_MAX).then_some(permit)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.used.commands.fetch_sub(1, Ordering::Relaxed);
        self.used.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_flight_proposals_are_bounded_and_capacity_is_released() {
        let admission = Admission::default();
        let large = admission.admit(BYTES_MAX).unwrap();
        assert!(admission.admit(1).is_none(), "no bytes left");
        drop(large);
        let many: Vec<_> = std::iter::from_fn(|| admission.admit(1)).collect();
        assert_eq!(many.len(), COMMANDS_MAX);
        drop(many);
        assert!(admission.admit(1).is_some());
    }
}
