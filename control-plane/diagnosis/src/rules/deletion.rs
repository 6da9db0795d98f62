//! Rules about objects that are absent or being deleted.

use std::time::Duration;

use skiff_api::finding::{Cause, Reference};
use skiff_api::{Key, Kind, Millis, Object};
use skiff_engine::journal::{EditView, Verb};
use skiff_engine::object::owners;
use skiff_engine::policy::volume::CLAIM_PROTECTION;
use skiff_objects::{Event, Pod};

use super::Classifier;
use crate::environment::template_of;
use crate::problem::Problem;
use crate::text::{command, field_of, human, intended, listed};

/// How long a deletion may last beyond its grace period.
const DELETION_MAX: Duration = Duration::from_secs(60);
/// A grace period above this is too long to simply wait for.
const GRACE_MAX: Duration = Duration::from_secs(300);
/// How many of the objects that a deletion waits for are examined.
const AWAITED_MAX: usize = 50;

impl<'a> Classifier<'a> {
    pub(super) fn absent(&self, key: &Key) -> Problem {
        let is_own = |event: &Event| {
            event.reason() == "Preempted" && event.involved_object().name() == &*key.name
        };
        if key.kind == Kind::Pod
            && let Some(event) = self.events_near(key).into_iter().find(is_own)
        {
            let summary = "The pod was deleted to make room for a pod of higher priority.";
            let problem = Problem::new(Cause::Preempted, key, "spec.priorityClassName", summary);
            return problem.seen(self.preemption(&event)).fix("Add a node, or raise its priority.");
        }
        let object = Reference::from(key);
        match self.deletion_of(key) {
            Some(change) => {
                let problem =
                    Problem::new(Cause::Deleted, key, "", format!("{object} was deleted."));
                problem.fix(format!("Bring it back: {}", self.way_back(&change)))
            }
            None => Problem::new(Cause::NotFound, key, "", format!("{object} does not exist."))
                .perhaps(self.namesakes(key))
                .fix("Check its name and namespace, or create it."),
        }
    }

    /// The change by which a client has deleted an object.
    pub(super) fn deletion_of(&self, key: &Key) -> Option<EditView> {
        let last = self.changes(std::slice::from_ref(key)).into_iter().next();
        last.filter(|change| change.action == Verb::Delete)
    }

    /// A guess at what was meant in place of a missing object. It never becomes a fix: the other object may be another
    /// application's Secret, data or private Service.
    pub(super) fn namesakes(&self, missing: &Key) -> Option<String> {
        let Key { kind, namespace, name } = missing;
        let title = kind.info().name;
        if let Some(name) = intended(name, self.names(*kind, namespace)) {
            return Some(format!("The {title} {name} is meant."));
        }
        let mut others = self.names(Kind::Namespace, "");
        others.retain(|other| {
            !namespace.is_empty() && self.get(&Key::new(*kind, other, name)).is_some()
        });
        others.first()?;
        Some(format!("A {title} of that name in another namespace is meant: {}.", listed(others)))
    }

    /// The message of a `Preempted` Event, with the other pod's name for its UID if the user may read that pod.
    pub(super) fn preemption(&self, event: &Event) -> String {
        let message = event.message();
        let mut pods = message.split(' ').flat_map(|word| self.state.pods_on(word));
        match pods
            .find(|pod| message.contains(pod.meta().uid.as_str()) && self.viewer.may_get(pod.key()))
        {
            Some(pod) => message.replace(
                pod.meta().uid.as_str(),
                &format!("{}/{}", pod.key().namespace, pod.key().name),
            ),
            None => message.to_owned(),
        }
    }

