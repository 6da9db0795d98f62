use serde_json::{Value, json};
use skiff_api::{Key, Kind, Millis, Object};

use crate::admit::{DeleteOptions, Deletion, Propagation, Request, delete};
use crate::controllers::world::{World, deployment};
use crate::state::command::Write;
use crate::state::stamp::Stamp;

/// Stores an object described by `text`. `b<a,x!` means that `b` is owned by `a` and `x`; the `!` sets
/// `blockOwnerDeletion`.
fn put(world: &mut World, text: &str) {
    let (name, owners) = text.split_once('<').unwrap_or((text, ""));
    let owners: Vec<Value> = owners
        .split(',')
        .filter(|owner| !owner.is_empty())
        .map(|owner| {
            let name = owner.trim_end_matches('!');
            json!({"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": format!("u-{name}"),
                "blockOwnerDeletion": owner.ends_with('!')})
        })
        .collect();
    world.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata":
        {"name": name, "namespace": "d", "uid": format!("u-{name}"), "ownerReferences": owners}}));
}

fn key(name: &str) -> Key {
    Key::new(Kind::ConfigMap, "d", name)
}

/// Deletes an object with the given propagation policy, as a user request would.
fn ask(world: &mut World, key: &Key, propagation: Propagation) {
    let old = world.state.get(key).unwrap().clone();
    let stamp = Stamp::draw(&mut world.stamper());
    let options = DeleteOptions { propagation: Some(propagation), ..DeleteOptions::default() };
    let request = Request {
        state: &world.state,
        stamp,
        user: "user",
        writer: crate::admit::ownership::Writer::Skiff,
        custom: None,
    };
    let write = match delete(&old, &options, &request).unwrap() {
        Deletion::Now => Write::remove(&old),
        Deletion::Mark(new) => Write::replace(&old, new),
        Deletion::Unchanged(_) => return,
    };
    world.apply(vec![write]);
}

fn left(world: &World) -> String {
    let names = world.list(Kind::ConfigMap).into_iter().map(|object| {
        let owners: Vec<String> =
            object.meta().owners.iter().map(|owner| owner.name.to_string()).collect();
        let owners =
            if owners.is_empty() { String::new() } else { format!("<{}", owners.join(",")) };
        format!("{}{owners}", object.key().name)
    });
    names.collect::<Vec<_>>().join(" ")
}

#[test]
fn dependents_follow_their_owners() {
    use Propagation::{Background, Foreground, Orphan};
    let cases = [
        // Columns: case name, initial objects, propagation policy for deleting `a`, remaining objects.
        ("a dependent follows", "a b<a", Background, ""),
        ("a chain follows", "a b<a c<b", Background, ""),
        ("another owner keeps it", "a x b<a,x", Background, "b<x x"),
        ("a stranger stays", "a b<a c", Background, "c"),
        ("an orphan stays", "a b<a c<b", Orphan, "b c<b"),
        ("in the foreground all go", "a b<a! c<b!", Foreground, ""),
        ("in the foreground another owner keeps it", "a x b<a!,x", Foreground, "b<x x"),
        ("a circle goes", "a<c! b<a! c<b!", Foreground, ""),
        ("so does one with a tail", "a<b! b<a! c<b! d<c!", Foreground, ""),
        ("its own owner goes", "a<a!", Foreground, ""),
    ];
    for (name, objects, how, expected) in cases {
        let mut world = World::new(1);
        for text in objects.split(' ') {
            put(&mut world, text);
        }
        world.settle();
        ask(&mut world, &key("a"), how);
        world.settle();
        assert_eq!(left(&world), expected, "{name}");
    }
}

#[test]
fn a_dependent_created_for_a_deleted_owner_is_collected() {
    let mut world = World::new(1);
    put(&mut world, "b<a");
    world.settle();
    assert_eq!(left(&world), "");
}

#[test]
fn owners_of_unknown_api_groups_are_ignored() {
    let owner = |version: &str, kind: &str| json!({"apiVersion": version, "kind": kind, "name": "web", "uid": "u-web"});
    let cases = [
        // Columns: a reference to a missing owner, whether the dependent is garbage-collected.
        (owner("v1", "Service"), true),
        (owner("apps/v1", "Deployment"), true),
        (owner("serving.knative.dev/v1", "Service"), false),
        (owner("apps.kruise.io/v1alpha1", "ReplicaSet"), false),
        (owner("example.com/v1", "Widget"), false),
        (owner("v1", "Deployment"), false),
    ];
    for (owner, goes) in cases {
        let mut world = World::new(1);
        world.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata":
            {"name": "a", "namespace": "d", "uid": "u-a", "ownerReferences": [owner]}}));
        world.settle();
        world.run_all();
        assert_eq!(world.list(Kind::ConfigMap).is_empty(), goes, "{owner}");
    }
}

