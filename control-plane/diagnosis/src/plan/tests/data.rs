//! Tests of what protects data: the risks and the advice for it, its daily points, and the findings about its backups.

use std::time::Duration;

use skiff_api::finding::Cause;
use skiff_engine::policy::backup::daily::{self, Failure};
use skiff_engine::policy::backup::release_points::{Points, ReleasePoint};
use skiff_engine::policy::release::{self, COMPOSE_PROJECT, LABEL, Outcome, Release};

use super::*;
use crate::risks::{self, Data, Lack};
use crate::status;
use crate::tests::key;

const HOUR: u64 = 3600;
const RECORD_NAME: &str = "releases.shop";

type Change = fn(&mut World);

fn with_database(class: &str) -> World {
    let mut world = World::new();
    add_database(&mut world, class);
    world
}

fn fail(world: &mut World, node: &str) {
    let conditions = json!([{"type": "Ready", "status": "Unknown"}]);
    world.put(Kind::Node, node, json!({"status": {"conditions": conditions}}));
}

fn volume(world: &World) -> Value {
    world.viewer.state.list(Kind::PersistentVolume, None).next().unwrap().to_value()
}

fn fail_holder(world: &mut World) {
    let volume = volume(world);
    fail(world, skiff_api::volume::node(&volume).unwrap());
}

fn findings(world: &World, only: Option<&str>, cause: Cause) -> Vec<String> {
    let all = status::survey(world.context(), only).findings.into_iter().map(|entry| entry.finding);
    let own = all.filter(|finding| finding.cause == cause && finding.is_problem());
    own.map(|finding| format!("{} {}", finding.evidence, finding.remedy)).collect()
}

#[test]
fn data_is_kept_only_if_a_ready_machine_has_all_of_it() {
    let stale: Change = |world| {
        change_record(world, |record| {
            record.copies.values_mut().for_each(|copy| copy.state = CopyState::Stale);
        });
    };
    let cases: [(&str, &str, Change, &str, Data); 4] = [
        ("the other copy", "replicated", |_| {}, "n1", Data::Kept),
        ("its machine is down", "replicated", |world| fail(world, "n2"), "n1", Data::Unknown),
        ("no copy is in sync", "replicated", stale, "n3", Data::Unknown),
        ("the only holder is down", "local", fail_holder, "", Data::Unknown),
    ];
    for (name, class, change, machine, expected) in cases {
        let mut world = with_database(class);
        change(&mut world);
        let volume = volume(&world);
        let holder = skiff_api::volume::node(&volume).filter(|_| class == "local");
        let losses = risks::assess(world.context(), None, &world.limits()).losses;
        let is_asked = |lost: &str| lost.starts_with(machine) && Some(lost) != holder;
        let loss = losses.iter().find(|loss| loss.machine.as_deref().is_some_and(is_asked));
        assert_eq!(loss.unwrap().data, expected, "{name}");
    }
}

#[test]
fn the_advice_fits_the_number_of_machines() {
    let cases: [(&str, usize, usize, usize, &[Lack]); 6] = [
        ("one machine", 1, 1, 1, &[]),
        ("a second one without a server", 2, 1, 1, &[Lack::OneServer, Lack::OneCopy]),
        ("a second server that does not vote", 2, 2, 1, &[Lack::OneCopy]),
        ("two voters", 2, 2, 2, &[]),
        ("a third machine without a server", 3, 2, 1, &[Lack::OneServer, Lack::OneCopy]),
        ("three voters", 3, 3, 3, &[Lack::OneCopy]),
    ];
    for (name, machines, servers, voters, expected) in cases {
        let mut world = World::new();
        let names = || ["n1", "n2", "n3"].into_iter().map(str::to_owned);
        for node in names().skip(machines) {
            world.apply(Kind::Node, &node, Value::Null);
        }
        add_database(&mut world, "local");
        let observed = &mut world.recording.observed;
        observed.voters = names().take(voters).map(|name| (name, true)).collect();
        observed.server_addresses =
            names().take(servers).map(|name| (name, String::new())).collect();
        let mut lacks: Vec<_> =
            risks::missing(world.context(), None).iter().map(|lack| lack.kind).collect();
        lacks.retain(|lack| [Lack::OneServer, Lack::OneCopy].contains(lack));
        assert_eq!(lacks, expected, "{name}");
    }
}

