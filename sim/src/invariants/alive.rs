//! Checks that no server stops on its own.

use super::CheckResult;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "a server does not stop by itself";

/// Reports a server that stopped with a fatal error although its disk was not corrupted.
pub(super) fn died(server: usize, why: &str) -> CheckResult {
    Err(format!("server s{} stopped: {why}", server + 1))
}
