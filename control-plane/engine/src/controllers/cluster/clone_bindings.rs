//! Removes a subject from a clone's copy of a RoleBinding once it has lost that binding in the original. It never grants
//! anything, and leaves the clone's own ServiceAccounts and the bindings that were made in the clone alone.

use serde::Deserialize;
use serde_json::json;
use skiff_api::k8s_openapi::api::rbac::v1::{RoleRef, Subject};
use skiff_api::{Key, Kind, Object};

use crate::controllers::{Controller, Reconciliation, keys_of};
use crate::policy::backup::clones::{self, CLONE_OF};
use crate::{Draft, Stamper, State};

pub(crate) const CONTROLLER: Controller = Controller {
    name: "clone-bindings",
    wakes: |state, change| match change.key().kind {
        Kind::RoleBinding => copies(state),
        _ => Vec::new(),
    },
    resync: copies,
    reconcile,
};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Binding {
    role_ref: RoleRef,
    subjects: Vec<Subject>,
}

impl Binding {
    fn of(object: &Object) -> Self {
        serde_json::from_slice(object.body()).unwrap_or_default()
    }
}

fn is_copy(binding: &&Object) -> bool {
    binding.meta().labels.get(CLONE_OF).is_some()
}

fn copies(state: &State) -> Vec<Key> {
    keys_of(state.list(Kind::RoleBinding, None).filter(is_copy))
}

fn reconcile(state: &State, key: &Key, _: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let copy = state.get(key).filter(is_copy);
    let Some((object, original)) = copy.zip(clones::original(state, &key.namespace)) else {
        return result;
    };
    let source = state.get(&Key::new(Kind::RoleBinding, original, &key.name));
    let source = source.map(Binding::of).unwrap_or_default();
    let copy = Binding::of(object);
    let stays = |subject: &&Subject| {
        let namespace = subject.namespace.as_deref().unwrap_or(&key.namespace);
        let is_own = subject.kind == "ServiceAccount" && *namespace == *key.namespace;
        is_own || (source.role_ref == copy.role_ref && source.subjects.contains(subject))
    };
    let subjects: Vec<_> = copy.subjects.iter().filter(stays).collect();
    if subjects.len() < copy.subjects.len() {
        result.change(Draft::of(object).with("subjects", json!(subjects)));
    }
    result
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::controllers::world::World;

    fn binding(namespace: &str, labels: &Value, role: &str, users: &[&str]) -> Value {
        let users = users.iter().map(|name| json!({"kind": "User", "name": name}));
        let own = json!({"kind": "ServiceAccount", "name": "app", "namespace": namespace});
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
            "metadata": {"name": "team", "namespace": namespace, "labels": labels},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
            "subjects": users.chain([own]).collect::<Vec<_>>()})
    }

    #[test]
    fn a_user_keeps_a_copied_binding_only_while_the_original_has_it() {
        let (copied, own) = (json!({CLONE_OF: "shop"}), json!({}));
        let all = "ann bob app";
        let cases = [
            ("unchanged", &copied, Some(("edit", vec!["ann", "bob"])), all),
            ("one removed", &copied, Some(("edit", vec!["ann", "eve"])), "ann app"),
            ("another role", &copied, Some(("view", vec!["ann", "bob"])), "app"),
            ("deleted", &copied, None, "app"),
            ("made in the clone", &own, None, all),
        ];
        for (name, labels, original, expected) in cases {
            let mut world = World::new(1);
            for (name, labels) in [("shop", &own), ("pr", &copied)] {
                world.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}}));
            }
            if let Some((role, users)) = original {
                world.put(binding("shop", &own, role, &users));
            }
            let copy = world.put(binding("pr", labels, "edit", &["ann", "bob"]));
            world.settle();
            let left = Binding::of(world.state.get(copy.key()).unwrap()).subjects;
            let left: Vec<_> = left.into_iter().map(|subject| subject.name).collect();
            assert_eq!(left.join(" "), expected, "{name}");
        }
    }
}
