//! The trace of a run: its last lines for debugging, and a hash of all lines for comparing runs.

use std::collections::VecDeque;
use std::fmt::{self, Write as _};

use crate::time::Time;

/// Number of recent lines to keep: enough to understand a failure.
const KEPT: usize = 200;

/// The log lines of a run.
#[derive(Clone, Debug)]
pub struct Trace {
    lines: VecDeque<String>,
    hash: u64,
    /// The whole trace, if it was requested.
    all: Option<String>,
}

impl Trace {
    /// Creates an empty trace. If `whole` is set, all lines are kept.
    #[must_use]
    pub fn new(whole: bool) -> Self {
        Self { lines: VecDeque::new(), hash: FNV_START, all: whole.then(String::new) }
    }

    /// Adds a line.
    pub fn line(&mut self, at: Time, message: fmt::Arguments<'_>) {
        let mut line = if self.lines.len() >= KEPT {
            self.lines.pop_front().unwrap_or_default()
        } else {
            String::new()
        };
        line.clear();
        // Writing to a String cannot fail.
        write!(line, "{at} {message}").unwrap_or_default();
        self.hash = hash(self.hash, line.as_bytes());
        if let Some(all) = &mut self.all {
            all.push_str(&line);
            all.push('\n');
        }
        self.lines.push_back(line);
    }

    /// Hash of all lines. Identical runs have the same hash.
    #[must_use]
    pub const fn hash(&self) -> u64 {
        self.hash
    }

    /// The most recent lines.
    pub fn last(&self) -> impl Iterator<Item = &str> {
        self.lines.iter().map(String::as_str)
    }

    /// The whole trace, if it was requested.
    #[must_use]
    pub fn whole(&self) -> Option<&str> {
        self.all.as_deref()
    }
}

const FNV_START: u64 = 0xcbf2_9ce4_8422_2325;

/// Continues an FNV-1a hash with `bytes` and a terminator, so that chunk boundaries affect the result.
#[must_use]
pub fn hash(mut hash: u64, bytes: &[u8]) -> u64 {
    for byte in bytes.iter().copied().map(u64::from).chain([0x100]) {
        hash = (hash ^ byte).wrapping_mul(0x0100_0000_01b3);
    }
    hash
}

/// The hash of a single chunk.
#[must_use]
pub fn hash_of(bytes: &[u8]) -> u64 {
    hash(FNV_START, bytes)
}
