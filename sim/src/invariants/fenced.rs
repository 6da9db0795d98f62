//! Checks that a fenced database pod is never running on two nodes at once.

use std::collections::BTreeMap;

use skiff_node_agent::sight::is_running;

use super::Judgement;
use super::healed::NodeSeen;
use crate::workload::stack::DATABASE;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "a fenced pod never runs in two places";

pub(super) fn check(nodes: &[NodeSeen]) -> Judgement {
    let mut places = BTreeMap::new();
    for node in nodes {
        for sight in node
            .sights
            .values()
            .filter(|sight| sight.all().any(is_running))
        {
            let name = &sight.pod.name;
            if name.starts_with(DATABASE)
                && let Some(other) = places.insert(name, &node.name)
            {
                return Err(format!("{name} runs on {other} and on {}", node.name));
            }
        }
    }
    Ok(())
}
