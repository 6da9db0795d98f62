//! Measures and prints how long each phase of a run takes.

use std::time::Instant;

use crate::shell::{self, Done};

/// Runs one phase and prints its duration, even if it fails.
pub(crate) fn timed<T>(name: &str, phase: impl FnOnce() -> Done<T>) -> Done<T> {
    let began = Instant::now();
    let outcome = phase();
    let seconds = began.elapsed().as_secs();
    let (minutes, seconds) = (seconds / 60, seconds % 60);
    shell::say(&format!("phase {name}: {minutes}m{seconds:02}s"));
    outcome
}
