use serde_json::{Value, json};
use skiff_api::endpoints::{AWAITED, REPLICATED_VOLUMES};
use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::{Key, Kind, replicas};
use skiff_objects::{AnyObject as _, EndpointSlice, Parse as _};

use super::super::CONTROLLER;
use crate::Write;
use crate::controllers::world::{World, deployment};
use crate::policy::network::Settings;
use crate::policy::release::{COMPOSE_PROJECT, REVISION};

fn service(name: &str, annotations: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "namespace": "d", "labels": {COMPOSE_PROJECT: "shop"}, "annotations": annotations},
        "spec": {"clusterIP": "None", "selector": {"app": "web"}}})
}

/// `a` is a healthy pod of the first version, and `A` one of the second. Further letters make it (u)nhealthy, (l)ost,
/// (p)ending, (d)eleted, (e)nded, (h)eld by its release, or put it on a (f)ailed node.
fn pod(word: &str) -> Value {
    let (letter, marks) = word.split_at(1);
    let name = letter.to_lowercase();
    let version = if name == letter { "first" } else { "second" };
    let ready = if marks.contains(['u', 'l', 'p', 'e']) { "False" } else { "True" };
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "d", "labels": {"app": "web"}, "uid": name,
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": version, "uid": version, "controller": true}]},
        "spec": {"nodeName": "up"},
        "status": {"phase": "Running", "podIP": format!("10.0.0.{}", name.as_bytes()[0]),
            "conditions": [{"type": "Ready", "status": ready}], "containerStatuses": [{"started": !marks.contains('p')}]}});
    for mark in marks.chars() {
        match mark {
            'l' => pod["status"]["reason"] = "NodeLost".into(),
            'p' => pod["status"]["phase"] = "Pending".into(),
            'e' => pod["status"]["phase"] = "Succeeded".into(),
            'd' => pod["metadata"]["deletionTimestamp"] = "2026-11-28T00:00:30Z".into(),
            'h' => pod["metadata"]["annotations"] = json!({FIRST_ANSWER: "{}"}),
            'f' => pod["spec"]["nodeName"] = "down".into(),
            _ => {}
        }
    }
    pod
}

fn world(service: Value) -> (World, Key) {
    let mut world = World::new(1);
    world.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "down"}}));
    for (name, revision) in [("first", "1"), ("second", "2")] {
        world.put(json!({"apiVersion": "apps/v1", "kind": "ReplicaSet",
            "metadata": {"name": name, "namespace": "d", "annotations": {REVISION: revision}}}));
    }
    let key = world.create(Kind::Service, service).unwrap();
    (world, key)
}

/// Replaces the pods. Returns the listed ones, with `?` after those that are not ready, and the holders.
fn show(world: &mut World, service: &Key, pods: &str) -> (String, String) {
    world.apply(world.list(Kind::Pod).iter().map(Write::remove).collect());
    for word in pods.split_whitespace() {
        world.put(pod(word));
    }
    world.step(&CONTROLLER, service);
    let slice = world.list(Kind::EndpointSlice)[0].parse::<EndpointSlice>();
    let mut listed: Vec<String> = slice
        .endpoints()
        .iter()
        .map(|endpoint| {
            let mark = if endpoint.conditions().ready() { "" } else { "?" };
            format!("{}{mark}", endpoint.target_ref().name())
        })
        .collect();
    listed.sort();
    let holders = slice.metadata().annotations().text(replicas::HOLDERS);
    (listed.join(" "), holders.to_owned())
}

fn addresses(world: &World, service: &Key) -> Vec<std::net::Ipv4Addr> {
    let service = world.value(service);
    replicas::addresses(service.metadata().annotations().text(replicas::ADDRESSES))
}

#[test]
fn the_fittest_pods_are_behind_a_name() {
    // The pods, and which are behind a name with addresses, one of version 0.3.0, and a host name.
    let cases = [
        ("a lost one is the last", "al", ["a", "a", "a?"]),
        ("its replacement starts", "al bp", ["a b?", "a b", "a? b?"]),
        ("its replacement runs", "al bu", ["b", "b", "b"]),
        ("a lost one beside a healthy one", "al b", ["b", "b", "b"]),
        ("a lost one that is deleted", "ald b", ["b", "b", "b"]),
        ("one that gets no replacement", "auf b", ["b", "b", "b"]),
        ("an unhealthy one is the last", "au", ["a", "a", "a"]),
        ("its release holds it back", "auh", ["a", "a", "a?"]),
        ("it has not opened its port", "ap", ["a", "a", "a?"]),
        ("beside a healthy one", "au b", ["a? b", "a b", "a? b"]),
        ("one that may still send data", "aed", ["a?", "", ""]),
    ];
    let mut former = service("web", json!({}));
    former["spec"]["publishNotReadyAddresses"] = true.into();
    let services =
        [service("web", json!({replicas::COUNT: "1"})), former, service("web", json!({}))];
    for (case, pods, expected) in cases {
        let found = services.clone().map(|service| {
            let (mut world, key) = world(service);
            show(&mut world, &key, pods).0
        });
        assert_eq!(found, expected, "{case}");
    }
}

