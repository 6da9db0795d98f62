//! A kopf operator and a kube-rs controller manage a custom resource while three servers fail in turn. Each operator
//! logs its events to a file, as lines of `NAME TYPE REVISION CREW`.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::runtime::controller::{Action, Controller};
use kube::runtime::watcher::{Config, Event, watcher};
use kube::runtime::{WatchStreamExt, reflector};
use kube::{Api, Client, Resource, ResourceExt};
use serde_json::json;
use skiff_tests::api::Call;
use skiff_tests::clients::{fixture, installed};
use skiff_tests::cluster::{Cluster, UP_MAX};
use skiff_tests::compatibility::assert_working;
use skiff_tests::process::Process;
use skiff_tests::wait;

const BOATS: &str = "/apis/example.com/v1/namespaces/default/boats";
const OPERATORS: [&str; 2] = ["kopf", "kube-rs"];
/// Number of updates to each test resource (a "boat"). One server is down during the middle third of the updates.
const CHANGES: u64 = 9;
/// Interval between two updates.
const PACE: Duration = Duration::from_millis(400);
/// Timeout for an operator to react. kube-rs backs off for up to a minute before it restarts a watch.
const REACT_MAX: Duration = Duration::from_secs(120);

/// Injects each of four faults once, and repeats them until `$SKIFF_OPERATOR_SECONDS` have passed.
#[test]
fn operators_miss_no_event_and_get_none_twice() {
    let seconds = std::env::var("SKIFF_OPERATOR_SECONDS");
    let seconds = seconds.map_or(0, |text| text.parse().expect("a number of seconds"));
    let mut cluster = Cluster::servers(3);
    cluster.skiff("apply -f tests/clients/harbour/crds").ok();
    (0..3).for_each(|server| ask(&cluster, server, &Call::get(BOATS), &[200], ""));
    let mut kopf = Command::new(installed("python/bin/python"));
    kopf.args(["-Bm", "kopf", "run", "--standalone", "--all-namespaces"])
        .arg(fixture("kopf_operator.py"))
        .env("KUBECONFIG", cluster.kubeconfig_of(0))
        .current_dir(cluster.temp_dir());
    let _kopf = Process::start("kopf", &mut kopf, cluster.temp_dir());
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let notes = File::create(cluster.temp_dir().join("kube-rs.events")).expect("create a file");
    runtime.spawn(control(cluster.kubeconfig_of(1), notes));

    let began = Instant::now();
    for round in (0..).take_while(|round| *round < 4 || began.elapsed().as_secs() < seconds) {
        life_of_a_boat(&mut cluster, round);
        println!("{:.0?}: boat {round} is gone", began.elapsed());
    }
    for operator in OPERATORS {
        judge(operator, &events(&cluster, operator));
    }
    assert_working(
        "Operators on kopf 1.45 and kube-rs 5.0",
        &["own a custom kind while servers restart and the leader changes"],
    );
}

