//! PodDisruptionBudgets: decides whether a pod may be evicted.
//!
//! Pods are counted from the cluster state; of a budget's status, only `disruptedPods` is read. Each eviction also writes
//! to the pod's budgets, atomically. Two evictions decided on the same state therefore conflict instead of both succeeding.
#![expect(
    clippy::indexing_slicing,
    reason = "JSON indexing: a missing field reads as null and is created on write"
)]

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use skiff_api::{Key, Kind, LabelSelector, Millis, Object, Phase};
use skiff_objects::{Parse as _, PodDisruptionBudget, Workload};

use crate::admit::deletion::disrupted;
use crate::object::share::{Round, scaled};
use crate::{Draft, State, Write};

/// A PodDisruptionBudget with its pod counts.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    object: Object,
    selector: Option<LabelSelector>,
    /// `unhealthyPodEvictionPolicy` is `AlwaysAllow`.
    frees_unhealthy: bool,
    /// Number of pods that should exist.
    pub(crate) expected: i64,
    /// Number of pods that are ready, and neither being deleted nor disrupted.
    pub(crate) healthy: i64,
    /// Minimum number of healthy pods.
    pub(crate) needed: i64,
    /// The pods in `status.disruptedPods` whose deletion has not begun, each with the time of its entry.
    pub(crate) disrupted: BTreeMap<Arc<str>, Millis>,
    evicted: Vec<Arc<str>>,
}

impl Budget {
    /// Counts the pods of a PodDisruptionBudget. `has_expired` says which entries of `disruptedPods` to ignore.
    pub(crate) fn read(
        state: &State,
        object: &Object,
        has_expired: impl Fn(Millis) -> bool,
    ) -> Self {
        let value = object.parse::<PodDisruptionBudget>();
        let spec = value.spec();
        let selector = selector(spec);
        let pods: Vec<&Object> = state
            .list(Kind::Pod, Some(&object.key().namespace))
            .filter(|pod| selects(selector.as_ref(), pod))
            .collect();
        let expected = expected(state, &pods);
        let needed = match (spec.min_available(), spec.max_unavailable()) {
            (Value::Null, Value::Null) => 0,
            (Value::Null, most) => (expected - scaled(most, expected, Round::Up)).max(0),
            (least, _) => scaled(least, expected, Round::Up),
        };
        let disruption = |pod: &&Object| {
            let name = &pod.key().name;
            let at = Millis::parse(value.status().disrupted_pods()[&**name].as_str()?)?;
            // An earlier entry is about a predecessor of the same name.
            let is_pending = pod.meta().deletion.is_none() && pod.meta().created <= at;
            (is_pending && !has_expired(at)).then(|| (name.clone(), at))
        };
        let disrupted: BTreeMap<_, _> = pods.iter().filter_map(disruption).collect();
        Self {
            object: object.clone(),
            selector,
            frees_unhealthy: spec.unhealthy_pod_eviction_policy() == "AlwaysAllow",
            expected,
            healthy: pods.iter().map(|pod| weight(pod, &disrupted)).sum(),
            needed,
            disrupted,
            evicted: Vec::new(),
        }
    }

    fn allows(&self, pod: &Object) -> bool {
        if is_healthy(pod) {
            self.healthy > self.needed
        } else {
            self.frees_unhealthy || self.healthy >= self.needed
        }
    }
}

/// The selector in a budget's `spec`. A missing selector matches no pods; an empty one matches all.
pub(crate) fn selector(spec: &Value) -> Option<LabelSelector> {
    let selector = spec.get("selector").filter(|selector| selector.is_object())?;
    LabelSelector::from_json(selector).ok()
}

fn selects(selector: Option<&LabelSelector>, pod: &Object) -> bool {
    selector.is_some_and(|selector| selector.matches(&pod.meta().labels))
}

fn is_healthy(pod: &Object) -> bool {
    pod.meta().deletion.is_none() && pod.pod().is_some_and(|view| view.ready)
}

