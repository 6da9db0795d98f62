//! The working state of one pass over a Deployment and its ReplicaSets: reads them, scales them and produces the
//! writes.

use serde_json::{Value, json};
use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::{AnyObject as _, Workload};

use super::history::{self, DESIRED, MAX_REPLICAS};
use super::limits::{RolloutLimits, is_recreate};
use super::sizes::{self, SetSize};
use super::{SOURCE, progress, selector};
use crate::controllers::Reconciliation;
use crate::controllers::workloads::adoption;
use crate::controllers::workloads::exclusive::ExclusiveData;
use crate::controllers::workloads::workload::template::{self, HASH_LABEL};
use crate::object::event::{Note, Severity};
use crate::state::State;
use crate::state::command::Write;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;

/// One ReplicaSet of the Deployment.
pub(super) struct OwnedReplicaSet {
    pub(super) size: SetSize,
    pub(super) draft: Draft,
    /// The stored ReplicaSet; `None` if this pass creates it.
    pub(super) object: Option<Object>,
}

impl OwnedReplicaSet {
    fn read(object: &Object) -> Self {
        let draft = Draft::of(object);
        let note = |name| history::number(&draft.value, name);
        let size = SetSize {
            name: object.key().name.to_string(),
            created: object.meta().created,
            replicas: draft.get::<Workload>().spec().replicas_opt().unwrap_or(1),
            available: draft.get::<Workload>().status().available_replicas(),
            desired: note(DESIRED),
            max_total: note(MAX_REPLICAS),
            ..SetSize::default()
        };
        Self { size, draft, object: Some(object.clone()) }
    }

    /// The ReplicaSet's pods, including terminating ones.
    pub(super) fn pods<'a>(&self, state: &'a State) -> Vec<&'a Object> {
        self.object.iter().flat_map(|set| state.owned_by(&set.meta().uid)).collect()
    }

    /// How many of the ReplicaSet's pods may write to one of the single-writer volumes in `exclusive`. Includes pods
    /// that the ReplicaSet may still create.
    fn writers(&self, state: &State, exclusive: &ExclusiveData) -> i64 {
        let value = Workload::of(&self.draft.value);
        let mut shared = exclusive.shared_with(value.spec().template());
        if shared.next().is_none() {
            return 0;
        }
        let writers: i64 =
            self.pods(state).into_iter().map(|pod| i64::from(exclusive.is_held_by(pod))).sum();
        // The ReplicaSet controller may still create a pod until it has observed the scale-down.
        let is_unseen =
            value.metadata().generation_opt() != value.status().observed_generation_opt();
        writers.max(self.size.replicas).max(i64::from(is_unseen))
    }

    /// A count from the ReplicaSet's status.
    pub(super) fn count(&self, field: &str) -> i64 {
        self.draft.value["status"][field].as_i64().unwrap_or(0)
    }
}

/// The working state of one pass over a Deployment.
pub(super) struct Rollout<'a> {
    pub(super) state: &'a State,
    pub(super) deployment: &'a Object,
    pub(super) draft: Draft,
    pub(super) bounds: RolloutLimits,
    /// The current template's single-writer volumes, which its pods must not write at the same time as the pods they
    /// replace.
    pub(super) exclusive: ExclusiveData,
    /// The ReplicaSet of the current template, if it exists.
    pub(super) new: Option<OwnedReplicaSet>,
    /// The other ReplicaSets, oldest first.
    pub(super) old: Vec<OwnedReplicaSet>,
}

impl<'a> Rollout<'a> {
    /// Reads a Deployment and its ReplicaSets; `None` if ReplicaSets must be adopted or released first.
    pub(super) fn read(
        state: &'a State,
        deployment: &'a Object,
        result: &mut Reconciliation,
    ) -> Option<Self> {
        let draft = Draft::of(deployment);
        let selector = selector(draft.get())?;
        let claimed = adoption::claim(state, deployment, &selector, Kind::ReplicaSet, result);
        if !result.writes.is_empty() {
            return None;
        }
        let mut old: Vec<OwnedReplicaSet> =
            claimed.into_iter().map(OwnedReplicaSet::read).collect();
        old.sort_by(|a, b| (a.size.created, &a.size.name).cmp(&(b.size.created, &b.size.name)));
        let wanted = draft.get::<Workload>().spec().template();
        let new = old
            .iter()
            .position(|set| template::same(set.draft.get::<Workload>().spec().template(), wanted))
            .map(|at| old.remove(at));
        let bounds = RolloutLimits::read(draft.get::<Workload>().spec());
        let exclusive = ExclusiveData::of(state, &deployment.key().namespace, wanted);
        for set in &mut old {
            set.size.writers = set.writers(state, &exclusive);
        }
        Some(Self { state, deployment, draft, bounds, exclusive, new, old })
    }

    /// Whether `spec.paused` is set.
    pub(super) fn is_paused(&self) -> bool {
        self.draft.get::<Workload>().spec().paused()
    }

    /// Scales the ReplicaSets. Returns `false` if the new ReplicaSet's name is already taken.
    pub(super) fn decide(&mut self, stamper: &mut Stamper) -> bool {
        let paused = self.is_paused();
        // An anonymous volume may have got its files after `skiff compose up` chose the strategy.
        let namespace = &self.deployment.key().namespace;
        let recreate = is_recreate(self.draft.get::<Workload>().spec())
            || self.exclusive.has_anonymous_files(self.state, namespace);
        progress::note_pause(self.draft.edit(), paused, stamper.at());
        let all = self.new.iter().chain(&self.old).map(|set| &set.size);
        if paused || sizes::is_rescaled(&self.bounds, all) {
            let (new, old) = parts(&mut self.new, &mut self.old);
            sizes::rescale(&self.bounds, new, old, !recreate);
        }
        let done = paused || if recreate { self.recreate(stamper) } else { self.roll(stamper) };
        history::sync(self);
        done
    }

