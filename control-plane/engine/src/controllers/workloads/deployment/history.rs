//! A Deployment's revision history: numbers its ReplicaSets, copies its annotations to the new ReplicaSet, and selects
//! old ReplicaSets for deletion.

use serde_json::Value;
use skiff_api::Key;
use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::json::annotation;
use skiff_objects::Workload;

use super::rollout::{OwnedReplicaSet, Rollout, annotations};
use crate::controllers::workloads::workload::is_deleted;

/// The annotation with a Deployment's revision number. On a ReplicaSet, it holds the latest revision that used that
/// ReplicaSet.
pub(super) const REVISION: &str = crate::policy::release::REVISION;
/// The annotation that lists a ReplicaSet's earlier revision numbers. A rollback to the ReplicaSet gives it a new
/// number.
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
/// The annotation with the Deployment's `replicas` at the time the ReplicaSet was last scaled.
pub(super) const DESIRED: &str = "deployment.kubernetes.io/desired-replicas";
/// The annotation with the Deployment's `replicas` plus `maxSurge` at the time the ReplicaSet was last scaled.
pub(super) const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";

/// The Deployment annotations that are not copied to its ReplicaSets.
const NOT_INHERITED: [&str; 9] = [
    FIRST_ANSWER,
    super::rollback::GOOD,
    super::rollback::RESTORED,
    "kubectl.kubernetes.io/last-applied-configuration",
    "deprecated.deployment.rollback.to",
    REVISION,
    REVISION_HISTORY,
    DESIRED,
    MAX_REPLICAS,
];

/// Kubernetes' default for `revisionHistoryLimit`.
const LIMIT_DEFAULT: u64 = 10;

/// Parses an annotation as an integer.
pub(super) fn number(object: &Value, name: &str) -> Option<i64> {
    annotation(object, name).parse().ok()
}

pub(super) fn revision(set: &OwnedReplicaSet) -> i64 {
    number(&set.draft.value, REVISION).unwrap_or(0)
}

/// Gives the new ReplicaSet the latest revision number, and the Deployment's annotations and `minReadySeconds`.
pub(super) fn sync(rollout: &mut Rollout<'_>) {
    let latest = rollout.old.iter().map(revision).max().unwrap_or(0) + 1;
    let Some(set) = &mut rollout.new else {
        return;
    };
    for (name, text) in annotations(&rollout.draft.value) {
        if !NOT_INHERITED.contains(&name.as_str()) {
            set.draft.annotate(name, text.as_str());
        }
    }
    let had = revision(set);
    if had < latest {
        set.draft.annotate(REVISION, Some(&latest.to_string()));
        if had > 0 {
            let earlier =
                set.draft.get::<Workload>().metadata().annotations().get(REVISION_HISTORY);
            let earlier = earlier.map_or_else(|| had.to_string(), |list| format!("{list},{had}"));
            set.draft.annotate(REVISION_HISTORY, Some(&earlier));
        }
    }
    let min_ready =
        |object: &Workload| object.spec().min_ready_seconds_json().as_u64().unwrap_or(0);
    let wanted = min_ready(rollout.draft.get());
    if min_ready(set.draft.get()) != wanted {
        set.draft.edit::<Workload>().spec_mut().set_min_ready_seconds(wanted);
    }
    let current = revision(set).to_string();
    rollout.draft.annotate(REVISION, Some(&current));
}

/// The empty old ReplicaSets beyond `revisionHistoryLimit`. Returns none while a rollout is in progress.
pub(super) fn surplus(rollout: &Rollout<'_>) -> Vec<Key> {
    let settled = rollout.deployment.meta().deletion.is_none()
        && (rollout.is_paused() || super::progress::is_complete(rollout));
    let is_kept = |set: &&OwnedReplicaSet| set.object.as_ref().is_some_and(|set| !is_deleted(set));
    let mut kept: Vec<_> = rollout.old.iter().filter(is_kept).collect();
    let limit = rollout.draft.get::<Workload>().spec().revision_history_limit_json();
    let limit = usize::try_from(limit.as_u64().unwrap_or(LIMIT_DEFAULT)).unwrap_or(usize::MAX);
    let excess = kept.len().saturating_sub(limit);
    if !settled || excess == 0 {
        return Vec::new();
    }

    kept.sort_by_key(|set| revision(set));
    let oldest = kept.into_iter().take(excess).filter(|set| is_empty(set));
    crate::controllers::keys_of(oldest.filter_map(|set| set.object.as_ref()))
}

/// Whether a ReplicaSet is scaled to zero and its up-to-date status reports no pods.
fn is_empty(set: &OwnedReplicaSet) -> bool {
    let generation = set.object.as_ref().map_or(0, |set| set.meta().generation);
    set.size.replicas == 0
        && set.count("replicas") == 0
        && set.count("observedGeneration") >= generation
}
