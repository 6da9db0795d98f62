//! Automatic rollback: returns a Deployment with the [`AUTO_ROLLBACK`] annotation to its last good revision when its
//! rollout exceeds `progressDeadlineSeconds`.

use skiff_api::{Labels, json};
use skiff_objects::{Workload, settings::AUTO_ROLLBACK};

use super::rollout::{OwnedReplicaSet, Rollout};
use super::{SOURCE, history, progress};
use crate::Stamper;
use crate::controllers::workloads::workload::template::HASH_LABEL;
use crate::controllers::{Reconciliation, warning};
use crate::object::condition::{self, Condition};
use crate::object::edit::entry;

/// The annotation that marks a ReplicaSet whose rollout once completed.
pub(super) const GOOD: &str = "skiff.io/rolled-out";
/// The condition that a Deployment has from a rollback until its spec changes again.
const ROLLED_BACK: &str = "RolledBack";
/// The annotation that records what an automatic rollback produced. On the restored ReplicaSet it holds the new
/// revision number; on the Deployment, the new generation.
pub(super) const RESTORED: &str = "skiff.io/restored-as";

pub(super) fn decide(
    rollout: &mut Rollout<'_>,
    stamper: &mut Stamper,
    result: &mut Reconciliation,
) {
    let is_complete = progress::is_complete(rollout) && rollout.bounds.replicas > 0;
    let generation = rollout.deployment.meta().generation;
    if history::number(&rollout.draft.value, RESTORED) != Some(generation) {
        condition::remove(rollout.draft.status_mut(), ROLLED_BACK);
    }
    let Some(new) = &mut rollout.new else { return };
    let failed = history::revision(new);
    // Never roll back from a revision that a rollback produced, or two bad revisions would alternate forever.
    if history::number(&new.draft.value, RESTORED) == Some(failed) {
        return;
    }
    let deployment = Workload::of_mut(&mut rollout.draft.value);
    if !AUTO_ROLLBACK.of(deployment) {
        return;
    }
    if is_complete {
        new.draft.annotate(GOOD, Some("true"));
    }
    let is_good = |set: &OwnedReplicaSet| !json::annotation(&set.draft.value, GOOD).is_empty();
    // Skip adopted ReplicaSets whose template does not match the Deployment's selector.
    let selector = super::selector(deployment);
    let fits = |set: &OwnedReplicaSet| {
        let labels = Labels::from_json(Some(
            set.draft.get::<Workload>().spec().template().metadata().labels(),
        ));
        selector.as_ref().is_some_and(|selector| selector.matches(&labels))
    };
    let serving =
        rollout.old.iter_mut().filter(|set| (is_good(set) || set.size.available > 0) && fits(set));
    let good = serving.max_by_key(|set| (is_good(set), history::revision(set)));
    let (Some(good), Some(why)) = (good, progress::failure(deployment)) else {
        return;
    };
    let message =
        format!("Rolled back from revision {failed} to {}: {why}", history::revision(good));
    good.draft.annotate(GOOD, Some("true"));
    good.draft.annotate(RESTORED, Some(&failed.saturating_add(1).to_string()));
    let mut template = good.draft.get::<Workload>().spec().template().clone();
    entry(template.metadata_mut(), "labels").remove(HASH_LABEL);
    deployment.spec_mut().set_template(template);
    announce(rollout, &message, stamper, result);
}

fn announce(
    rollout: &mut Rollout<'_>,
    message: &str,
    stamper: &mut Stamper,
    result: &mut Reconciliation,
) {
    let rolled_back =
        Condition { kind: ROLLED_BACK, status: "True", reason: "RolloutFailed", message };
    let status = rollout.draft.edit::<Workload>().status_mut();
    condition::set(status, &rolled_back, stamper.at());
    let note = warning(rollout.deployment, SOURCE, ROLLED_BACK, message);
    result.note(rollout.state, &note, stamper);
    let generation = (rollout.deployment.meta().generation + 1).to_string();
    rollout.draft.annotate(RESTORED, Some(&generation));
    result.requeue(stamper.at());
}
