//! The CustomResourceDefinition finalizer: when a definition is deleted, deletes its custom resources first and the
//! definition last.

use skiff_api::{Key, Kind};

use super::garbage;
use crate::admit;
use crate::controllers::workloads::workload::is_deleted;
use crate::controllers::{Controller, Reconciliation, all, delete};
use crate::kinds::CLEANUP;
use crate::state::State;
use crate::state::apply::Change;
use crate::state::command::Write;
use crate::state::defined::definition_key;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;

/// The maximum number of objects deleted by one command. The next pass continues.
const BURST: usize = 500;

pub(crate) const CONTROLLER: Controller = Controller {
    name: "definition",
    wakes,
    resync: |state| all(state, Kind::CustomResourceDefinition),
    reconcile,
};

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let key = change.key();
    let definition = match key.kind {
        Kind::CustomResourceDefinition => key.clone(),
        kind if kind.is_custom() => definition_key(kind),
        _ => return Vec::new(),
    };
    let is_terminating = state.get(&definition).is_some_and(is_deleted);
    is_terminating.then_some(definition).into_iter().collect()
}

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let Some(definition) = state.get(key).filter(|object| is_deleted(object)) else {
        return result;
    };
    let kind = definition.definition().map(|defined| defined.kind);
    let mut objects = kind.into_iter().flat_map(|kind| state.list(kind, None)).peekable();
    if objects.peek().is_some() {
        let deletions = objects.filter_map(|object| delete(state, object, stamper));
        result.writes.extend(deletions.take(BURST));
        result.requeue_if_written(stamper.at());
        return result;
    }
    // Garbage-collect the dependents of the custom resources now. Once the definition is gone, the garbage collector
    // cannot tell that an owner of this kind was deleted.
    if let Some(kind) = kind {
        result = garbage::dependents_of(state, kind, stamper);
    }
    if !result.writes.is_empty() {
        result.requeue_if_written(stamper.at());
        return result;
    }
    let mut draft = Draft::of(definition);
    draft.retain("finalizers", |finalizer| finalizer != CLEANUP);
    if admit::is_removable(&draft.clone().object()) {
        result.writes.push(Write::remove(definition));
    } else {
        result.change(draft);
    }
    result
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skiff_api::{Object, Revision};

    use super::*;
    use crate::state::command::Command;

    #[test]
    fn a_definition_is_deleted_after_its_objects_and_their_dependents() {
        let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "bolts.plan.test", "uid": "1", "finalizers": [CLEANUP],
                "deletionTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": 0},
            "spec": {"group": "plan.test", "scope": "Namespaced", "names": {"plural": "bolts", "kind": "Bolt"},
                "versions": [{"name": "v1", "served": true, "storage": true}]}});
        let definition = Object::from_value(definition).unwrap();
        let kind = definition.definition().unwrap().kind;
        let bolt = |name: &str| {
            let value = json!({"apiVersion": "plan.test/v1", "kind": "Bolt",
                "metadata": {"name": name, "namespace": "d", "uid": name}});
            Object::new(kind, value, None).unwrap()
        };
        let nut = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "nut", "namespace": "d",
            "uid": "n", "ownerReferences": [{"apiVersion": "plan.test/v1", "kind": "Bolt", "name": "a", "uid": "a"}]}});
        let nut = Object::from_value(nut).unwrap();
        let mut state =
            State::restore(Revision(1), [definition.clone(), bolt("a"), bolt("b"), nut]);
        assert_eq!(state.kinds().last(), Some(kind));
        // Removing the CRD has no effect until the controller has deleted its custom resources.
        let early =
            Command { term: 1, at: skiff_api::Millis(0), writes: vec![Write::remove(&definition)] };
        assert!(state.apply(&early).changes.is_empty());
        let mut stamper = Stamper::new(skiff_api::Millis(0), 7);
        let mut passes = 0;
        loop {
            let writes = reconcile(&state, definition.key(), &mut stamper).writes;
            if writes.is_empty() {
                break;
            }
            let command = Command { writes, ..early.clone() };
            assert_eq!(state.apply(&command).changes.len(), [2, 1, 1][passes]);
            passes += 1;
        }
        assert!(state.is_empty());
        // Creating a custom resource has no effect once its CRD is deleted.
        let late = Command { writes: vec![Write::create(bolt("c"))], ..early };
        assert!(state.apply(&late).changes.is_empty());
    }
}
