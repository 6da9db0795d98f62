//! Checks that a one-replica Deployment with a ReadWriteOnce claim never has two containers running at once.

use skiff_node_agent::pod::observed::is_running;

use super::CheckResult;
use super::healed::ObservedNode;
use crate::workload::stack::LEDGER;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "a one-replica Deployment never has two writers on its claim";

pub(super) fn check(nodes: &[ObservedNode]) -> CheckResult {
    let mut writers = Vec::new();
    for node in nodes {
        let sights = node.pods.values();
        for observed in sights.filter(|observed| observed.pod.name.starts_with(LEDGER)) {
            let running = observed.all().filter(|container| is_running(container));
            writers.extend(running.map(|_| format!("{} on {}", observed.pod.name, node.name)));
        }
    }
    if writers.len() > 1 {
        return Err(format!("{} are running at the same time", writers.join(" and ")));
    }
    Ok(())
}
