//! The Deployment controller: decides which ReplicaSets a Deployment has and how many replicas each gets.
//!
//! Owns the ReplicaSets' size and revision, and the Deployment's status. Never creates pods. Rules, limits and messages
//! follow Kubernetes. Unlike in Kubernetes, one pass does all the work that is currently possible, so a second pass
//! writes nothing.

mod blocked;
mod failure;
mod history;
mod limits;
mod progress;
mod rollback;
mod rollout;
mod sizes;

use skiff_api::{Key, Kind, Object};

use self::rollout::Rollout;
use super::workload::{adopters, reload, selector};
use crate::controllers::{Controller, Reconciliation, all, controller_key, controllers_of};
use crate::object::edit::entry;
use crate::state::apply::Change;
use crate::state::stamp::Stamper;
use crate::state::{State, accepts_new_objects};
use crate::{Draft, Write};

/// The controller's name in events, as in Kubernetes.
const SOURCE: &str = "deployment-controller";

pub(crate) const CONTROLLER: Controller = Controller {
    name: "deployment",
    wakes,
    resync: |state| all(state, Kind::Deployment),
    reconcile,
};

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let object = change.object();
    match object.kind() {
        Kind::Deployment => vec![object.key().clone()],
        Kind::ReplicaSet if object.meta().controller().is_none() => {
            adopters(state, Kind::Deployment, object)
        }
        Kind::ConfigMap | Kind::Secret => reload::wakes(state, change, Kind::Deployment),
        Kind::ReplicaSet => controllers_of(change, Kind::Deployment).collect(),
        Kind::Pod => of_pod(state, change),
        _ => Vec::new(),
    }
}

/// The Deployment to reconcile after a pod change. Only pods that are unready (and may block a rollout) or removed
/// matter; other changes show up in the ReplicaSet's status.
fn of_pod(state: &State, change: &Change) -> Vec<Key> {
    let ready = |pod: &Object| pod.pod().is_some_and(|view| view.ready);
    if change.now.as_ref().is_some_and(ready) {
        return Vec::new();
    }
    controllers_of(change, Kind::ReplicaSet)
        .filter_map(|set| controller_key(state.get(&set)?, Kind::Deployment))
        .collect()
}

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let Some(deployment) = state.get(key) else {
        return result;
    };
    result.writes.extend(reload::reconcile(state, deployment, stamper));
    let Some(mut rollout) = Rollout::read(state, deployment, &mut result) else {
        result.requeue_if_written(stamper.at());
        return result;
    };
    let deciding =
        deployment.meta().deletion.is_none() && accepts_new_objects(state, &key.namespace);
    if deciding && !rollout.decide(stamper) {
        rollout.report_collision(stamper.at(), &mut result);
        return result;
    }
    rollout.report(deciding, stamper.at(), &mut result);
    if deciding && !rollout.is_paused() {
        rollback::decide(&mut rollout, stamper, &mut result);
    }
    rollout.write(stamper, &mut result);
    result
}

/// Scales down the ReplicaSets of a Deployment's earlier templates, so that only its present one gets new pods. Other
/// workloads have none.
pub(crate) fn stop_old_versions(state: &State, workload: &Object) -> Vec<Write> {
    if workload.kind() != Kind::Deployment {
        return Vec::new();
    }
    let old: Vec<_> = if workload.meta().deletion.is_some() {
        let sets = state.list(Kind::ReplicaSet, Some(&workload.key().namespace));
        sets.filter(|set| controller_key(set, Kind::Deployment).as_ref() == Some(workload.key()))
            .map(Draft::of)
            .collect()
    } else {
        let rollout = Rollout::read(state, workload, &mut Reconciliation::default());
        let rollout = rollout.filter(|rollout| !rollout.is_paused());
        rollout.into_iter().flat_map(|rollout| rollout.old).map(|set| set.draft).collect()
    };
    let stop = |mut draft: Draft| {
        entry(&mut draft.value, "spec").insert("replicas".into(), 0.into());
        draft.write()
    };
    old.into_iter().filter_map(stop).collect()
}

#[cfg(test)]
mod tests;
