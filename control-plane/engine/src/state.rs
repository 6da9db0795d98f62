//! The replicated state: all objects, and the indexes that controllers query.
//!
//! The maps are persistent (copy-on-write) data structures, so cloning gives a consistent snapshot in constant time.
//! Only `apply` changes a state; all other code reads clones.

pub(crate) mod apply;
pub(crate) mod author;
pub(crate) mod command;
pub(crate) mod defined;
pub(crate) mod draft;
pub(crate) mod fork;
pub(crate) mod history;
pub mod rbac;
pub(crate) mod stamp;
pub(crate) mod viewer;

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use skiff_api::{Key, Kind, Object, Revision, Uid, View};

use crate::state::rbac::Policy;

/// All objects at one revision.
#[derive(Clone, Debug, Default)]
pub struct State {
    revision: Revision,
    objects: OrdMap<Key, Object>,
    /// Dependents by owner UID. Adoptable objects without a controller are also listed under the empty UID.
    owned: OrdSet<(Uid, Key)>,
    /// Pods by node name. Unbound pods are listed under the empty name.
    placed: OrdSet<(Arc<str>, Key)>,
    /// The admission webhook configurations, indexed because every write looks them up.
    webhooks: OrdSet<Key>,
    /// The bindings of admission policies, indexed for the same reason.
    policy_bindings: OrdMap<Key, Object>,
    /// The pods that run under a fencing lease.
    fenced: OrdSet<Key>,
    policy: Arc<Policy>,
}

impl State {
    /// Rebuilds a state from a checkpoint's revision and objects.
    #[must_use]
    pub fn restore(revision: Revision, objects: impl IntoIterator<Item = Object>) -> Self {
        let mut state = Self { revision, ..Self::default() };
        for object in objects {
            state.insert(object);
        }
        state
    }

    /// The revision of the latest successful write.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Looks up an object by key.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<&Object> {
        self.objects.get(key)
    }

    /// The total number of objects.
    #[must_use]
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    /// Whether the state has no objects.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// All objects, in key order.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        self.objects.values()
    }

    /// All objects after the key `after` (with `None`, from the start), in key order.
    pub fn objects_after(&self, after: Option<&Key>) -> impl Iterator<Item = &Object> {
        let first = after.map_or(Bound::Unbounded, |key| Bound::Excluded(key.clone()));
        self.objects.range((first, Bound::Unbounded)).map(|(_, object)| object)
    }

    /// The objects of a kind, in one namespace or in all, in key order.
    pub fn list(&self, kind: Kind, namespace: Option<&str>) -> impl Iterator<Item = &Object> {
        let first = Key {
            kind,
            namespace: namespace.map_or_else(Arc::default, Arc::from),
            name: Arc::default(),
        };
        self.list_from(Bound::Included(first), kind, namespace)
    }

    /// Like [`State::list`], but starts after the given key. Used for pagination.
    pub fn list_after(
        &self,
        after: &Key,
        namespace: Option<&str>,
    ) -> impl Iterator<Item = &Object> {
        self.list_from(Bound::Excluded(after.clone()), after.kind, namespace)
    }

    fn list_from(
        &self,
        first: Bound<Key>,
        kind: Kind,
        namespace: Option<&str>,
    ) -> impl Iterator<Item = &Object> {
        let namespace: Option<Arc<str>> = namespace.map(Into::into);
        self.objects
            .range((first, Bound::Unbounded))
            .take_while(move |(key, _)| {
                key.kind == kind && namespace.as_ref().is_none_or(|only| *only == key.namespace)
            })
            .map(|(_, object)| object)
    }

    /// The objects that have an owner reference to this UID.
    pub fn owned_by(&self, owner: &Uid) -> impl Iterator<Item = &Object> {
        let first = (owner.clone(), Key::least());
        let owner = owner.clone();
        self.owned
            .range(first..)
            .take_while(move |(uid, _)| *uid == owner)
            .filter_map(|(_, key)| self.objects.get(key))
    }

    /// The objects of a kind in a namespace that have no controller and can therefore be adopted.
    pub fn uncontrolled(&self, kind: Kind, namespace: &str) -> impl Iterator<Item = &Object> {
        let first = Key::new(kind, namespace, "");
        let namespace: Arc<str> = namespace.into();
        self.owned
            .range((Uid::default(), first)..)
            .take_while(move |(uid, key)| {
                *uid == Uid::default() && key.kind == kind && key.namespace == namespace
            })
            .filter_map(|(_, key)| self.objects.get(key))
    }

    /// The pods bound to a node. The empty name returns the unbound pods.
    pub fn pods_on(&self, node: &str) -> impl Iterator<Item = &Object> {
        let node: Arc<str> = node.into();
        let first = (node.clone(), Key::least());
        self.placed
            .range(first..)
            .take_while(move |(name, _)| *name == node)
            .filter_map(|(_, key)| self.objects.get(key))
    }

    /// The pods that run under a fencing lease.
    pub fn fenced_pods(&self) -> impl Iterator<Item = &Object> {
        self.fenced.iter().filter_map(|key| self.objects.get(key))
    }

    /// The admission webhook configurations: mutating ones first, then by name.
    pub fn webhook_configurations(&self) -> impl Iterator<Item = &Object> {
        self.webhooks.iter().filter_map(|key| self.objects.get(key))
    }

    /// The bindings of admission policies, by kind and name.
    pub(crate) fn policy_bindings(&self) -> impl Iterator<Item = &Object> {
        self.policy_bindings.values()
    }

    /// The RBAC policy built from all roles and bindings.
    #[must_use]
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Increments the revision. `apply` calls this once for each write that changes an object.
    pub(crate) fn advance(&mut self) -> Revision {
        self.revision = self.revision.next();
        self.revision
    }

    /// Inserts and indexes an object, and returns the one that it replaces.
    pub(crate) fn insert(&mut self, object: Object) -> Option<Object> {
        let was = self.objects.insert(object.key().clone(), object.clone());
        // Most updates change neither, and each change of an index copies a path of its tree.
        if was.as_ref().is_none_or(|was| was.meta().owners != object.meta().owners) {
            was.iter().for_each(|was| self.unindex_owners(was));
            for uid in owners(&object) {
                self.owned.insert((uid, object.key().clone()));
            }
        }
        let [before, after] = [was.as_ref().and_then(placement), placement(&object)];
        if before != after {
            if let Some(entry) = &before {
                self.placed.remove(entry);
            }
            self.placed.extend(after);
        }
        if let Some(was) = &was {
            self.unindex_by_kind(was);
        }
        if object.pod().is_some_and(|view| view.fenced) {
            self.fenced.insert(object.key().clone());
        }
        if let View::Webhooks(_) = object.view() {
            self.webhooks.insert(object.key().clone());
        }
        if bound_policy_kind(object.kind()).is_some() {
            self.policy_bindings.insert(object.key().clone(), object.clone());
        }
        if Policy::has(object.kind()) {
            Arc::make_mut(&mut self.policy).insert(&object);
        }
        was
    }

    /// Removes an object and its index entries.
    pub(crate) fn remove(&mut self, key: &Key) -> Option<Object> {
        let was = self.objects.remove(key)?;
        self.unindex_owners(&was);
        if let Some(entry) = placement(&was) {
            self.placed.remove(&entry);
        }
        self.unindex_by_kind(&was);
        Some(was)
    }

    fn unindex_owners(&mut self, object: &Object) {
        for uid in owners(object) {
            self.owned.remove(&(uid, object.key().clone()));
        }
    }

    fn unindex_by_kind(&mut self, object: &Object) {
        if object.pod().is_some_and(|view| view.fenced) {
            self.fenced.remove(object.key());
        }
        if let View::Webhooks(_) = object.view() {
            self.webhooks.remove(object.key());
        }
        if bound_policy_kind(object.kind()).is_some() {
            self.policy_bindings.remove(object.key());
        }
        if Policy::has(object.kind()) {
            Arc::make_mut(&mut self.policy).remove(object);
        }
    }
}

