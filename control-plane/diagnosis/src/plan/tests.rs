mod data;

use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_api::volume::replicated::{CopyState, Health, RECORD, Record};
use skiff_api::volume::replication::{ImageId, RunId};

use super::*;
use crate::observe::{Answer, Inquiry};
use crate::tests::{World, workload};

/// A site of four pods, which need a Secret and a ServiceAccount.
fn site() -> World {
    let mut world = World::new();
    world.apply(Kind::Secret, "pw", json!({"stringData": {"PW": "good"}}));
    world.apply(Kind::ServiceAccount, "web", json!({}));
    let container =
        json!({"name": "c", "image": "one", "envFrom": [{"secretRef": {"name": "pw"}}]});
    world.apply(
        Kind::Deployment,
        "web",
        workload("web", 4, json!({"serviceAccountName": "web", "containers": [container]})),
    );
    let port = json!({"port": 80, "targetPort": 80, "protocol": "TCP"});
    world.put(Kind::Service, "web", json!({"spec": {"type": "ClusterIP", "selector": {"app": "web"}, "clusterIP": "10.43.0.9", "clusterIPs": ["10.43.0.9"], "ports": [port]}}));
    world.apply(
        Kind::Ingress,
        "web",
        json!({"spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}}),
    );
    for node in ["n1", "n2", "n3"] {
        world
            .recording
            .answers
            .insert(Inquiry::Image(node.into(), "two".into()).id(), Answer::Image(false));
    }
    world.wait(3600);
    world
}

fn text(plan: &Plan) -> String {
    format!("{:?} {:#?}", plan.changes, plan.sections())
}

fn without(nodes: &[&str]) -> Scenario {
    Scenario {
        without_nodes: nodes.iter().map(|name| (*name).to_owned()).collect(),
        ..Scenario::default()
    }
}

#[test]
fn a_plan_tells_availability_and_what_would_not_run_or_break() {
    let with = |container: Value, mut spec: Value| {
        let container = crate::tests::merged(json!({"name": "c", "image": "two:1"}), container);
        spec["template"] = json!({"spec": {"containers": [container]}});
        json!({"spec": spec})
    };
    let recreate = || json!({"strategy": {"type": "Recreate", "rollingUpdate": null}});
    #[rustfmt::skip]
    let rows = [
        ("a rolling update", Kind::Deployment, "web", with(json!({}), json!({"minReadySeconds": 30})), false, "4 now, 3 at the lowest, 4 afterwards"),
        ("recreation", Kind::Deployment, "web", with(json!({}), recreate()), false, "4 now, 0 at the lowest, 4 afterwards"),
        ("a missing Secret", Kind::Deployment, "web", with(json!({"envFrom": [{"secretRef": {"name": "s"}}]}), json!({})), true, "pending: Secret s does not exist"),
        ("an absent image", Kind::Deployment, "web", with(json!({"image": "two", "imagePullPolicy": "Never"}), recreate()), true, "0 at the lowest, 0 afterwards"),
        ("a wrong selector", Kind::Service, "web", json!({"spec": {"selector": {"app": "wbe"}}}), true, "Service d/web: It has no ready pod"),
        ("a label", Kind::Service, "web", json!({"metadata": {"labels": {"a": "b"}}}), false, "labels"),
        ("no Service", Kind::Service, "web", Value::Null, true, "Ingress d/web: Requests"),
        ("no replicas", Kind::Deployment, "web", json!({"spec": {"replicas": 0}}), true, "Ingress d/web: Requests"),
        ("no Secret", Kind::Secret, "pw", Value::Null, true, "Its next pod cannot start"),
        ("no account", Kind::ServiceAccount, "web", Value::Null, true, "ServiceAccount web does not exist"),
        ("a stricter namespace", Kind::Namespace, "d", json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}}), true, "Pod Security"),
        ("a small quota", Kind::ResourceQuota, "q", json!({"spec": {"hard": {"pods": "2"}}}), true, "less pods than is in use"),
        ("a policy", Kind::NetworkPolicy, "deny", json!({"spec": {"podSelector": {}}}), true, "does not allow the gateway"),
        ("everything", Kind::Namespace, "d", Value::Null, false, "stop 4 pods"),
    ];
    let world = site();
    for (case, kind, name, content, has_problems, words) in rows {
        let plan = world.plan(&world.with(kind, name, content), &Scenario::default());
        assert!(
            plan.has_problems() == has_problems && text(&plan).contains(words),
            "{case}: {}",
            text(&plan)
        );
    }
}

