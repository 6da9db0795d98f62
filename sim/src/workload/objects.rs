//! The objects as of the latest change. Unlike a server's state, this is also observable between the changes of one
//! command.

use std::collections::BTreeMap;

use skiff_api::{Key, Kind, Object, json};
use skiff_engine::Change;
use skiff_objects::AnyObject as _;

/// All objects, by key.
#[derive(Debug, Default)]
pub struct Objects(BTreeMap<Key, Object>);

impl FromIterator<Object> for Objects {
    fn from_iter<I: IntoIterator<Item = Object>>(objects: I) -> Self {
        Self(objects.into_iter().map(|object| (object.key().clone(), object)).collect())
    }
}

impl Objects {
    pub(crate) fn apply(&mut self, change: &Change) {
        match &change.now {
            Some(object) => self.0.insert(object.key().clone(), object.clone()),
            None => self.0.remove(change.key()),
        };
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&Object> {
        self.0.get(key)
    }

    pub(crate) fn pods(&self) -> impl Iterator<Item = &Object> {
        self.of_kind(Kind::Pod)
    }

    pub(crate) fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Object> {
        self.0.values().filter(move |object| object.kind() == kind)
    }

    /// The pods whose label `app` has this value.
    pub(crate) fn pods_of<'a>(&'a self, app: &'a str) -> impl Iterator<Item = &'a Object> {
        self.pods().filter(move |pod| is_of(pod, app))
    }
}

pub(crate) fn is_of(pod: &Object, app: &str) -> bool {
    pod.kind() == Kind::Pod && pod.meta().labels.get("app") == Some(app)
}

/// Whether a pod is ready and not being deleted.
pub(crate) fn is_healthy(pod: &Object) -> bool {
    pod.meta().deletion.is_none() && pod.pod().is_some_and(|view| view.ready)
}

/// The start of a pod's deletion.
pub(crate) struct Deletion<'a> {
    /// The pod before the change.
    pub(crate) pod: &'a Object,
    /// Reason of the pod's `DisruptionTarget` condition; empty if its controller deleted it.
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl<'a> Deletion<'a> {
    pub(crate) fn of(change: &'a Change) -> Option<Self> {
        let is_deleted = |pod: &&Object| pod.kind() == Kind::Pod && pod.meta().deletion.is_some();
        let pod = change.was.as_ref().filter(|was| !is_deleted(was))?;
        let now = change.now.as_ref().filter(is_deleted)?.to_value();
        let target = now.condition("DisruptionTarget");
        let field = |pointer| target.map_or("", |target| json::text(target, pointer)).to_owned();
        Some(Self { pod, reason: field("/reason"), message: field("/message") })
    }

    pub(crate) fn is_preemption(&self) -> bool {
        self.reason == "PreemptionByScheduler"
    }

    /// Whether this is a voluntary disruption: a preemption or an API eviction.
    pub(crate) fn is_voluntary(&self) -> bool {
        self.is_preemption() || self.reason == "EvictionByEvictionAPI"
    }
}
