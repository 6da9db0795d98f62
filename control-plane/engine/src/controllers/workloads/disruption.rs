//! The disruption controller: reports in a PodDisruptionBudget's status how many evictions it allows. The evictions
//! themselves are checked by the `budget` module.

use std::time::Duration;

use serde_json::json;
use skiff_api::{Key, Kind};
use skiff_objects::PodDisruptionBudget;

use crate::admit::budget::Budget;
use crate::controllers::{Controller, Reconciliation, all, keys_of};
use crate::object::condition::{self, Condition};
use crate::object::timestamp;
use crate::{Change, Draft, Stamper, State};

/// How long a pod in `disruptedPods` counts as disrupted although its deletion has not begun, as in Kubernetes.
const DELETION_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) const CONTROLLER: Controller = Controller {
    name: "disruption",
    wakes,
    resync: |state| all(state, Kind::PodDisruptionBudget),
    reconcile,
};

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let key = change.key();
    match key.kind {
        Kind::PodDisruptionBudget => vec![key.clone()],
        Kind::Pod | Kind::Deployment | Kind::StatefulSet => {
            keys_of(state.list(Kind::PodDisruptionBudget, Some(&key.namespace)))
        }
        _ => Vec::new(),
    }
}

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let Some(object) = state.get(key) else {
        return result;
    };
    let now = stamper.at();
    let has_expired = |at| !timestamp::is_recent(at, DELETION_TIMEOUT, now);
    let budget = Budget::read(state, object, has_expired);
    let draft = Draft::of(object);
    let allowed = (budget.healthy - budget.needed).max(0);
    let mut report = json!({
        "conditions": draft.get::<PodDisruptionBudget>().status().conditions_json(),
        "currentHealthy": budget.healthy,
        "desiredHealthy": budget.needed,
        "disruptionsAllowed": allowed,
        "expectedPods": budget.expected,
        "observedGeneration": object.meta().generation,
    });
    for (pod, at) in &budget.disrupted {
        report["disruptedPods"][&**pod] = at.rfc3339().into();
        result.requeue(at.after(DELETION_TIMEOUT));
    }
    let (status, reason) =
        if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
    let message =
        &format!("{} pods are healthy, and {} are required", budget.healthy, budget.needed);
    let disruption_allowed = Condition { kind: "DisruptionAllowed", status, reason, message };
    condition::set_observed(&mut report, &disruption_allowed, object.meta().generation, now);
    result.change(draft.with("status", report));
    result
}