#[test]
fn quotas_and_budgets_block_a_change() {
    let mut world = site();
    world.apply(Kind::ResourceQuota, "q", json!({"spec": {"hard": {"pods": "5"}}}));
    let plan = world.plan(
        &world.with(Kind::Deployment, "web", json!({"spec": {"replicas": 6}})),
        &Scenario::default(),
    );
    assert!(plan.has_problems() && text(&plan).contains("exceeded quota"), "{plan:?}");
    for (needed, words) in [(3, "4 now, 3 at the lowest, 4 afterwards"), (4, "cannot be evicted")] {
        world.apply(
            Kind::PodDisruptionBudget,
            "b",
            json!({"spec": {"minAvailable": needed, "selector": {"matchLabels": {"app": "web"}}}}),
        );
        let drain = Scenario { drain: vec!["n1".into()], ..Scenario::default() };
        let plan = world
            .plan(&world.with(Kind::Node, "n1", json!({"spec": {"unschedulable": true}})), &drain);
        assert!(plan.has_problems() == (needed == 4) && text(&plan).contains(words), "{plan:?}");
    }
}

fn change_record(world: &mut World, change: impl FnOnce(&mut Record)) {
    let (_, volume, mut record) =
        skiff_engine::policy::replicated::volumes(&world.viewer.state).next().unwrap();
    change(&mut record);
    world.put(
        Kind::PersistentVolume,
        skiff_api::json::name(&volume),
        json!({"metadata": {"annotations": {RECORD: json!(record).to_string()}}}),
    );
}