#[test]
fn a_pod_keeps_its_address_until_a_successor_is_healthy() {
    let steps = [
        ("no pod yet", 2, "", ","),
        ("both start", 2, "ap bp", "a,b"),
        ("one is unhealthy", 2, "au b", "a,b"),
        ("it is lost", 2, "al b", ",b"),
        ("and replaced", 2, "al b c", "c,b"),
        ("its node returns", 2, "a b c", "c,b"),
        ("a new version starts", 2, "b c Du", "c,b"),
        ("it is healthy", 2, "b c D", "d,b"),
        ("so is the second", 2, "b D E", "d,e"),
        ("scaled up", 3, "D E F", "d,e,f"),
        ("scaled down", 2, "Dd E F", "f,e"),
        ("stopped", 0, "", ","),
    ];
    let (mut world, key) = world(service("web", json!({replicas::COUNT: "2"})));
    let first = addresses(&world, &key);
    let scaled = world.put(deployment("web", 2, "web:1")).key().clone();
    for (step, scale, pods, holders) in steps {
        world.change(&scaled, |value| value["spec"]["replicas"] = scale.into());
        assert_eq!(show(&mut world, &key, pods).1, holders, "{step}");
    }
    let last = addresses(&world, &key);
    assert_eq!((&last[..2], last.len()), (&first[..], 3));
}

#[test]
fn addresses_are_allocated_once_and_a_full_range_is_refused() {
    let mut world = World::new(1);
    let ranges = ["10.42.0.0/16", "10.43.0.0/24"].map(|range| range.parse().unwrap());
    let config = Settings::new(ranges[0], ranges[1]).unwrap().config_map(&mut world.stamper());
    world.apply(vec![config.create()]);
    let asking = |name, count| {
        service(name, json!({replicas::COUNT: count, replicas::ADDRESSES: "10.43.0.1"}))
    };
    let large = world.create(Kind::Service, asking("large", "250")).unwrap();
    let refusal = world.create(Kind::Service, asking("small", "5")).unwrap_err();
    assert!(refusal.contains("is full, and lacks 2 address"), "{refusal}");
    let small = world.create(Kind::Service, asking("small", "3")).unwrap();
    let before = addresses(&world, &small);
    let all: std::collections::BTreeSet<_> =
        addresses(&world, &large).into_iter().chain(before.clone()).collect();
    assert_eq!(all.len(), 253);
    assert!(!all.contains(&[10, 43, 0, 1].into()), "a client cannot choose an address");
}

fn slice(world: &World) -> EndpointSlice {
    world.list(Kind::EndpointSlice)[0].parse()
}

#[test]
fn a_pod_that_was_ready_when_its_node_went_silent_still_serves() {
    for (reason, expected) in [("NodeNotReady", true), ("ContainersNotReady", false)] {
        let (mut world, key) = world(service("web", json!({})));
        let mut pod = pod("auf");
        pod["status"]["conditions"][0]["reason"] = reason.into();
        world.put(pod);
        world.step(&CONTROLLER, &key);
        let slice = Value::from(slice(&world));
        let conditions = json!({"ready": false, "serving": expected, "terminating": false});
        assert_eq!(slice["endpoints"][0]["conditions"], conditions);
    }
}

#[test]
fn a_slice_is_awaited_anew_with_each_change_of_a_workload_that_wants_pods() {
    let (mut world, key) = world(service("web", json!({})));
    let mut found = Vec::new();
    for (generation, replicas) in [(1, 1), (2, 1), (3, 0)] {
        world.put(json!({"apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": "web", "namespace": "d", "generation": generation}, "spec": {"replicas": replicas}}));
        world.step(&CONTROLLER, &key);
        found.push(slice(&world).metadata().annotations().text(AWAITED).to_owned());
    }
    assert_eq!(found, ["1", "2", ""]);
}

#[test]
fn a_slice_names_the_replicated_volumes_of_its_pods() {
    let (mut world, key) = world(service("web", json!({})));
    let replicated =
        json!({"csi": {"driver": skiff_api::volume::replicated::DRIVER, "volumeHandle": "pvc-1"}});
    for (name, mut spec) in [("a", replicated), ("b", json!({"local": {"path": "/data"}}))] {
        spec["claimRef"] = json!({"namespace": "d", "name": name, "uid": name});
        world.put(json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}));
        world.put(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": name, "namespace": "d", "uid": name}, "spec": {"volumeName": name}}));
        let mut pod = pod(name);
        pod["spec"]["volumes"] =
            json!([{"name": "data", "persistentVolumeClaim": {"claimName": name}}]);
        world.put(pod);
    }
    world.step(&CONTROLLER, &key);
    assert_eq!(slice(&world).metadata().annotations().text(REPLICATED_VOLUMES), "a/pvc-1");
}
