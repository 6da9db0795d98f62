//! Checks that a fenced database pod is never running on two nodes at once.

use std::collections::BTreeMap;

use skiff_node_agent::pod::observed::is_running;

use super::CheckResult;
use super::healed::ObservedNode;
use crate::workload::stack::DATABASE;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "a fenced pod never runs in two places";

pub(super) fn check(nodes: &[ObservedNode]) -> CheckResult {
    let mut running_on = BTreeMap::new();
    for node in nodes {
        for observed in node.pods.values().filter(|observed| observed.all().any(is_running)) {
            let name = &observed.pod.name;
            if name.starts_with(DATABASE)
                && let Some(other) = running_on.insert(name, &node.name)
            {
                return Err(format!("fenced pod {name} runs on both {other} and {}", node.name));
            }
        }
    }
    Ok(())
}
