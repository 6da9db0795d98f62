//! Checks that pods are not stopped because of a node outage that they tolerate.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use skiff_api::{Key, Kind, Object};
use skiff_engine::{Change, State};
use skiff_objects::{Parse as _, Workload};

use super::CheckResult;
use crate::time::Time;
use crate::workload::objects::Deletion;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "no pod is stopped because of a node outage that it tolerates";

/// Maximum delay between a leader's decision and its commit, allowing for a slow disk.
const COMMIT_DELAY_MAX: Duration = Duration::from_secs(5);

/// The heartbeats that each server received from each node. The leader decides by its own, so a node that reaches only
/// followers is unreachable.
#[derive(Debug, Default)]
pub(super) struct HeartbeatGaps {
    nodes: BTreeMap<(usize, String), NodeHeartbeats>,
    /// The latest term, and its leader.
    leader: (u64, usize),
}

#[derive(Clone, Copy, Debug, Default)]
struct NodeHeartbeats {
    last: Time,
    /// The end and length of the latest long gap between heartbeats.
    before: Option<(Time, Duration)>,
}

impl NodeHeartbeats {
    /// The longest heartbeat gap of this node that could have caused an eviction committed at `now`.
    fn silence(&self, now: Time) -> Duration {
        let ended = self
            .before
            .filter(|(end, _)| now.since(*end) < COMMIT_DELAY_MAX)
            .map_or(Duration::ZERO, |(_, length)| length);
        now.since(self.last).max(ended)
    }
}

impl HeartbeatGaps {
    pub(super) fn leads(&mut self, server: usize, term: u64) {
        self.leader = self.leader.max((term, server));
    }

    /// Records a heartbeat that a server received.
    pub(super) fn heard(&mut self, server: usize, node: &str, now: Time) {
        let heard = self.nodes.entry((server, node.to_owned())).or_default();
        let length = now.since(heard.last);
        if length > COMMIT_DELAY_MAX {
            heard.before = Some((now, length));
        }
        heard.last = now;
    }

    /// Checks that a pod deletion was justified. `state` is the state after the whole command that contains the change.
    pub(super) fn changed(&self, state: &State, change: &Change, now: Time) -> CheckResult {
        match Deletion::of(change) {
            Some(deletion) if deletion.reason == "DeletionByTaintManager" => {
                self.check_eviction(deletion.pod, now)
            }
            Some(deletion) if !deletion.is_voluntary() => check_replacement(state, deletion.pod),
            _ => Ok(()),
        }
    }

    fn check_eviction(&self, pod: &Object, now: Time) -> CheckResult {
        let view = pod.pod().cloned().unwrap_or_default();
        let node = view.node.as_deref().unwrap_or("");
        let (_, leader) = self.leader;
        let heard = self.nodes.get(&(leader, node.to_owned())).copied();
        let silence = heard.unwrap_or_default().silence(now);
        match view.stays_unheard {
            Some(tolerated) if silence >= tolerated => Ok(()),
            tolerated => Err(format!(
                "{} tolerates {tolerated:?}, but was evicted after {node} was unreachable for only {silence:?}",
                pod.key()
            )),
        }
    }
}

/// A ready pod whose node has returned must not be deleted while its replacement pod is kept.
fn check_replacement(state: &State, pod: &Object) -> CheckResult {
    let key = pod.key();
    if !pod.pod().is_some_and(|view| view.ready) {
        return Ok(());
    }
    let Some(owner) = pod.meta().controller() else {
        return Ok(());
    };
    let set = state.get(&Key::new(Kind::ReplicaSet, &key.namespace, &owner.name));
    let lives = |set: &&Object| set.meta().uid == owner.uid && set.meta().deletion.is_none();
    let Some(set) = set.filter(lives) else {
        return Ok(());
    };
    // Do not count pods marked `NodeLost`, because the controller never stops another pod in their favour.
    let counts = |other: &&Object| {
        let view = other.pod();
        let runs = view.is_some_and(|view| !view.lost && !view.phase.is_terminal());
        runs && other.meta().deletion.is_none()
    };
    let left = state.owned_by(&owner.uid).filter(counts).count();
    let value = set.parse::<Workload>();
    let replicas = value.pointer("/spec/replicas").and_then(Value::as_u64);
    let wanted = replicas.unwrap_or(1);
    if u64::try_from(left).is_ok_and(|left| left > wanted) {
        // The ReplicaSet still has too many pods. The other deletions failed because those pods changed concurrently,
        // and they will be retried.
        return Ok(());
    }
    let is_replacement = |other: &&Object| {
        let value = other.to_value();
        let original = value.pointer("/metadata/annotations/skiff.io~1stands-in-for");
        counts(other) && original.is_some_and(|name| *name == *key.name)
    };
    match state.owned_by(&owner.uid).find(is_replacement) {
        Some(other) => {
            Err(format!("{key} was stopped in favour of its replacement {}", other.key()))
        }
        None => Ok(()),
    }
}
