//! Tests of the rules that need no container, or more time than a recording has.

use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_api::finding::Cause;

use super::{World, key, merged, workload};
use crate::why::{Question, Verdict};

type Manifest = (Kind, &'static str, Value);

fn web(pod: Value) -> Manifest {
    (Kind::Deployment, "web", workload("web", 1, pod))
}

fn question(kind: Kind, name: &str) -> Question {
    Question { object: key(kind, name), client: None, includes_routes: true }
}

/// Applies the steps, and asks about the last object a day later. The answer is the cause, `info` if it is no alarm, and
/// `fix` if one is offered.
fn answer(steps: Vec<Manifest>) -> String {
    let mut world = World::new();
    let (kind, name, _) = steps.last().cloned().unwrap();
    for (kind, name, content) in steps {
        if kind == Kind::Service || content["status"].is_object() {
            world.put(kind, name, content)
        } else {
            world.apply(kind, name, content)
        }
    }
    world.wait(86_400);
    world.diagnose(&question(kind, name)).unwrap().map_or(String::new(), |problem| {
        let level = if problem.is_alarming() { "" } else { " info" };
        format!("{:?}{level}{}", problem.cause, problem.repair.map_or("", |_| " fix"))
    })
}

fn check(rows: Vec<(&str, Vec<Manifest>, &str)>) {
    let answers = rows.into_iter().map(|(name, steps, expected)| (name, answer(steps), expected));
    let wrong: Vec<_> = answers.filter(|(_, found, expected)| found != expected).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn pods_that_are_not_placed_or_created_are_explained() {
    let on_first = || json!({"nodeSelector": {"name": "n1"}});
    let port = merged(
        on_first(),
        json!({"containers": [{"name": "c", "image": "a", "ports": [{"containerPort": 1, "hostPort": 1}]}]}),
    );
    let term = json!({"topologyKey": "name", "labelSelector": {"matchLabels": {"app": "db"}}});
    let changed = |spec: Value| {
        merged(
            json!({"spec": {"template": {"metadata": {"labels": {"v": "2"}}}}}),
            json!({"spec": spec}),
        )
    };
    let set = || (Kind::StatefulSet, "db", workload("db", 2, json!({})));
    #[rustfmt::skip]
    check(vec![
        ("nothing", vec![web(json!({}))], ""),
        ("a misspelt label", vec![web(json!({"nodeSelector": {"nmae": "n1"}}))], "NoMatchingNode"),
        ("the same in a Helm release", vec![(Kind::Deployment, "web", merged(web(json!({"nodeSelector": {"nmae": "n1"}})).2, json!({"metadata": {"annotations": {"meta.helm.sh/release-name": "a", "meta.helm.sh/release-namespace": "d"}}})))], "NoMatchingNode"),
        ("a taint", vec![(Kind::Node, "n1", json!({"spec": {"taints": [{"key": "a", "effect": "NoSchedule"}]}})), web(on_first())], "NodeTainted"),
        ("a full node", vec![(Kind::Deployment, "web", workload("web", 21, on_first()))], "NodesFull"),
        ("a host port", vec![(Kind::Deployment, "web", workload("web", 2, port.clone()))], "HostPortTaken"),
        ("the gateway's port", vec![(Kind::Node, "n1", json!({"metadata": {"annotations": {"network.skiff.io/gateway": "0.0.0.0:1"}}})), web(port.clone())], "HostPortTaken"),
        ("a host port in a rollout", vec![web(port), (Kind::Deployment, "web", changed(json!({})))], "HostPortTaken fix"),
        ("affinity", vec![web(json!({"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}))], "PodAffinity fix"),
        ("no zones", vec![web(json!({"topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}]}))], "TopologySpread fix"),
        ("a gate", vec![web(json!({"schedulingGates": [{"name": "a"}]}))], "SchedulingGated"),
        ("another scheduler", vec![web(json!({"schedulerName": "a"}))], "OtherScheduler fix"),
        ("a quota on requests", vec![(Kind::ResourceQuota, "q", json!({"spec": {"hard": {"requests.cpu": "1"}}})), web(json!({}))], "QuotaExceeded"),
        ("a runtime class", vec![web(json!({"runtimeClassName": "a"}))], "PodsRefused"),
        ("a pause", vec![web(json!({})), (Kind::Deployment, "web", changed(json!({"paused": true})))], "RolloutPaused info fix"),
        ("a long delay", vec![web(json!({})), (Kind::Deployment, "web", changed(json!({"minReadySeconds": 500})))], "RolloutPaused info fix"),
        ("a partition", vec![set(), (Kind::StatefulSet, "db", changed(json!({"updateStrategy": {"rollingUpdate": {"partition": 1}}})))], "RolloutPaused info fix"),
        ("a fix that a quota would refuse", vec![(Kind::ResourceQuota, "q", json!({"spec": {"hard": {"pods": "0"}}})), (Kind::Deployment, "web", workload("web", 0, json!({})))], "ScaledToZero info"),
    ]);
}

#[test]
fn waiting_jobs_are_explained() {
    let job = |name: &'static str, pods: u8, cpu: &str, more: Value| {
        let container = json!({"name": "c", "image": "a", "resources": {"requests": {"cpu": cpu}}});
        let pod = merged(json!({"restartPolicy": "Never", "containers": [container]}), more);
        let spec = json!({"parallelism": pods, "template": {"spec": pod}});
        (Kind::Job, name, json!({"spec": spec}))
    };
    let plain = |name, cpu| job(name, 1, cpu, json!({}));
    let gang = |cpu| job("gang", 3, cpu, json!({"schedulingGroup": {"podGroupName": "g"}}));
    let group =
        || (Kind::PodGroup, "g", json!({"spec": {"schedulingPolicy": {"gang": {"minCount": 3}}}}));
    let quota = |pods: &str| (Kind::ResourceQuota, "q", json!({"spec": {"hard": {"pods": pods}}}));
    let queue = || {
        let (kind, name, quota) = quota("9");
        let annotations = json!({"skiff.io/queue": "true"});
        let metadata = json!({"metadata": {"annotations": annotations}});
        (kind, name, merged(quota, metadata))
    };
    #[rustfmt::skip]
    check(vec![
        ("a queued gang has started", vec![queue(), group(), gang("1")], ""),
        ("a queued gang has no pods yet", vec![queue(), plain("a", "1"), group(), gang("4")], "JobQueued info"),
        ("behind its placeholders", vec![queue(), plain("a", "1"), group(), gang("4"), plain("z", "1")], "JobQueued info"),
        ("no PodGroup", vec![quota("9"), gang("1")], "Unscheduled"),
        ("larger than the quota", vec![quota("2"), group(), gang("1")], "QuotaExceeded"),
        ("larger than the nodes", vec![quota("9"), group(), gang("5")], "Unscheduled"),
        ("the quota is in use", vec![quota("3"), plain("a", "1"), group(), gang("1")], "JobQueued info"),
        ("the nodes are in use", vec![plain("a", "1"), group(), gang("4")], "JobQueued info"),
        ("behind a gang", vec![plain("a", "1"), group(), gang("4"), plain("z", "1")], "JobQueued info"),
    ]);
}

#[test]
fn objects_beside_the_pods_are_explained() {
    let app = || web(json!({}));
    let budget = |app: &str, needed: u8| {
        (
            Kind::PodDisruptionBudget,
            "b",
            json!({"spec": {"minAvailable": needed, "selector": {"matchLabels": {"app": app}}}}),
        )
    };
    let policy = |app: &str| {
        (Kind::NetworkPolicy, "p", json!({"spec": {"podSelector": {"matchLabels": {"app": app}}}}))
    };
    let cordon = (Kind::Node, "n1", json!({"spec": {"unschedulable": true}}));
    let once =
        json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "a"}]}});
    let cron = |schedule: &str| {
        (
            Kind::CronJob,
            "c",
            json!({"spec": {"schedule": schedule, "concurrencyPolicy": "Forbid", "jobTemplate": {"spec": {"template": once}}}}),
        )
    };
    #[rustfmt::skip]
    check(vec![
        ("a budget with room", vec![app(), budget("web", 0)], ""),
        ("a budget without", vec![app(), budget("web", 1)], "EvictionBlocked info"),
        ("a blocked drain", vec![app(), cordon, budget("web", 1)], "EvictionBlocked"),
        ("a misspelt budget", vec![app(), budget("wbe", 0)], "SelectorMatchesNothing"),
        ("a misspelt policy", vec![app(), policy("wbe")], "SelectorMatchesNothing"),
        ("a policy for later", vec![app(), policy("other")], "SelectorMatchesNothing info"),
        ("a date that never comes", vec![cron("0 0 30 2 *")], "ScheduleMissed"),
        ("a run that hangs", vec![cron("@hourly"), (Kind::CronJob, "c", json!({"status": {"active": [{"name": "j"}]}}))], "ScheduleMissed"),
    ]);
}

#[test]
fn endpoints_and_ingresses_are_explained() {
    let app = || web(json!({}));
    let service = |selector: Value| {
        (
            Kind::Service,
            "web",
            json!({"spec": {"selector": selector, "clusterIP": "10.0.0.1", "ports": [{"name": "a", "port": 80, "targetPort": 80, "protocol": "TCP"}]}}),
        )
    };
    let endpoints = |name: &str| {
        (
            Kind::Endpoints,
            "web",
            json!({"subsets": [{"addresses": [{"ip": "192.0.2.9"}], "ports": [{"name": name, "port": 80}]}]}),
        )
    };
    let site = |more: Value| {
        let path = json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 80}}}});
        vec![
            app(),
            service(json!({"app": "web"})),
            (
                Kind::Ingress,
                "web",
                merged(
                    json!({"spec": {"rules": [{"host": "a.test", "http": {"paths": [path]}}]}}),
                    more,
                ),
            ),
        ]
    };
    #[rustfmt::skip]
    check(vec![
        ("no selector", vec![service(Value::Null)], "NoEndpoints"),
        ("listed endpoints", vec![endpoints("a"), service(Value::Null)], ""),
        ("listed under another name", vec![endpoints("b"), service(Value::Null)], "UnknownPortName"),
        ("no certificate", site(json!({"spec": {"tls": [{"secretName": "tls"}]}})), "SecretMissing"),
        ("TLS for another host", site(json!({"spec": {"tls": [{"hosts": ["b.test"]}]}})), "WrongCertificate"),
        ("no passwords", site(json!({"metadata": {"annotations": {"gateway.skiff.io/auth-secret": "s"}}})), "SecretMissing"),
    ]);
}

#[test]
fn what_was_not_checked_is_not_called_healthy() {
    let mut world = World::new();
    world.apply(Kind::Deployment, "web", workload("web", 1, json!({})));
    world.apply(Kind::PriorityClass, "high", json!({"value": 1}));
    for (kind, name) in [(Kind::Deployment, "web"), (Kind::PriorityClass, "high")] {
        let found = crate::why::explain(world.context(), &question(kind, name));
        assert_eq!(found.verdict, Verdict::Unverified);
        assert!(found.headline().unwrap().contains("not checked"));
    }
}

#[test]
fn a_large_survey_lists_a_failing_workload_and_says_what_it_skips() {
    let mut world = World::new();
    let unplaced = workload("web", 6, json!({"schedulerName": "none"}));
    world.apply(Kind::Deployment, "web", unplaced);
    world.wait(60);
    for number in 0..500 {
        let name = format!("idle-{number}");
        world.put(Kind::Deployment, &name, workload(&name, 0, json!({})));
    }
    let status = crate::status::survey(world.context(), None);
    let causes: Vec<_> = status.findings.iter().map(|entry| entry.finding.cause).collect();
    assert_eq!(causes, [Cause::PodPending]);
    assert!(status.unchecked[0].contains("too many"));
}

#[test]
fn a_route_fails_while_enough_recent_requests_do() {
    let mut world = World::new();
    world.put(
        Kind::Service,
        "web",
        json!({"spec": {"type": "ExternalName", "externalName": "a.test"}}),
    );
    world.apply(
        Kind::Ingress,
        "web",
        json!({"spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}}),
    );
    let all = json!({"namespace": "d", "ingress": "web", "service": "web", "requests": 32, "failures": 32, "successesSince": 0, "last": "Connect", "lastMillisAgo": 0});
    for (name, change, fails) in [
        ("all", json!({}), true),
        ("a quarter", json!({"failures": 8}), true),
        ("two", json!({"failures": 2, "requests": 2}), false),
        (
            "a quarter are errors of the application",
            json!({"failures": 8, "last": {"Status": 500}}),
            false,
        ),
        ("recovered", json!({"successesSince": 8}), false),
        ("checked since", json!({"lastMillisAgo": 200_000}), false),
        ("long ago", json!({"last": {"Status": 500}, "lastMillisAgo": 86_400_000}), true),
    ] {
        world.recording.observed.route_failures =
            vec![("n1".into(), serde_json::from_value(merged(all.clone(), change)).unwrap())];
        let found = world.diagnose(&question(Kind::Ingress, "web")).unwrap();
        assert_eq!(
            found.map(|problem| problem.cause),
            fails.then_some(Cause::RouteFailing),
            "{name}"
        );
    }
}