#[test]
fn a_site_that_writes_files_is_not_told_to_run_twice() {
    for is_read_only in [false, true] {
        let mut world = with_database("local");
        let mount = json!({"name": "v", "mountPath": "/v", "readOnly": is_read_only});
        let spec = json!({"containers": [{"name": "c", "image": "one", "volumeMounts": [mount]}]});
        world.apply(Kind::Deployment, "db", json!({"spec": {"template": {"spec": spec}}}));
        let service = json!({"selector": {"app": "db"}, "ports": [{"port": 80}]});
        world.put(Kind::Service, "db", json!({"spec": service}));
        let backend = json!({"service": {"name": "db", "port": {"number": 80}}});
        world.apply(Kind::Ingress, "db", json!({"spec": {"defaultBackend": backend}}));
        let all = risks::missing(world.context(), None);
        assert_eq!(all.iter().any(|lack| lack.kind == Lack::OneReplica), is_read_only);
    }
}

fn back_up(world: &mut World, location: &str, hours_ago: u64) {
    let time = world.context().now.before(Duration::from_secs(hours_ago * HOUR)).rfc3339();
    let annotations = json!({"skiff.io/last-backup": location, "skiff.io/last-backup-at": time});
    let name = skiff_api::json::name(&volume(world)).to_owned();
    world.put(Kind::PersistentVolume, &name, json!({"metadata": {"annotations": annotations}}));
}

fn back_up_to_node(world: &mut World, is_own: bool) {
    let mut copy = json!({"spec": volume(world)["spec"]});
    copy["spec"]["claimRef"] = Value::Null;
    if !is_own {
        let own = skiff_api::volume::node(&copy).unwrap();
        let other = if own == "n1" { "\"n2\"" } else { "\"n1\"" };
        copy = serde_json::from_str(&copy.to_string().replace(&format!("{own:?}"), other)).unwrap();
    }
    back_up(world, "pv/zcopy", 1);
    world.put(Kind::PersistentVolume, "zcopy", copy);
}

fn annotate(world: &mut World, kind: Kind, name: &str, key: &str, value: &str) {
    world.put(kind, name, json!({"metadata": {"annotations": {key: value}}}));
}

#[test]
fn a_week_without_a_backup_elsewhere_is_a_finding() {
    #[rustfmt::skip]
    let cases: [(&str, u64, Change, bool); 8] = [
        ("new data", 6, |_| {}, false),
        ("no backup", 7, |_| {}, true),
        ("a bucket", 30, |world| back_up(world, "s3://b/k", 167), false),
        ("an old backup", 30, |world| back_up(world, "s3://b/k", 169), true),
        ("another machine", 30, |world| back_up_to_node(world, false), false),
        ("its own machine", 30, |world| back_up_to_node(world, true), true),
        ("excluded", 30, |world| annotate(world, Kind::PersistentVolumeClaim, "data", "skiff.io/backup", "false"), false),
        ("another tool", 30, |world| annotate(world, Kind::Namespace, "d", "skiff.io/external-backups", "true"), false),
    ];
    for (name, days, change, expected) in cases {
        let mut world = with_database("local");
        world.wait(days * 24 * HOUR);
        change(&mut world);
        for only in [None, Some("d")] {
            let found = findings(&world, only, Cause::NotBackedUp);
            assert_eq!(found.len(), usize::from(expected), "{name}");
            assert!(found.iter().all(|text| text.contains("skiff backup schedule")), "{found:?}");
        }
    }
}