#[test]
fn a_deployment_in_foreground_deletion_outlives_its_pods() {
    let mut world = World::new(1);
    let web = world.put(deployment("web", 2, "one"));
    world.settle();
    world.run_all();
    world.settle();
    ask(&mut world, web.key(), Propagation::Foreground);
    world.settle();
    let count = |world: &World, kind| world.list(kind).len();
    assert_eq!(count(&world, Kind::Deployment), 1);
    assert_eq!(count(&world, Kind::ReplicaSet), 1);
    assert!(world.list(Kind::Pod).iter().all(|pod| pod.meta().deletion.is_some()));
    world.reap();
    world.settle();
    assert_eq!(count(&world, Kind::Pod), 0);
    assert_eq!(count(&world, Kind::ReplicaSet), 0);
    assert_eq!(count(&world, Kind::Deployment), 0);
}

#[test]
fn a_change_enqueues_the_affected_objects() {
    let mut world = World::new(1);
    for text in ["a", "b<a", "c"] {
        put(&mut world, text);
    }
    let a = world.state.get(&key("a")).unwrap().clone();
    let writes = vec![Write::remove(&a)];
    let changes = world.state.apply(&crate::Command { term: 1, at: Millis(0), writes }).changes;
    assert_eq!(super::wakes(&world.state, &changes[0]), [key("b")]);
}

#[test]
fn deleting_a_namespace_deletes_its_contents() {
    let mut world = World::new(1);
    put(&mut world, "a");
    world.put(deployment("web", 2, "one"));
    world.settle();
    world.run_all();
    world.settle();
    assert_eq!(world.list(Kind::ServiceAccount).len(), 1, "its default one");
    let namespace = Key::cluster(Kind::Namespace, "d");
    world.change(&namespace, |d| d["spec"]["finalizers"] = json!(["kubernetes"]));
    ask(&mut world, &namespace, Propagation::Background);
    world.now = world.settle().unwrap();
    assert_eq!(world.list(Kind::Deployment).len(), 1, "not at once");
    world.settle();
    let left =
        [Kind::Deployment, Kind::Pod, Kind::ServiceAccount].map(|kind| world.list(kind).len());
    assert_eq!(left, [0, 2, 1], "stopping pods keep what they use");
    world.reap();
    world.settle();
    let kinds: Vec<Kind> = world.state.objects().map(Object::kind).collect();
    assert_eq!(kinds, [Kind::Node]);
}

#[test]
fn a_pod_that_a_finalizer_keeps_also_keeps_the_rest_of_its_namespace() {
    let mut world = World::new(1);
    let metadata = json!({"name": "p", "namespace": "d", "finalizers": ["a/b"]});
    let pod =
        world.put(json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {}}));
    world.settle();
    let namespace = Key::cluster(Kind::Namespace, "d");
    world.change(&namespace, |d| d["spec"]["finalizers"] = json!(["kubernetes"]));
    ask(&mut world, &namespace, Propagation::Background);
    world.wait(60);
    let deletion = world.state.get(pod.key()).unwrap().meta().deletion;
    assert!(deletion.unwrap().grace.is_zero(), "nothing runs");
    assert_eq!(world.list(Kind::ServiceAccount).len(), 1);
    world.apply(vec![crate::Write::remove(&world.list(Kind::Pod)[0])]);
    world.settle();
    assert!(world.state.get(&namespace).is_none());
}

#[test]
fn an_object_of_another_namespace_blocks_no_deletion() {
    let mut world = World::new(1);
    put(&mut world, "a");
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "a", "uid": "u-a", "blockOwnerDeletion": true});
    world.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "e"}}));
    world.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata":
        {"name": "b", "namespace": "e", "finalizers": ["a/b"], "ownerReferences": [owner]}}));
    ask(&mut world, &key("a"), Propagation::Foreground);
    world.settle();
    assert!(world.state.get(&key("a")).is_none());
}