    fn roll(&mut self, stamper: &mut Stamper) -> bool {
        if self.new.is_none() && !self.create_new(stamper) {
            return false;
        }
        if let (Some(new), mut old) = parts(&mut self.new, &mut self.old) {
            sizes::roll(&self.bounds, new, &mut old);
        }
        true
    }

    /// The `Recreate` strategy: all old pods must be gone before the first new pod is created.
    fn recreate(&mut self, stamper: &mut Stamper) -> bool {
        for set in &mut self.old {
            if set.size.replicas > 0 {
                set.size.scale(0, &self.bounds);
            }
        }
        if self.old.iter().any(|set| still_runs(self.state, set)) {
            return true;
        }
        if self.new.is_none() && !self.create_new(stamper) {
            return false;
        }
        if let Some(new) = &mut self.new {
            new.size.scale(self.bounds.replicas, &self.bounds);
        }
        true
    }

    /// Creates the ReplicaSet of the current template with zero replicas. Returns `false` if its name is taken.
    fn create_new(&mut self, stamper: &mut Stamper) -> bool {
        let deployment = Workload::of(&self.draft.value);
        let spec = deployment.spec();
        let collisions = deployment.status().collision_count();
        let hash = template::hash(spec.template(), collisions);
        let namespace = &self.deployment.key().namespace;
        let name = format!("{}-{hash}", self.deployment.key().name);
        let key = Key::new(Kind::ReplicaSet, namespace, &name);
        if self.state.get(&key).is_some() {
            return false;
        }
        let mut template = spec.template().clone();
        template.metadata_mut().labels_mut().insert(HASH_LABEL, hash.as_str());
        let mut selector = spec.selector().clone();
        selector.match_labels_mut().insert(HASH_LABEL, hash.as_str());
        let labels = template.metadata().labels().clone();
        let set_spec = json!({"replicas": 0, "selector": selector, "template": template});
        let draft = Draft::new(Kind::ReplicaSet, namespace, &name, stamper)
            .with_meta("labels", labels.into())
            .with_meta("generation", 1.into())
            .owned_by(self.deployment)
            .with("spec", set_spec)
            .with("status", json!({"replicas": 0}));
        progress::note_new_set(self.draft.edit(), &name, stamper.at());
        let size = SetSize { name, created: stamper.at(), ..SetSize::default() };
        self.new = Some(OwnedReplicaSet { size, draft, object: None });
        true
    }

    /// Increments `status.collisionCount`, so that the next pass derives a different name for the new ReplicaSet.
    pub(super) fn report_collision(mut self, now: Millis, result: &mut Reconciliation) {
        let count = &mut self.draft.status_mut()["collisionCount"];
        *count = count.as_i64().unwrap_or(0).saturating_add(1).into();
        result.change(self.draft);
        result.requeue(now);
    }

    /// Updates the status. `deciding` is false if the Deployment or its namespace is being deleted.
    pub(super) fn report(&mut self, deciding: bool, now: Millis, result: &mut Reconciliation) {
        progress::report(self, deciding && !self.is_paused(), now, result);
    }

    /// Adds the writes for the changed ReplicaSets, their scaling Events and the Deployment.
    pub(super) fn write(mut self, stamper: &mut Stamper, result: &mut Reconciliation) {
        let to_delete = history::surplus(&self);
        for mut set in self.old.drain(..).chain(self.new.take()) {
            if let Some(object) = &set.object
                && to_delete.contains(object.key())
            {
                result.writes.push(Write::remove(object));
                // Requeue, so that the next pass deletes the ReplicaSet's copies of ConfigMaps and Secrets.
                result.requeue(stamper.at());
                continue;
            }
            set.draft.edit::<Workload>().spec_mut().set_replicas(set.size.replicas);
            for (name, number) in [(DESIRED, set.size.desired), (MAX_REPLICAS, set.size.max_total)]
            {
                if let Some(number) = number {
                    set.draft.annotate(name, Some(&number.to_string()));
                }
            }
            result.change(set.draft);
            for step in &set.size.steps {
                let message = scaling(&set.size.name, *step);
                let note = Note {
                    about: self.deployment,
                    severity: Severity::Normal,
                    reason: "ScalingReplicaSet",
                    message: &message,
                    source: SOURCE,
                };
                result.note(self.state, &note, stamper);
            }
        }
        result.change(self.draft);
    }
}

/// Mutable references to the sizes of the new and old ReplicaSets.
fn parts<'s>(
    new: &'s mut Option<OwnedReplicaSet>,
    old: &'s mut [OwnedReplicaSet],
) -> (Option<&'s mut SetSize>, Vec<&'s mut SetSize>) {
    let new = new.as_mut().map(|set| &mut set.size);
    (new, old.iter_mut().map(|set| &mut set.size).collect())
}

/// Whether a ReplicaSet still has a pod that may be running, including a terminating one. A pod on an unreachable node
/// counts only if it is fenced or writes exclusive data, because the ReplicaSet replaces any other.
fn still_runs(state: &State, set: &OwnedReplicaSet) -> bool {
    let mut pods = set.pods(state).into_iter().filter_map(Object::pod);
    set.count("replicas") > 0
        || set.size.writers > 0
        || pods.any(|pod| !pod.phase.is_terminal() && (!pod.lost || pod.fenced))
}

fn scaling(set: &str, (from, to): (i64, i64)) -> String {
    let way = if to > from { "up" } else { "down" };
    format!("Scaled {way} replica set {set} from {from} to {to}")
}

/// An object's annotations; empty if it has none.
pub(super) fn annotations(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.metadata().annotations().as_object().into_iter().flatten()
}
