//! Checks the client history against a model of one register per key.

use std::collections::BTreeMap;

use super::CheckResult;
use crate::history::Operation;
use crate::linear::{self, Verdict};

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "what clients read and write is linearizable";

/// Checks each key separately, which is sufficient because linearizability is a local property.
pub(super) fn check(history: &[Operation]) -> CheckResult {
    let mut keys: BTreeMap<&str, Vec<Operation>> = BTreeMap::new();
    for operation in history {
        let of_key = keys.entry(&operation.key).or_default();
        of_key.push(operation.clone());
    }
    for (key, operations) in keys {
        match linear::check(&operations) {
            Verdict::Linearizable => {}
            Verdict::Undecided => {
                return Err(format!("the history of {key} is too complex to check"));
            }
            Verdict::Broken { stuck } => return Err(describe_violation(key, &operations, stuck)),
        }
    }
    Ok(())
}

/// Formats the operations around the one that cannot be linearized.
fn describe_violation(key: &str, operations: &[Operation], stuck: usize) -> String {
    const AROUND: usize = 8;
    let mut text = format!(
        "the history of {key} is not linearizable; the operation marked > fits no valid order:"
    );
    let first = stuck.saturating_sub(AROUND);
    let shown = operations.iter().enumerate().skip(first).take(2 * AROUND);
    for (index, operation) in shown {
        let mark = if index == stuck { '>' } else { ' ' };
        let returned = operation.returned.map_or_else(String::new, |at| at.to_string());
        text.push_str(&format!(
            "\n {mark} {} .. {returned} c{} {:?} -> {:?}",
            operation.invoked,
            operation.client + 1,
            operation.act,
            operation.outcome
        ));
    }
    text
}