    pub(super) fn deletion(&self, object: &Object) -> Vec<Problem> {
        let key = object.key();
        let mut found = self.failed_node(object);
        let awaited: Vec<&Object> = match object.definition() {
            Some(defined) => self.list(defined.kind, ""),
            None if key.kind == Kind::Namespace => self.state.in_namespace(&key.name).collect(),
            None if key.kind == Kind::PersistentVolumeClaim => self.users_of(key),
            None => self.state.owned_by(&object.meta().uid).collect(),
        };
        let awaited = awaited.into_iter().filter(|object| object.meta().deletion.is_some());
        found.extend(awaited.take(AWAITED_MAX).flat_map(|object| self.follow(object)));
        found.extend(self.claim_in_use(object));
        if found.is_empty() {
            found.push(self.own_deletion(object));
        }
        found
    }

    fn claim_in_use(&self, claim: &Object) -> Option<Problem> {
        claim.meta().finalizers.iter().find(|finalizer| ***finalizer == *CLAIM_PROTECTION)?;
        let pod =
            self.users_of(claim.key()).into_iter().find(|pod| pod.meta().deletion.is_none())?;
        let summary = format!(
            "The claim is being deleted, which waits while pod {} uses it.",
            pod.key().name
        );
        let problem = Problem::new(Cause::ClaimInUse, claim.key(), "metadata.finalizers", summary);
        Some(problem.below(pod.key()).fix("The claim is removed when that pod stops. If you still need its data, back it up first with `skiff volume backup`."))
    }

    fn own_deletion(&self, object: &Object) -> Problem {
        let key = object.key();
        let meta = object.meta();
        let value = object.to_value();
        let value = Pod::of(&value);
        let name = Reference::from(key);
        let due = meta.deletion.map_or(self.now, |deletion| deletion.due);
        let is_in_time = self.now.since(due) < DELETION_MAX;
        if due.since(self.now) > GRACE_MAX {
            return self.long_grace(object, due);
        }
        if meta.finalizers.is_empty() || self.now < due {
            let conditions =
                value.status().conditions().iter().filter(|condition| condition.status() == "True");
            let advice = if is_in_time {
                "Wait for its grace period to end."
            } else {
                "The deletion is overdue. For a pod, check Docker and the agent's log on its node."
            };
            return Problem::new(Cause::Terminating, key, "", format!("{name} is being deleted."))
                .seen_all(conditions.map(|condition| condition.message().to_owned()))
                .info_if(is_in_time)
                .fix(advice);
        }
        let summary =
            format!("The deletion of {name} waits for the finalizer {}.", listed(&meta.finalizers));
        let skip = format!(
            r#"{} --type merge -p '{{"metadata":{{"finalizers":null}}}}'"#,
            command("patch", key)
        );
        let advice = match key.kind {
            Kind::PersistentVolume => {
                "It waits until its claim is gone, and its node is ready.".to_owned()
            }
            _ => {
                format!("Start the controller that owns the finalizer. To skip its cleanup: {skip}")
            }
        };
        let problem = Problem::new(Cause::Finalizer, key, "metadata.finalizers", summary);
        problem
            .seen(value.status().message())
            .info_if(is_in_time || key.kind == Kind::PersistentVolume)
            .fix(advice)
    }

    /// A pod that does not stop, and may take until `due`.
    fn long_grace(&self, object: &Object, due: Millis) -> Problem {
        let key = object.key();
        let meta = object.meta();
        let name = Reference::from(key);
        let source = self.get(owners::top(self.state, object).key()).unwrap_or(object).key();
        let field =
            field_of(&format!("{}/spec/terminationGracePeriodSeconds", template_of(source.kind)));
        let summary = format!(
            "{name} has not stopped, and its grace period lasts another {}.",
            human(due.since(self.now))
        );
        let advice = format!(
            "Make it exit on SIGTERM, and check its preStop hook. To end it now: {} --grace-period 1",
            command("delete", key)
        );
        let began = meta.deletion.map_or(due, |deletion| due.before(deletion.grace));
        Problem::new(Cause::Terminating, source, &field, summary)
            .info_if(self.now.since(began) < DELETION_MAX)
            .fix(advice)
    }
}
