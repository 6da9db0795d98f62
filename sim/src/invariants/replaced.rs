//! Checks the answer that a starting server gets to the question whether the cluster has gone on without it.

use super::CheckResult;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "a server is told to stop for good if it was replaced, and only then";

pub(crate) fn check(member: u64, was_replaced: bool, is_dismissed: bool) -> CheckResult {
    match (was_replaced, is_dismissed) {
        (true, false) => Err(format!("member {member} was replaced, but may lead again")),
        (false, true) => Err(format!("member {member} was told to stop, but is a member")),
        (true, true) | (false, false) => Ok(()),
    }
}