fn life_of_a_boat(cluster: &mut Cluster, round: usize) {
    let victim = (round % 4).checked_sub(1).unwrap_or_else(|| cluster.leader());
    let (server, name) = ((victim + 1) % 3, format!("b{round}"));
    let path = format!("{BOATS}/{name}");
    let owned = Call::get(&format!("/api/v1/namespaces/default/configmaps/{name}"));
    let reconciled = |cluster: &Cluster, crew: u64| {
        let status = json!({"python": crew, "rust": crew}).to_string();
        ask(cluster, server, &Call::get(&path), &[200], &status);
        ask(cluster, server, &owned, &[200], &format!(r#""crew":"{crew}""#));
    };
    let boat = json!({"apiVersion": "example.com/v1", "kind": "Boat",
        "metadata": {"name": name}, "spec": {"crew": 0}});
    ask(cluster, server, &Call::post(BOATS, &boat), &[201, 409], "");
    reconciled(cluster, 0);
    for crew in 1..=CHANGES {
        let change = Call::merge(&path, &json!({"spec": {"crew": crew}}));
        ask(cluster, server, &change, &[200], "");
        match crew {
            3 if round % 3 == 2 => drop(cluster.process(victim).terminate(UP_MAX)),
            3 => cluster.process(victim).kill(),
            6 => cluster.start_server_again(victim),
            _ => wait::pause(PACE),
        }
    }
    cluster.wait_for_server(victim);
    reconciled(cluster, CHANGES);
    ask(cluster, server, &Call::delete(&path), &[200, 404], "");
    ask(cluster, server, &owned, &[404], "");
    for operator in OPERATORS {
        wait::until(&format!("{operator} sees {name} go"), REACT_MAX, || {
            let events = events(cluster, operator);
            events.find(&format!("{name} DELETED")).ok_or(events)
        });
    }
}

/// Repeats a request until the response has one of `statuses` and its body contains `words`.
fn ask(cluster: &Cluster, server: usize, call: &Call, statuses: &[u16], words: &str) {
    let api = cluster.api_of(server);
    wait::until(&format!("{call:?}: {statuses:?} {words}"), REACT_MAX, || {
        let answer = api.try_send(call)?;
        let body = answer.json().to_string();
        let good = statuses.contains(&answer.status) && body.contains(words);
        good.then_some(()).ok_or(body)
    });
}

fn events(cluster: &Cluster, operator: &str) -> String {
    fs::read_to_string(cluster.temp_dir().join(format!("{operator}.events"))).unwrap_or_default()
}

/// Checks an operator's event log: revisions must increase, and no update may be missing. A relist, as after `410
/// Gone`, may skip updates but must never go back.
fn judge(operator: &str, events: &str) {
    let (mut last_revision, mut last_crew) = (0, 0);
    for line in events.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let [revision, crew] = [2, 3].map(|at| words[at].parse::<u64>().expect("a number"));
        let follows = match words[1] {
            "LISTED" => revision >= last_revision,
            _ => revision > last_revision && (last_crew..=last_crew + 1).contains(&crew),
        };
        assert!(follows, "{operator}: `{line}` is out of turn:\n{events}");
        (last_revision, last_crew) = (revision, if words[1] == "DELETED" { 0 } else { crew });
    }
    let (all, listed) = (events.lines().count(), events.matches("LISTED").count());
    println!("{operator}: {all} events, {listed} of them from lists");
}

fn kind() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("example.com", "v1", "Boat"))
}

async fn control(kubeconfig: PathBuf, mut notes: File) {
    let kubeconfig = kube::config::Kubeconfig::read_from(kubeconfig).expect("a kubeconfig");
    let client = Client::try_from(kubeconfig).expect("a client");
    let note = move |event: &Event<DynamicObject>| {
        let (word, boat) = match event {
            Event::InitApply(boat) => ("LISTED", boat),
            Event::Apply(boat) => ("APPLIED", boat),
            Event::Delete(boat) => ("DELETED", boat),
            Event::Init | Event::InitDone => return,
        };
        let (name, revision) = (boat.name_any(), boat.resource_version().unwrap_or_default());
        let line = format!("{name} {word} {revision} {}\n", boat.data["spec"]["crew"]);
        notes.write_all(line.as_bytes()).expect("note an event");
    };
    let cache = reflector::store::Writer::new(kind());
    let reader = cache.as_reader();
    let boats = watcher(Api::all_with(client.clone(), &kind()), Config::default());
    let boats = boats.inspect_ok(note).reflect(cache).applied_objects();
    Controller::for_stream_with(boats, reader, kind())
        .run(reconcile, |_, _, _| Action::requeue(PACE), Arc::new(client))
        .for_each(|_| async {})
        .await;
}

/// The kube-rs reconciler. Copies `spec.crew` of a boat (the test's custom resource) to the boat's status and to a
/// ConfigMap that the boat owns.
async fn reconcile(boat: Arc<DynamicObject>, client: Arc<Client>) -> kube::Result<Action> {
    let (name, crew) = (boat.name_any(), &boat.data["spec"]["crew"]);
    let manager = PatchParams::apply("kube-rs");
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"crew": crew.to_string()},
        "metadata": {"name": name, "ownerReferences": [boat.controller_owner_ref(&kind())]}});
    let maps = Api::<ConfigMap>::default_namespaced(Client::clone(&client));
    maps.patch(&name, &manager, &Patch::Apply(map)).await?;
    let status = json!({"apiVersion": "example.com/v1", "kind": "Boat", "status": {"rust": crew}});
    let boats = Api::<DynamicObject>::default_namespaced_with(Client::clone(&client), &kind());
    boats.patch_status(&name, &manager, &Patch::Apply(status)).await?;
    Ok(Action::await_change())
}