/// Adds the Deployment `db`, whose claim `data` has this class.
fn add_database(world: &mut World, class: &str) {
    for create in [
        skiff_engine::policy::replicated::built_in_class,
        skiff_engine::policy::volume::first_class,
    ] {
        let mut fork = world.fork();
        fork.apply(
            create(&fork.state, &mut world.limits().stamper).into_iter().collect::<Vec<_>>(),
        );
        world.settle(&fork);
    }
    world.apply(Kind::PersistentVolumeClaim, "data", json!({"spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}));
    world.apply(
        Kind::Deployment,
        "db",
        workload(
            "db",
            1,
            json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}),
        ),
    );
    if class == "replicated" {
        change_record(world, |record| {
            record.health = Health::InSync;
            record.placement.epoch += 1;
            record.placement.writer = Some(RunId(0));
            for node in ["n1", "n2"] {
                record.placement.copies.insert(node.into(), Some(ImageId(0)));
                record.copies.entry(node.into()).or_default().state = CopyState::InSync;
            }
        });
    }
    world.wait(3600);
}

#[test]
fn a_plan_leaves_out_what_happens_or_is_broken_anyway() {
    let mut world = site();
    add_database(&mut world, "local");
    world.apply(Kind::Service, "web", json!({"spec": {"selector": {"app": "wbe"}}}));
    let deletion = world.with(Kind::PersistentVolumeClaim, "data", Value::Null);
    assert!(
        text(&world.plan(&deletion, &Scenario::default())).contains("Its next pod cannot start")
    );
    world.settle(&deletion);
    let pod = world.viewer.state.list(Kind::Pod, None).next().unwrap().key().clone();
    world.viewer.state = world.with(Kind::Pod, &pod.name, Value::Null).state;
    let plan = world.plan(
        &world.with(Kind::Deployment, "web", json!({"spec": {"replicas": 5}})),
        &Scenario::default(),
    );
    let shown = text(&plan);
    assert!(
        !plan.has_problems()
            && shown.contains("start 1 pod")
            && !shown.contains("data")
            && !shown.contains("d/db"),
        "{shown}"
    );
}

#[test]
fn a_plan_sees_the_loss_of_the_last_copy_of_an_image() {
    use skiff_api::image::record;
    use skiff_engine::policy::images;

    let image = record::Record {
        name: "app:1".into(),
        platform: "linux/amd64".into(),
        config: record::Blob { digest: [1; 32].into(), size: 1 },
        layers: Vec::new(),
    };
    for (holders, is_lost) in [(&["n2"][..], true), (&["n2", "n3"], false)] {
        let mut world = World::new();
        let mut fork = world.fork();
        let key = skiff_api::Key::new(Kind::ConfigMap, images::NAMESPACE, "skiff-image-app");
        let needed = [].into();
        let write = images::save(&fork.state, &key, &image, &needed, &mut world.limits().stamper);
        fork.apply(write.into_iter().collect::<Vec<_>>());
        world.viewer.state = fork.state;
        for node in holders {
            world.put(
                Kind::Node,
                node,
                json!({"status": {"images": [{"names": [image.copy_mark()]}]}}),
            );
        }
        let pod = json!({"containers": [{"name": "c", "image": "app:1"}]});
        world.apply(Kind::Deployment, "app", workload("app", 3, pod));
        world.wait(3600);
        for node in ["n1", "n3"] {
            let inquiry = Inquiry::Image(node.into(), "app:1".into());
            world.recording.answers.insert(inquiry.id(), Answer::Image(false));
        }
        let shown = text(&world.plan(&world.fork(), &without(&["n2"])));
        assert_eq!(shown.contains("no remaining node has a copy"), is_lost, "{shown}");
    }
}

#[test]
fn a_plan_counts_servers_and_gateways() {
    let world = site();
    for (lost, causes) in [
        (&["n2"][..], &[][..]),
        (&["n1"], &[Cause::NoGateway]),
        (&["n2", "n3"], &[Cause::NoLeader]),
    ] {
        let plan = world.plan(&world.fork(), &without(lost));
        assert_eq!(
            plan.outages.iter().map(|outage| outage.root_cause).collect::<Vec<_>>(),
            causes,
            "{lost:?}"
        );
        assert_eq!(plan.started.is_empty(), lost.len() == 2, "{plan:?}");
        assert!(!text(&plan).contains("fixed identity"), "{plan:?}");
    }
}

#[test]
fn a_plan_forecasts_moved_and_lost_copies() {
    let mut world = World::new();
    add_database(&mut world, "replicated");
    let plan = world.plan(&world.fork(), &without(&["n2"]));
    assert!(!plan.has_problems() && text(&plan).contains("copy on n2 is unavailable"), "{plan:?}");
    let plan = world.plan(&world.fork(), &without(&["n2", "n3"]));
    assert!(text(&plan).contains("1 now, 0 at the lowest, 0 afterwards"), "{plan:?}");
    let cordon = json!({"spec": {"unschedulable": true}});
    world.put(Kind::Node, "n2", cordon.clone());
    let drain = Scenario { drain: vec!["n1".into()], ..Scenario::default() };
    let plan = world.plan(&world.with(Kind::Node, "n1", cordon), &drain);
    assert!(!plan.has_problems() && text(&plan).contains("is copied to n3"), "{plan:?}");
}

#[test]
fn a_plan_says_that_a_drain_waits_for_the_last_in_sync_copy() {
    for (second, waits) in [(CopyState::InSync, false), (CopyState::Rebuilding, true)] {
        let mut world = World::new();
        add_database(&mut world, "replicated");
        change_record(&mut world, |record| {
            let image = (second == CopyState::InSync).then_some(ImageId(0));
            record.placement.copies.insert("n2".into(), image);
            record.copies.entry("n2".into()).or_default().state = second;
        });
        let drain = Scenario { drain: vec!["n1".into()], ..Scenario::default() };
        let cordon = json!({"spec": {"unschedulable": true}});
        let plan = world.plan(&world.with(Kind::Node, "n1", cordon), &drain);
        assert_eq!(text(&plan).contains("the drain waits"), waits, "{plan:?}");
    }
}

#[test]
fn the_health_of_a_replicated_volume_is_a_finding() {
    let mut world = World::new();
    add_database(&mut world, "replicated");
    let rows = [
        (Health::InSync, None),
        (Health::Rebuilding, Some(Cause::VolumeRebuilding)),
        (Health::Degraded, Some(Cause::VolumeDegraded)),
        (Health::Unavailable, Some(Cause::VolumeUnavailable)),
    ];
    for (health, expected) in rows {
        change_record(&mut world, |record| record.health = health);
        let found = crate::status::survey(world.context(), None).findings;
        assert_eq!(found.first().map(|entry| entry.finding.cause), expected);
    }

    change_record(&mut world, |record| {
        record.health = Health::Degraded;
        record.copies.entry("n2".into()).or_default().is_kept = true;
    });
    let found = crate::status::survey(world.context(), None).findings;
    let causes: Vec<_> = found.iter().map(|entry| entry.finding.cause).collect();
    assert_eq!(causes, [Cause::VolumeDiverged]);
}

#[test]
fn late_work_on_a_replicated_volume_is_a_warning() {
    use skiff_api::finding::Severity::{Info, Warning};
    const DAY: i64 = 86_400_000;
    #[rustfmt::skip]
    let rows = [
        ("a new rebuild", Some(0), 0, false, Some((Cause::VolumeRebuilding, Info))),
        ("a stuck one", Some(DAY), 0, false, Some((Cause::VolumeRebuilding, Warning))),
        ("a recent scrub", None, DAY, false, None),
        ("an old one", None, 90 * DAY, false, Some((Cause::ScrubOverdue, Warning))),
        ("no checksums", None, DAY, true, Some((Cause::VolumeUnchecked, Info))),
        ("none for long", None, 90 * DAY, true, Some((Cause::VolumeUnchecked, Warning))),
    ];
    for (name, rebuilding_for, scrub_age, is_unchecked, expected) in rows {
        let mut world = World::new();
        add_database(&mut world, "replicated");
        let now = world.context().now.0;
        change_record(&mut world, |record| {
            record.health = rebuilding_for.map_or(Health::InSync, |_| Health::Rebuilding);
            record.scrub.ended_millis = Some(now - scrub_age);
            record.copies.clear();
            let copy = record.copies.entry("n2".into()).or_default();
            copy.state = rebuilding_for.map_or(CopyState::InSync, |_| CopyState::Rebuilding);
            copy.since_millis = now - rebuilding_for.unwrap_or(0);
            copy.is_unchecked = is_unchecked;
        });
        let found = crate::status::survey(world.context(), None).findings;
        let first = found.first().map(|entry| (entry.finding.cause, entry.finding.severity));
        assert_eq!(first, expected, "{name}");
    }
}

#[test]
fn a_plan_ends_at_its_limit_and_shows_a_stranger_nothing() {
    let mut world = site();
    let fork = world.with(Kind::Deployment, "web", json!({"spec": {"replicas": 100_000}}));
    world.viewer.groups = [].into();
    let checks = std::cell::Cell::new(0);
    let limits = Limits { is_overdue: &|| checks.replace(checks.get() + 1) > 2, ..world.limits() };
    let plan = forecast(world.context(), &fork, &Scenario::default(), limits);
    assert!(plan.has_problems() && plan.headline().contains("did not settle"));
    assert!(plan.changes.is_empty() && plan.sections().is_empty(), "{plan:?}");
}

#[test]
fn the_risks_of_each_machine_follow_from_its_forecast() {
    use crate::risks::{self, Data, Downtime, Lack};
    let short = |downtime| match downtime {
        Downtime::None => "up",
        Downtime::Failover { .. } => "failover",
        Downtime::Unknown => "unknown",
        Downtime::UntilRepaired => "down",
    };
    for (class, expected) in
        [("local", ("down", Data::Lost)), ("replicated", ("failover", Data::Kept))]
    {
        let mut world = site();
        add_database(&mut world, class);
        let state = &world.viewer.state;
        let mut pods = state.list(Kind::Pod, None);
        let database = pods.find(|pod| pod.key().name.starts_with("db-")).unwrap();
        let node = database.pod().unwrap().node.as_deref();
        let found = risks::assess(world.context(), None, &world.limits());
        let of = |application: &str, machine: Option<&str>| {
            let loss = found
                .losses
                .iter()
                .find(|loss| loss.application == application && loss.machine.as_deref() == machine);
            loss.map(|loss| (short(loss.downtime), loss.data)).unwrap()
        };
        assert_eq!(of("d/db", node), expected, "{class}");
        assert_eq!(of("d/db", None), ("down", Data::Lost), "{class}");
        // The only gateway is on n1.
        assert_eq!(of("d/web", Some("n1")), ("down", Data::None));
        assert_eq!(of("d/web", Some("n3")), ("up", Data::None));
        let mut lacks: Vec<_> =
            found.precautions.iter().map(|precaution| precaution.kind).collect();
        assert_eq!(
            lacks.extract_if(.., |lack| *lack == Lack::OneCopy).count(),
            usize::from(class == "local")
        );
        assert_eq!(
            lacks,
            [
                Lack::NoBackupElsewhere,
                Lack::NoDrill,
                Lack::NoAlertTarget,
                Lack::NoHeartbeat,
                Lack::OneGateway
            ]
        );
    }
}

#[test]
fn the_risks_of_an_application_that_is_down_are_unknown() {
    let mut world = World::new();
    let nowhere = json!({"nodeSelector": {"name": "gone"}});
    world.apply(Kind::Deployment, "web", workload("web", 1, nowhere));
    let found = crate::risks::assess(world.context(), None, &world.limits());
    assert_eq!(found.losses[0].downtime, crate::risks::Downtime::Unknown);
}

#[test]
fn what_becomes_of_a_host_path_is_unknown() {
    let mut world = World::new();
    let mount = json!({"name": "v", "mountPath": "/data"});
    let spec = json!({"volumes": [{"name": "v", "hostPath": {"path": "/srv/data"}}],
        "containers": [{"name": "c", "image": "i:1", "volumeMounts": [mount]}]});
    world.apply(Kind::Deployment, "web", workload("web", 1, spec));
    let found = crate::risks::assess(world.context(), None, &world.limits());
    assert_eq!(found.losses[0].data, crate::risks::Data::Unknown);
}

#[test]
fn the_loss_of_a_standby_stops_nothing_and_that_of_the_only_voter_needs_a_recovery() {
    use crate::risks::{self, Downtime};
    for (class, is_recoverable) in [("replicated", true), ("local", false)] {
        let mut world = World::new();
        add_database(&mut world, class);
        let pod = world.viewer.state.list(Kind::Pod, None).next().unwrap();
        let first = pod.pod().unwrap().node.as_deref().unwrap().to_owned();
        let second = if first == "n1" { "n2" } else { "n1" };
        world.recording.observed.voters = [(first.clone(), true)].into();
        world.recording.observed.learners = [(second.to_owned(), true)].into();
        let found = risks::assess(world.context(), None, &world.limits());
        let of = |machine: &str| {
            let loss = found.losses.iter().find(|loss| loss.machine.as_deref() == Some(machine));
            loss.map(|loss| (loss.downtime, loss.recover_on.as_deref())).unwrap()
        };
        assert_eq!(of(second), (Downtime::None, None), "{class}");
        assert_eq!(
            of(&first),
            (Downtime::UntilRepaired, is_recoverable.then_some(second)),
            "{class}"
        );
    }
}