/// What a pod adds to the number of healthy pods.
fn weight(pod: &Object, disrupted: &BTreeMap<Arc<str>, Millis>) -> i64 {
    (is_healthy(pod) && !disrupted.contains_key(&pod.key().name)).into()
}

/// The total desired replicas of the workloads that own these pods. A pod without such a workload counts as one.
fn expected(state: &State, pods: &[&Object]) -> i64 {
    let controller = |object: &Object| {
        let owner = object.meta().controller()?;
        let key = Key::new(owner.served_kind()?, &object.key().namespace, &owner.name);
        state.get(&key).filter(|found| found.meta().uid == owner.uid)
    };
    let mut workloads: BTreeMap<&Key, (&Object, i64)> = BTreeMap::new();
    for pod in pods {
        let top = controller(pod).map_or(*pod, |set| controller(set).unwrap_or(set));
        let has_ended = pod.pod().is_some_and(|view| view.phase.is_terminal());
        workloads.entry(top.key()).or_insert((top, 0)).1 += i64::from(!has_ended);
    }
    let wanted = |(workload, pods): (&Object, i64)| {
        let value = workload.parse::<Workload>();
        let daemons = value.status().desired_number_scheduled_opt();
        value.spec().replicas_opt().or(daemons).unwrap_or(pods)
    };
    workloads.into_values().map(wanted).sum()
}

/// Error: the eviction would violate the named PodDisruptionBudget.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("The disruption budget {name} needs {needed} healthy pods and has {healthy} currently")]
pub struct Exhausted {
    name: Arc<str>,
    needed: i64,
    healthy: i64,
}

/// Why an eviction must wait.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A PodDisruptionBudget does not allow it.
    #[error(transparent)]
    Budget(#[from] Exhausted),
    /// The pod could run nowhere else.
    #[error(
        "The pod's node has the only in-sync copy of claim {0}; wait until `skiff volume ls` shows it as in sync, give it another with `skiff volume move {0} NODE`, or delete the pod"
    )]
    LastCopy(Arc<str>),
}

/// Turns a pod's deletion into an eviction that is charged to its budgets.
///
/// # Errors
/// A budget does not allow the eviction, or the node has the last copy of a volume.
pub fn evict(state: &State, pod: &Object, deletion: Write, now: Millis) -> Result<Write, Refusal> {
    if let Some(claim) = crate::policy::replicated::last_copy(state, pod) {
        return Err(Refusal::LastCopy(claim.name));
    }
    let mut budgets = Budgets::new(state);
    budgets.reserve(pod)?;
    let marked = disrupted(deletion, "EvictionByEvictionAPI", "Eviction API: evicting", now);
    Ok(budgets.charge(marked, now))
}

/// The PodDisruptionBudgets of a cluster state, with the evictions reserved so far deducted. Clone it to try further
/// evictions without keeping them.
#[derive(Clone, Debug)]
pub(crate) struct Budgets<'a> {
    state: &'a State,
    /// Budgets by namespace, loaded on first use.
    read: BTreeMap<Arc<str>, Vec<Budget>>,
}

impl<'a> Budgets<'a> {
    /// Starts with no evictions reserved.
    pub(crate) const fn new(state: &'a State) -> Self {
        Self { state, read: BTreeMap::new() }
    }

    /// Loads and caches a namespace's budgets. Later clones inherit the cache.
    pub(crate) fn load(&mut self, namespace: &Arc<str>) -> &mut [Budget] {
        self.read.entry(namespace.clone()).or_insert_with(|| {
            let all = self.state.list(Kind::PodDisruptionBudget, Some(namespace));
            // The controller removes expired entries.
            all.map(|budget| Budget::read(self.state, budget, |_| false)).collect()
        })
    }

