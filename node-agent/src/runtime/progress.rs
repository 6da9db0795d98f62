//! The progress of an image pull. The runtime writes it, and the code that waits for the pull reads it.

use std::sync::atomic::{AtomicU64, Ordering};

/// The downloaded and total bytes of an image's layers.
#[derive(Debug, Default)]
pub struct Progress {
    done: AtomicU64,
    total: AtomicU64,
}

impl Progress {
    /// Updates the progress. `total` grows as more layers are discovered.
    pub fn set(&self, done: u64, total: u64) {
        self.done.store(done, Ordering::Relaxed);
        self.total.store(total, Ordering::Relaxed);
    }

    /// The downloaded and total bytes. Both are zero before the first update.
    #[must_use]
    pub fn get(&self) -> (u64, u64) {
        let read = |value: &AtomicU64| value.load(Ordering::Relaxed);
        (read(&self.done), read(&self.total))
    }
}
