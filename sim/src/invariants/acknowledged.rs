//! Checks the writes that were acknowledged to clients against the changes that servers applied.

use super::{CheckResult, Log};
use crate::history::{KeyOperation, Operation, Outcome};
use crate::workload::value_of;
use skiff_api::Revision;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "no acknowledged write is lost or reordered";

/// Checks that each acknowledged write is in the log, and that their revisions respect real-time order.
pub(super) fn check(log: &Log, history: &[Operation]) -> CheckResult {
    let mut writes = Vec::new();
    for operation in history.iter().filter(|operation| operation.act != KeyOperation::Read) {
        let (Outcome::Ok { revision, .. }, Some(returned)) =
            (operation.outcome, operation.returned)
        else {
            continue;
        };
        is_in_log(log, operation, revision)?;
        writes.push((returned, operation.invoked, revision));
    }
    in_order(writes)
}

fn is_in_log(log: &Log, operation: &Operation, revision: u64) -> CheckResult {
    let Operation { key, act, client, .. } = operation;
    let told =
        format!("{act:?} of {key} was acknowledged to client {client} with revision {revision}");
    let Some(change) = log.at(Revision(revision)) else {
        return Err(format!("{told}, but there is no such revision"));
    };
    let found = change.now.as_ref().map(value_of);
    if *change.key().name != **key || found != act.writes() {
        let name = &change.key().name;
        return Err(format!("{told}, but that revision sets {name} to {found:?}"));
    }
    Ok(())
}

/// A write that was sent after another was acknowledged must have a higher revision.
fn in_order(mut writes: Vec<(crate::time::Time, crate::time::Time, u64)>) -> CheckResult {
    writes.sort_unstable();
    let mut begun: Vec<_> = writes.clone();
    begun.sort_unstable_by_key(|(_, invoked, _)| *invoked);
    let mut ended = writes.into_iter().peekable();
    let mut latest = 0;
    for (_, invoked, revision) in begun {
        while let Some((_, _, acknowledged)) = ended.next_if(|(returned, ..)| *returned < invoked) {
            latest = latest.max(acknowledged);
        }
        if revision <= latest {
            return Err(format!(
                "a write got revision {revision} although it was sent after revision {latest} was acknowledged"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Time;

    #[test]
    fn revision_order_matches_real_time_order() {
        let at = |returned, invoked, revision| (Time(returned), Time(invoked), revision);
        let cases = [
            ("one after the other", vec![at(2, 1, 1), at(4, 3, 2)], true),
            ("side by side", vec![at(4, 1, 2), at(3, 2, 1)], true),
            ("the later one came before", vec![at(2, 1, 2), at(4, 3, 1)], false),
        ];
        for (name, writes, expected) in cases {
            assert_eq!(in_order(writes).is_ok(), expected, "{name}");
        }
    }
}
