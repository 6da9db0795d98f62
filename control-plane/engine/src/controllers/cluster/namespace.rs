//! The namespace controller: gives each namespace its default ServiceAccount and a copy of the cluster's CA
//! certificates. Deletes the contents of a terminating namespace, and removes the namespace once it is empty.
//! Deletes a clone when it expires.

mod conditions;

use std::time::Duration;

use skiff_api::identity::ROOT_CA;
use skiff_api::{Key, Kind, Millis, Object};

pub use self::conditions::ExtensionContent;
use crate::admit;
use crate::controllers::workloads::workload::is_deleted;
use crate::controllers::{Controller, Reconciliation, all, delete, keys_of};
use crate::object::timestamp::delay_end;
use crate::policy::backup::clones;
use crate::policy::extension::ExtensionApi;
use crate::policy::service_account::{DEFAULT as ACCOUNT, TRUST, copy_trust};
use crate::state::State;
use crate::state::apply::Change;
use crate::state::command::Write;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;

/// The finalizer in a namespace's `spec` that blocks removal until its contents are deleted.
const CONTENT: &str = "kubernetes";

/// Pods and what creates them. All else stays until the pods are gone, because they, and the controllers of their
/// finalizers, need their policies, accounts and configuration until then.
const FIRST: [Kind; 8] = [
    Kind::Pod,
    Kind::ReplicaSet,
    Kind::ReplicationController,
    Kind::Deployment,
    Kind::StatefulSet,
    Kind::DaemonSet,
    Kind::Job,
    Kind::CronJob,
];

/// The maximum number of objects deleted by one command. The next pass continues.
const BURST: usize = 500;

/// The delay between a namespace's deletion timestamp (in whole seconds) and the deletion of its contents. `kubectl
/// delete -f` deletes the namespace first and then the objects in it, so without a delay it would fail on objects that
/// are already gone. Kubernetes waits five seconds.
const DELAY: Duration = Duration::from_secs(3);

pub(crate) const CONTROLLER: Controller =
    Controller { name: "namespace", wakes, resync: |state| all(state, Kind::Namespace), reconcile };

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let key = change.key();
    if key.kind == Kind::Namespace {
        return vec![key.clone()];
    }
    if (key.kind, &*key.name, &*key.namespace) == (Kind::ConfigMap, TRUST, "kube-system") {
        return all(state, Kind::Namespace);
    }
    if key.kind == Kind::APIService {
        return keys_of(
            state.list(Kind::Namespace, None).filter(|namespace| is_deleted(namespace)),
        );
    }
    let namespace = Key::cluster(Kind::Namespace, &key.namespace);
    let is_terminating = state.get(&namespace).is_some_and(is_deleted);
    let account = key.kind == Kind::ServiceAccount && change.now.is_none();
    if is_terminating || account || &*key.name == ROOT_CA { vec![namespace] } else { Vec::new() }
}

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    match state.get(key) {
        Some(namespace) if namespace.meta().deletion.is_some() => {
            empty(state, namespace, stamper, &mut result);
        }
        Some(namespace) => {
            if clones::is_clone(namespace) {
                expire(state, namespace, stamper, &mut result);
            }
            let account = Key::new(Kind::ServiceAccount, &key.name, ACCOUNT);
            if state.get(&account).is_none() {
                result.change(Draft::new(account.kind, &key.name, ACCOUNT, stamper));
            }
            result.writes.extend(copy_trust(state, &key.name, stamper));
        }
        None => {}
    }
    result
}

fn expire(state: &State, clone: &Object, stamper: &mut Stamper, result: &mut Reconciliation) {
    let mut draft = Draft::of(clone);
    clones::start_ignored_ttl(&mut draft, stamper.at());
    match clones::expiry(&draft.value) {
        Some(expiry) if expiry > stamper.at() => {
            result.requeue(expiry);
            result.change(draft);
        }
        Some(_) => result.writes.extend(delete(state, clone, stamper)),
        None => {}
    }
}

/// When the deletion of a terminating namespace's contents begins.
fn emptied_from(namespace: &Object, now: Millis) -> Option<Millis> {
    Some(delay_end(namespace.meta().deletion?.due, DELAY, now))
}

fn empty(state: &State, namespace: &Object, stamper: &mut Stamper, result: &mut Reconciliation) {
    let now = stamper.at();
    if let Some(begins) = emptied_from(namespace, now).filter(|begins| now < *begins) {
        return result.requeue(begins);
    }
    let content = || state.in_namespace(&namespace.key().name);
    let has_pods = has_pods(state, namespace);
    let due = content().filter(|object| !has_pods || FIRST.contains(&object.kind()));
    let deletions = due.filter_map(|object| delete(state, object, stamper));
    result.writes.extend(deletions.take(BURST));
    if !result.writes.is_empty() {
        return result.requeue(now);
    }
    let mut draft = Draft::of(namespace);
    let has_extensions = ExtensionApi::all(state).any(|api| api.stores_objects);
    if !has_extensions {
        ExtensionContent::default().set(draft.status_mut(), now);
    }
    conditions::set_remaining(draft.status_mut(), content(), now);
    if content().next().is_none() && (!has_extensions || ExtensionContent::is_gone(namespace)) {
        result.writes.extend(finalize(namespace, draft));
    } else {
        result.change(draft);
    }
}

fn has_pods(state: &State, namespace: &Object) -> bool {
    let mut pods = state.list(Kind::Pod, Some(&namespace.key().name));
    pods.next().is_some()
}

/// Removes the `kubernetes` finalizer from an empty namespace, and removes the namespace if no other finalizer remains.
fn finalize(namespace: &Object, mut draft: Draft) -> Option<Write> {
    let finalizers = draft.value.pointer_mut("/spec/finalizers");
    if let Some(finalizers) = finalizers.and_then(serde_json::Value::as_array_mut) {
        finalizers.retain(|finalizer| finalizer != CONTENT);
    }
    if admit::is_removable(&draft.clone().object()) {
        return Some(Write::remove(namespace));
    }
    draft.write()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::controllers::world::World;

    const HOUR: i64 = 3600;

    fn clone_with(ttl: &str) -> Value {
        let metadata = json!({"name": "c", "labels": {clones::CLONE_OF: "d"}, "annotations": {clones::TTL: ttl}});
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
    }

    fn lasts_until(world: &mut World, hours: i64) {
        let key = Key::cluster(Kind::Namespace, "c");
        world.wait(hours * HOUR - 60);
        assert!(!is_deleted(world.state.get(&key).unwrap()));
        world.wait(120);
        assert!(world.state.get(&key).is_none_or(is_deleted));
    }

    #[test]
    fn a_lifetime_counts_from_the_creation() {
        for ttl in ["36h", "1d12h"] {
            let mut world = World::new(1);
            world.create(Kind::Namespace, clone_with(ttl)).unwrap();
            world.now = world.now.after(Duration::from_secs(30 * 3600));
            lasts_until(&mut world, 6);
        }
    }

    #[test]
    fn a_lifetime_that_an_older_version_ignored_counts_from_the_upgrade() {
        let mut world = World::new(1);
        world.put(clone_with("1d12h"));
        world.now = world.now.after(Duration::from_secs(100 * 3600));
        world.settle();
        lasts_until(&mut world, 36);
    }
}
