//! Keeps a node unreachable until its heartbeats resume, and not ready until it follows the state. A node that is cut off
//! from the leader can still write through another server, and would otherwise report itself and its pods as ready each time that the leader marks them.

use skiff_api::{Key, Kind, Object, Status};
use skiff_engine::State;
use skiff_engine::controllers::UNREACHABLE_AFTER;
use skiff_engine::write::Change;

use super::Nodes;
use crate::http::response::overloaded;

impl Nodes {
    /// Checks a change that `node` requests.
    ///
    /// # Errors
    /// 429 if the change reports a recovery while the node's heartbeats are missing. An agent retries that. It would
    /// take 409 for a deleted pod, and 503 for a failure of the server that forwarded the request.
    pub(crate) fn check_recovery(
        &self,
        node: &str,
        change: Change<'_>,
        state: &State,
    ) -> Result<(), Status> {
        if self.is_stalled(node) && (reports_recovery(change) || becomes_ready(change)) {
            return Err(overloaded(format!(
                "node {node} stays not ready until it has received the changes of its pods"
            )));
        }
        if !reports_recovery(change) || self.has_recent_heartbeat(node) {
            return Ok(());
        }
        let stored = state.get(&Key::cluster(Kind::Node, node));
        if !stored.is_some_and(Object::is_reported_unreachable) {
            return Ok(());
        }
        Err(overloaded(format!(
            "node {node} stays unreachable until the leader receives its heartbeats; check that it reaches every server"
        )))
    }

    fn is_stalled(&self, node: &str) -> bool {
        let agents = self.lock();
        agents.get(node).is_some_and(|agent| agent.progress.is_stalled())
    }

    fn has_recent_heartbeat(&self, node: &str) -> bool {
        self.lock().get(node).is_some_and(|agent| agent.heartbeat.elapsed() < UNREACHABLE_AFTER)
    }
}

fn becomes_ready(change: Change<'_>) -> bool {
    let is_ready = |node: &Object| node.node().is_some_and(|view| view.ready);
    matches!(change, Change::Update(old, new) if !is_ready(old) && is_ready(new))
}

/// Whether a change reverts what the node health controller writes about an unreachable node or its pods.
fn reports_recovery(change: Change<'_>) -> bool {
    let Change::Update(old, new) = change else {
        return false;
    };
    match old.pod().zip(new.pod()) {
        Some((old, new)) => (new.ready && !old.ready) || (old.lost && !new.lost),
        None => old.is_reported_unreachable() && !new.is_reported_unreachable(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_change_that_reverts_the_leaders_marks_is_a_recovery() {
        let silent = ("Unknown", "NodeStatusUnknown");
        let lost = ("False", "NodeLost");
        let ready = ("True", "");
        let unready = ("False", "");
        let cases = [
            ("a node becomes ready", Kind::Node, silent, ready, true),
            ("a node reports a fault", Kind::Node, silent, unready, true),
            ("a node keeps the mark", Kind::Node, silent, silent, false),
            ("Docker returns", Kind::Node, unready, ready, false),
            ("a pod becomes ready", Kind::Pod, unready, ready, true),
            ("a pod is no longer lost", Kind::Pod, lost, unready, true),
            ("a pod keeps the mark", Kind::Pod, lost, lost, false),
            ("a pod fails", Kind::Pod, ready, unready, false),
        ];
        for (name, kind, old, new, expected) in cases {
            let [old, new] = [old, new].map(|(status, reason)| {
                let condition = json!({"type": "Ready", "status": status, "reason": reason});
                let status = json!({"reason": reason, "conditions": [condition]});
                let metadata = json!({"name": "a", "namespace": "default"});
                Object::new(kind, json!({"metadata": metadata, "status": status}), None).unwrap()
            });
            let found = reports_recovery(Change::Update(&old, &new));
            assert_eq!(found, expected, "{name}");
        }
    }
}
