//! Derives a workload's rollout state from its status. Does no I/O; the messages follow kubectl's.

use serde_json::Value;
use skiff_api::Kind;
use skiff_objects::{AnyObject as _, Pod, PodCounts, Workload};

use skiff_api::json;

/// The rollout state of a workload, with a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// The workload is ready or complete.
    Done(String),
    /// The rollout is in progress.
    Waiting(String),
    /// The rollout has failed and needs intervention.
    Failed(String),
}

/// The rollout state of an object. Kinds without readiness are always done.
pub fn evaluate(kind: Kind, object: &Value) -> State {
    match kind {
        Kind::Deployment => deployment(Workload::of(object)),
        Kind::ReplicaSet | Kind::ReplicationController => replica_set(kind, Workload::of(object)),
        Kind::StatefulSet | Kind::DaemonSet => rolling(kind, Workload::of(object)),
        Kind::Job => job(object),
        Kind::Pod => pod(Pod::of(object)),
        _ => State::Done(String::new()),
    }
}

/// The state of a Deployment, with the same logic as `kubectl rollout status`.
fn deployment(object: &Workload) -> State {
    let name = json::name(object);
    if is_status_stale(object) {
        return State::Waiting("Waiting for deployment spec update to be observed...".to_owned());
    }
    if let Some(condition) = object.condition("RolledBack") {
        let message = condition.message();
        return State::Failed(format!("deployment {name:?}: {message}"));
    }
    if object
        .condition("Progressing")
        .is_some_and(|found| found.reason() == "ProgressDeadlineExceeded")
    {
        return State::Failed(format!("deployment {name:?} exceeded its progress deadline"));
    }
    let wanted = object.spec().replicas_opt().unwrap_or(1);
    let PodCounts { updated, available, .. } = object.pod_counts(Kind::Deployment);
    let all = object.status().replicas();
    let waiting = |what: String| {
        State::Waiting(format!("Waiting for deployment {name:?} rollout to finish: {what}..."))
    };
    if updated < wanted {
        return waiting(format!("{updated} out of {wanted} new replicas have been updated"));
    }
    if all > updated {
        let old = all - updated;
        return waiting(format!("{old} old replicas are pending termination"));
    }
    if available < updated {
        return waiting(format!("{available} of {updated} updated replicas are available"));
    }
    State::Done(format!("deployment {name:?} successfully rolled out"))
}

/// Whether a Deployment has pods of its latest spec.
pub(crate) fn has_updated_pods(deployment: &Workload) -> bool {
    !is_status_stale(deployment) && deployment.status().updated_replicas() > 0
}

/// Whether the controller has not yet seen the latest spec.
fn is_status_stale(object: &Workload) -> bool {
    object.metadata().generation() > object.status().observed_generation()
}

/// The state of a StatefulSet or DaemonSet.
fn rolling(kind: Kind, object: &Workload) -> State {
    let name = format!("{} {:?}", kind.info().singular, json::name(object));
    let PodCounts { wanted, updated, available, .. } = object.pod_counts(kind);
    let to_update = match object.spec().update_strategy().type_() {
        "OnDelete" => 0,
        _ => wanted - object.spec().update_strategy().rolling_update().partition(),
    };
    let what = if is_status_stale(object) {
        "its spec update has not been observed yet".to_owned()
    } else if updated < to_update {
        format!("{updated} out of {to_update} new pods have been updated")
    } else if available < wanted {
        format!("{available} of {wanted} pods are available")
    } else if to_update == 0 && updated < wanted {
        return State::Done(format!(
            "{name} is available; its strategy leaves {} pods at an older revision",
            wanted - updated
        ));
    } else {
        return State::Done(format!("{name} successfully rolled out"));
    };
    State::Waiting(format!("Waiting for {name} rollout to finish: {what}..."))
}

fn job(object: &Value) -> State {
    let name = json::name(object);
    let holds = |kind| object.condition(kind).filter(|found| found.status() == "True");
    match (holds("Failed"), holds("Complete").or(holds("Suspended"))) {
        (Some(failed), _) => {
            State::Failed(format!("job {name:?} has failed: {}", failed.message()))
        }
        (None, Some(end)) => State::Done(format!("job {name:?}: {}", end.message())),
        (None, None) => State::Waiting(format!("Waiting for job {name:?} to complete...")),
    }
}

fn replica_set(kind: Kind, object: &Workload) -> State {
    let (kind, name) = (kind.info().singular, json::name(object));
    let wanted = object.spec().replicas_opt().unwrap_or(1);
    let ready = object.status().ready_replicas();
    if is_status_stale(object) || ready < wanted {
        return State::Waiting(format!(
            "Waiting for {kind} {name:?}: {ready} of {wanted} replicas are ready..."
        ));
    }
    State::Done(format!("{kind} {name:?} is ready"))
}

fn pod(object: &Pod) -> State {
    let name = json::name(object);
    let ready = object.is("Ready");
    match object.status().phase() {
        "Succeeded" => State::Done(format!("pod {name:?} has succeeded")),
        "Failed" => State::Failed(format!("pod {name:?} has failed")),
        _ if ready => State::Done(format!("pod {name:?} is ready")),
        _ => State::Waiting(format!("Waiting for pod {name:?} to be ready...")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn deployments_are_judged_as_kubectl_does() {
        // Columns: (generation, observed generation, desired, updated, available and total replicas, condition
        // reason), expected rollout state.
        let rows = [
            (
                (2, 1, 3, 3, 3, 3, ""),
                "waiting: Waiting for deployment spec update to be observed...",
            ),
            (
                (1, 1, 3, 1, 3, 4, ""),
                "waiting: Waiting for deployment \"web\" rollout to finish: \
                1 out of 3 new replicas have been updated...",
            ),
            (
                (1, 1, 3, 3, 3, 4, ""),
                "waiting: Waiting for deployment \"web\" rollout to finish: \
                1 old replicas are pending termination...",
            ),
            (
                (1, 1, 3, 3, 2, 3, ""),
                "waiting: Waiting for deployment \"web\" rollout to finish: \
                2 of 3 updated replicas are available...",
            ),
            (
                (1, 1, 3, 3, 3, 3, "NewReplicaSetAvailable"),
                "done: deployment \"web\" successfully rolled out",
            ),
            ((1, 1, 0, 0, 0, 0, ""), "done: deployment \"web\" successfully rolled out"),
            (
                (1, 1, 3, 1, 3, 4, "ProgressDeadlineExceeded"),
                "failed: deployment \"web\" exceeded its progress deadline",
            ),
        ];
        for ((generation, observed, wanted, updated, available, all, reason), expected) in rows {
            let object = json!({
                "metadata": {"name": "web", "generation": generation},
                "spec": {"replicas": wanted},
                "status": {"observedGeneration": observed, "updatedReplicas": updated,
                    "availableReplicas": available, "replicas": all,
                    "conditions": [{"type": "Progressing", "reason": reason}]},
            });
            let found = match deployment(skiff_objects::Workload::of(&object)) {
                State::Done(text) => format!("done: {text}"),
                State::Waiting(text) => format!("waiting: {text}"),
                State::Failed(text) => format!("failed: {text}"),
            };
            assert_eq!(found, expected);
        }
    }
}