#[test]
fn a_project_s_host_path_is_without_a_backup() {
    let mut world = World::new();
    let spec = json!({"volumes": [{"name": "v", "hostPath": {"path": "/srv/data"}}],
        "containers": [{"name": "c", "image": "i:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]});
    world.apply(Kind::Deployment, "web", workload("web", 1, spec));
    world.wait(7 * 24 * HOUR);
    assert_eq!(findings(&world, None, Cause::NotBackedUp), [""; 0]);
    world.put(Kind::Deployment, "web", json!({"metadata": {"labels": {COMPOSE_PROJECT: "shop"}}}));
    assert!(findings(&world, None, Cause::NotBackedUp)[0].contains("/srv/data"));
}

fn release(world: &mut World, namespace: &str, skips_daily_points: bool) {
    let namespace = namespace.to_owned();
    let time = world.context().now.rfc3339();
    let outcome = Outcome::Succeeded;
    let first = Release { number: 1, namespace, time, outcome, ..Release::default() };
    let data = release::Record { items: vec![first], skips_daily_points }.to_data();
    let record = json!({"metadata": {"labels": {LABEL: "shop"}}, "data": data});
    world.put(Kind::ConfigMap, RECORD_NAME, record);
    world.wait(600);
}

/// A project whose claim is over an hour old, and its release ten minutes.
fn project() -> World {
    let mut world = with_database("local");
    let labels = json!({"metadata": {"labels": {COMPOSE_PROJECT: "shop"}}});
    world.put(Kind::PersistentVolumeClaim, "data", labels);
    release(&mut world, "d", false);
    world
}

fn change_points(world: &mut World, change: impl FnOnce(&mut Points)) {
    let mut fork = world.fork();
    let mut points = Points::of(&fork.state, "d", "shop").unwrap().unwrap();
    change(&mut points);
    fork.apply(points.save(&fork.state, &mut world.limits().stamper).into_iter().collect());
    world.viewer.state = fork.state;
}

fn take_point(world: &mut World, hours_ago: u64) {
    let time = world.context().now.rfc3339();
    let point = ReleasePoint { time, is_daily: true, ..ReleasePoint::default() };
    change_points(world, |points| points.add(point));
    world.wait(hours_ago * HOUR);
}

fn fail_points(world: &mut World, count: u32, hours_ago: u64) {
    let failure = Failure { time: world.context().now.rfc3339(), count, message: "no room".into() };
    change_points(world, |points| points.daily_failure = Some(failure));
    world.wait(hours_ago * HOUR);
}

fn lease(world: &mut World, name: &str) {
    let spec = json!({"holderIdentity": "ann#1", "renewTime": world.context().now.rfc3339_micro()});
    world.put(Kind::Lease, name, json!({"spec": spec}));
}

#[test]
fn a_daily_point_is_due_once_a_day_while_nobody_works_on_the_project() {
    #[rustfmt::skip]
    let cases: [(&str, Change, bool); 16] = [
        ("the first", |_| {}, true),
        ("just released", |world| world.recording.now_millis -= 60_000, false),
        ("a new claim", |world| world.put(Kind::PersistentVolumeClaim, "data", json!({"metadata": {"creationTimestamp": world.context().now.rfc3339()}})), false),
        ("turned off", |world| release(world, "d", true), false),
        ("a copy without its own release", |world| release(world, "original", false), false),
        ("a clone", |world| world.put(Kind::Namespace, "d", json!({"metadata": {"labels": {"skiff.io/clone-of": "original"}}})), false),
        ("no data to save", |world| annotate(world, Kind::PersistentVolumeClaim, "data", "skiff.io/backup", "false"), false),
        ("today's exists", |world| take_point(world, 23), false),
        ("yesterday's exists", |world| take_point(world, 24), true),
        ("a command at work", |world| lease(world, RECORD_NAME), false),
        ("one on a neighbour", |world| lease(world, "releases.blog"), false),
        ("a program's own lease", |world| lease(world, "leader"), true),
        ("its node is down", fail_holder, false),
        ("one failure", |world| fail_points(world, 1, 1), true),
        ("many failures", |world| fail_points(world, 99, 5), false),
        ("six hours after those", |world| fail_points(world, 99, 6), true),
    ];
    for (name, change, expected) in cases {
        let mut world = project();
        change(&mut world);
        let record = key(Kind::ConfigMap, RECORD_NAME);
        let due = daily::due(&world.viewer.state, &record, world.context().now);
        assert_eq!(due.is_some(), expected, "{name}");
    }
}

#[test]
fn a_failed_daily_point_is_a_finding_until_the_project_turns_them_off() {
    let mut world = project();
    fail_points(&mut world, 1, 0);
    assert!(findings(&world, None, Cause::DailyPointFailed)[0].contains("no room"));
    release(&mut world, "d", true);
    assert_eq!(findings(&world, None, Cause::DailyPointFailed), [""; 0]);
}