    /// Reserves a pod's eviction in every budget that selects it. Only running pods count against a budget.
    ///
    /// # Errors
    /// [`Exhausted`] if any budget does not allow it; nothing is reserved in that case.
    pub(crate) fn reserve(&mut self, pod: &Object) -> Result<(), Exhausted> {
        let phase = pod.pod().map(|view| view.phase).unwrap_or_default();
        if phase == Phase::Pending || phase.is_terminal() || pod.meta().deletion.is_some() {
            return Ok(());
        }
        let own: Vec<_> = self
            .load(&pod.key().namespace)
            .iter_mut()
            .filter(|budget| selects(budget.selector.as_ref(), pod))
            .collect();
        if let Some(broken) = own.iter().find(|budget| !budget.allows(pod)) {
            return Err(Exhausted {
                name: broken.object.key().name.clone(),
                needed: broken.needed,
                healthy: broken.healthy,
            });
        }
        for budget in own {
            budget.healthy -= weight(pod, &budget.disrupted);
            budget.evicted.push(pod.key().name.clone());
        }
        Ok(())
    }

    /// The keys of the budgets that have reserved evictions.
    pub(crate) fn reserved(&self) -> impl Iterator<Item = &skiff_api::Key> {
        let taken = self.read.values().flatten().filter(|budget| !budget.evicted.is_empty());
        taken.map(|budget| budget.object.key())
    }

    /// Groups the deletion of the evicted pods with a `disruptedPods` update to each affected budget.
    pub(crate) fn charge(self, deletion: Write, now: Millis) -> Write {
        let budgets = self.read.into_values().flatten();
        let entries = budgets.filter(|budget| !budget.evicted.is_empty()).map(|budget| {
            let mut draft = Draft::of(&budget.object);
            for pod in &budget.evicted {
                draft.value["status"]["disruptedPods"][&**pod] = now.rfc3339().into();
            }
            Write::replace(&budget.object, draft.object())
        });
        entries.fold(deletion, Write::and)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Command;
    use crate::controllers::world::with;

    #[test]
    fn concurrent_evictions_do_not_exceed_the_budget() {
        let rows = [
            (json!({"minAvailable": 4}), 1),
            (json!({"minAvailable": "50%"}), 2),
            (json!({"maxUnavailable": "50%"}), 3),
            (json!({"maxUnavailable": 0}), 0),
            (json!({"maxUnavailable": 0, "selector": null}), 5),
        ];
        for (spec, allowed) in rows {
            let (mut world, _) = with(Kind::PodDisruptionBudget, spec.clone());
            world.admit(Kind::Deployment, json!({"replicas": 5})).unwrap();
            world.run_agent();
            for _ in 0..5 {
                let evict = |pod: &Object| {
                    let mut budgets = Budgets::new(&world.state);
                    budgets.reserve(pod).ok()?;
                    Some(budgets.charge(Write::remove(pod), world.now))
                };
                let writes = world.active().iter().filter_map(evict).collect();
                world.state.apply(&Command { term: 1, at: world.now, writes });
            }
            assert_eq!(world.active().len(), 5 - allowed, "{spec}");
        }
    }

    #[test]
    fn a_disrupted_pod_is_not_healthy_until_its_entry_expires() {
        let (mut world, key) = with(Kind::PodDisruptionBudget, json!({"minAvailable": 2}));
        world.admit(Kind::Deployment, json!({"replicas": 3})).unwrap();
        world.run_agent();
        let pods = world.active();
        let [first, second, third] = [0, 1, 2].map(|index| &*pods[index].key().name);
        let now = world.now.rfc3339();
        let before_creation = Millis(world.now.0 - 1000).rfc3339();
        let entries = json!({first: now, second: before_creation, third: "2999-01-01T00:00:00Z", "gone": now});
        world.patch(&key, json!({"status": {"disruptedPods": entries}}));
        world.wait(119);
        let status = world.value(&key)["status"].take();
        assert_eq!(status["disruptedPods"], json!({first: now}));
        assert_eq!(status["currentHealthy"], 2);
        assert_eq!(status["disruptionsAllowed"], 0);
        assert!(Budgets::new(&world.state).reserve(&pods[1]).is_err());
        assert_eq!(world.settle(), Some(Millis(world.now.0 + 1000)));

        world.wait(1);
        assert_eq!(world.value(&key)["status"]["disruptedPods"], Value::Null);
        assert_eq!(Budgets::new(&world.state).reserve(&pods[1]), Ok(()));
    }
}