/// The kind of admission policy that a binding of this kind names; `None` for other kinds.
pub(crate) fn bound_policy_kind(binding: Kind) -> Option<Kind> {
    match binding {
        Kind::MutatingAdmissionPolicyBinding => Some(Kind::MutatingAdmissionPolicy),
        Kind::ValidatingAdmissionPolicyBinding => Some(Kind::ValidatingAdmissionPolicy),
        _ => None,
    }
}

/// The UIDs under which an object is indexed in `owned`. Only pods, ReplicaSets and ControllerRevisions can be adopted.
fn owners(object: &Object) -> Vec<Uid> {
    let meta = object.meta();
    let adoptable =
        matches!(object.kind(), Kind::Pod | Kind::ReplicaSet | Kind::ControllerRevision);
    let orphan = (adoptable && meta.controller().is_none()).then(Uid::default);
    meta.owners.iter().map(|owner| owner.uid.clone()).chain(orphan).collect()
}

fn placement(object: &Object) -> Option<(Arc<str>, Key)> {
    let node = object.pod()?.node.clone().unwrap_or_default();
    Some((node, object.key().clone()))
}

/// Whether objects may be created in the namespace, that is, it is not terminating.
pub(crate) fn accepts_new_objects(state: &State, namespace: &str) -> bool {
    let namespace = state.get(&Key::cluster(Kind::Namespace, namespace));
    namespace.is_none_or(|namespace| namespace.meta().deletion.is_none())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_owner_finds_dependents_of_every_kind() {
        for kind in Kind::all() {
            let info = kind.info();
            let object = json!({"apiVersion": info.api_version(), "kind": info.name, "metadata":
                {"name": "a", "uid": "1", "ownerReferences": [{"uid": "2"}]}});
            let object = Object::from_value(object).unwrap();
            let state = State::restore(Revision(1), [object]);
            assert_eq!(state.owned_by(&Uid::from("2")).count(), 1, "{kind}");
        }
    }
}
