//! Tests of findings and alerts.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_api::alert::{Format, Target};
use skiff_api::finding::{Cause, Finding, Reference, Severity};
use skiff_api::{Key, Kind, Millis};

use super::World;
use crate::alerts::{self, Ledger, Transition, message};
use crate::observe::{Answer, Observations, Recording};
use crate::problem::warning;
use crate::text::{LINE_MAX, one_line};

const NOW: Millis = Millis(1_800_000_000_000);
const MINUTE: Duration = Duration::from_secs(60);

fn ago(seconds: u64) -> String {
    NOW.before(Duration::from_secs(seconds)).rfc3339()
}

fn object(kind: Kind, name: &str, mut value: Value) -> Value {
    value["apiVersion"] = kind.info().api_version().into();
    value["kind"] = kind.info().name.into();
    value["metadata"]["name"] = name.into();
    value["metadata"]["uid"] = name.into();
    if kind != Kind::Node {
        value["metadata"]["namespace"] = "d".into();
    }
    value
}

fn owned(mut value: Value, kind: Kind, owner: &str) -> Value {
    value["metadata"]["ownerReferences"] = json!([{"apiVersion": kind.info().api_version(),
        "kind": kind.info().name, "name": owner, "uid": owner, "controller": true}]);
    value
}

fn node(status: &str, reason: &str) -> Value {
    let ready = json!({"type": "Ready", "status": status, "reason": reason});
    object(Kind::Node, "n", json!({"status": {"conditions": [ready]}}))
}

/// A node whose agent was stopped `age` seconds ago.
fn stopped(age: u64) -> Value {
    let mut node = node("Unknown", "AgentStopped");
    node["status"]["conditions"][0]["lastTransitionTime"] = ago(age).into();
    node
}

/// A pod that was created, and last changed its readiness, `age` seconds ago.
fn pod(phase: &str, ready: bool, age: u64, container: Value) -> Value {
    let status = if ready { "True" } else { "False" };
    let ready = json!({"type": "Ready", "status": status, "lastTransitionTime": ago(age)});
    let pod = json!({"metadata": {"creationTimestamp": ago(age), "labels": {"app": "a"}},
        "spec": {"nodeName": "n", "restartPolicy": "Always", "containers": [{"name": "c"}]},
        "status": {"phase": phase, "conditions": [ready], "containerStatuses": [container]}});
    object(Kind::Pod, "p", pod)
}

/// A ready pod whose container has run for `running` seconds, after a run of `ran` seconds and a back-off.
fn restarted(restarts: u32, reason: &str, ran: u64, running: u64) -> Value {
    let exit = json!({"reason": reason, "exitCode": 1, "message": "private",
        "startedAt": ago(running + 10 + ran), "finishedAt": ago(running + 10)});
    let container = json!({"name": "c", "restartCount": restarts, "lastState": {"terminated": exit},
        "state": {"running": {"startedAt": ago(running)}}});
    pod("Running", true, 86_400, container)
}

/// The Event of a back-off of the container of [`restarted`].
fn back_off() -> Value {
    let container = json!({"kind": "Pod", "namespace": "d", "name": "p", "uid": "p",
        "fieldPath": "spec.containers{c}"});
    let event = json!({"involvedObject": container, "reason": "BackOff", "type": "Warning"});
    object(Kind::Event, "p.1", event)
}

fn waiting(age: u64, reason: &str, message: &str) -> Value {
    let state = json!({"waiting": {"reason": reason, "message": message}});
    pod("Pending", false, age, json!({"name": "c", "state": state}))
}

fn survey(objects: Vec<Value>, mut recording: Recording) -> crate::status::Status {
    recording.now_millis = NOW.0;
    let world = World::of([node("True", "")].into_iter().chain(objects), recording);
    crate::status::survey(world.context(), None)
}

fn find_in(objects: Vec<Value>, recording: Recording) -> Vec<Finding> {
    // As a program would read it that knows only the stable type.
    let report: skiff_api::finding::Report =
        serde_json::from_value(json!(survey(objects, recording))).unwrap();
    report.findings
}

fn having(observed: Observations) -> Recording {
    Recording { observed, ..Recording::default() }
}

fn find(objects: Vec<Value>, observed: &Observations) -> Vec<Finding> {
    find_in(objects, having(observed.clone()))
}

#[test]
fn objects_have_the_expected_findings() {
    use Cause::*;
    let service = || {
        let spec = json!({"selector": {"app": "a"}, "clusterIP": "10.0.0.1"});
        object(Kind::Service, "s", json!({"spec": spec}))
    };
    let failed = json!({"type": "Failed", "status": "True", "lastTransitionTime": ago(100)});
    let job = object(Kind::Job, "j", json!({"status": {"conditions": [failed]}}));
    let runs = |succeeded| {
        let status = json!({"spec": {"jobTemplate": super::workload("a", 1, json!({}))}, "status": {"lastSuccessfulTime": ago(succeeded)}});
        vec![owned(job.clone(), Kind::CronJob, "c"), object(Kind::CronJob, "c", status)]
    };
    let unready = |age| pod("Running", false, age, json!({}));
    let updating =
        json!({"spec": {"replicas": 1}, "status": {"currentRevision": "1", "updateRevision": "2"}});
    let set =
        vec![object(Kind::StatefulSet, "t", updating), owned(unready(700), Kind::StatefulSet, "t")];
    #[rustfmt::skip]
    let cases: [(&str, Vec<Value>, &[Cause]); _] = [
        ("one crash", vec![restarted(1, "Error", 2, 5)], &[]),
        ("a short run between crashes", vec![restarted(4, "Error", 2, 5)], &[CrashLoop]),
        ("a slow crash loop", vec![restarted(4, "Error", 120, 130), back_off()], &[CrashLoop]),
        ("one crash with a late restart", vec![restarted(4, "Error", 120, 130)], &[]),
        ("a crash loop that ended", vec![restarted(4, "Error", 2, 31)], &[]),
        ("a restart after a long run", vec![restarted(9, "Error", 9000, 5)], &[]),
        ("one OOM kill", vec![restarted(1, "OOMKilled", 9000, 100)], &[OutOfMemory]),
        ("an old OOM kill", vec![restarted(1, "OOMKilled", 9000, 400)], &[]),
        ("a slow pull", vec![service(), waiting(200, "ContainerCreating", "")], &[]),
        ("an endless pull", vec![waiting(400, "ContainerCreating", "")], &[PodPending]),
        ("a missing Secret", vec![waiting(1, "CreateContainerConfigError", "x")], &[PodPending]),
        ("a failing pull", vec![service(), waiting(1, "ErrImagePull", "x")], &[ImagePullFailing]),
        ("briefly unready", vec![unready(100)], &[]),
        ("long unready", vec![unready(400)], &[PodNotReady]),
        ("unready on a dead node", vec![node("Unknown", ""), unready(400)], &[NodeUnreachable]),
        ("Docker is down", vec![node("False", "")], &[NodeNotReady]),
        ("a stopped agent", vec![node("Unknown", "AgentStopped")], &[AgentRestarting]),
        ("a blocked StatefulSet", set, &[PodNotReady, RolloutStuck]),
        ("the last run failed", runs(200), &[JobFailed]),
        ("a later run succeeded", runs(50), &[]),
    ];
    for (name, objects, expected) in cases {
        let found = find(objects, &Observations::default());
        let causes: Vec<Cause> = found.iter().map(|finding| finding.cause).collect();
        assert_eq!(causes, expected, "{name}");
        assert!(!format!("{found:?}").contains("private"), "{name}");
    }
}

#[test]
fn a_workload_has_one_finding_from_a_sample_of_its_pods() {
    let set = owned(
        object(Kind::ReplicaSet, "r", json!({"spec": {"replicas": 100}})),
        Kind::Deployment,
        "web",
    );
    let pods = (0..100)
        .map(|number| object(Kind::Pod, &format!("p{number}"), restarted(4, "Error", 2, 5)));
    let objects = pods.map(|pod| owned(pod, Kind::ReplicaSet, "r")).chain([set]);
    let found = find(objects.collect(), &Observations::default());
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].subject().to_string(), "Deployment d/web");
    assert!(found[0].evidence.ends_with("(4 or more pods)"), "{found:?}");
}

#[test]
fn an_agent_has_a_minute_to_start() {
    let network = |reason: &str, age| {
        let conditions = json!([{"type": "Ready", "status": "True"},
            {"type": "NetworkUnavailable", "status": "True", "reason": reason, "lastTransitionTime": ago(age)}]);
        object(Kind::Node, "n", json!({"status": {"conditions": conditions}}))
    };
    let mut gateway = stopped(1);
    gateway["metadata"]["annotations"] = json!({"network.skiff.io/gateway": "0.0.0.0:80"});
    gateway["metadata"]["labels"] = json!({"node-restriction.kubernetes.io/gateway": "true"});
    let mut flapping = node("True", "");
    flapping["spec"]["taints"] =
        json!([{"key": skiff_api::UNSTEADY, "effect": "PreferNoSchedule"}]);
    #[rustfmt::skip]
    let cases = [
        ("a closed gateway", gateway, Some(Severity::Warning), "Start the agent"),
        ("between two outages", flapping, Some(Severity::Warning), "skiff describe"),
        ("heartbeats without progress", node("False", "StateNotFollowed"), Some(Severity::Critical), "large packets"),
        ("a restart", stopped(59), Some(Severity::Info), "Start the agent"),
        ("an agent that stays away", stopped(60), Some(Severity::Warning), "journalctl -u skiff-agent"),
        ("a new network", network("PodNetworkMissing", 59), None, ""),
        ("a network that stays missing", network("PodNetworkMissing", 60), Some(Severity::Critical), "firewalls"),
        ("another network fault", network("RoutesMissing", 1), Some(Severity::Critical), "firewalls"),
    ];
    for (name, node, severity, words) in cases {
        let found = find(vec![node], &Observations::default());
        assert_eq!(found.first().map(|finding| finding.severity), severity, "{name}");
        assert!(found.iter().all(|finding| finding.remedy.contains(words)), "{name}: {found:?}");
    }
}

#[test]
fn the_remedy_for_a_lost_host_removes_all_of_it() {
    let cases = [
        ("a server and node", "n", "Unknown", "node remove n --server-role --yes"),
        ("a plain node", "", "Unknown", "node remove n --yes"),
        ("a server without a node", "s", "True", "cluster remove s"),
    ];
    for (name, server, ready, command) in cases {
        let observed = Observations {
            voters: [(server.to_owned(), server.is_empty())].into(),
            ..Observations::default()
        };
        let found = find(vec![node(ready, "")], &observed);
        let end = format!("lost for good: skiff {command}");
        let is_right = found.iter().all(|finding| finding.remedy.ends_with(&end));
        assert!(is_right && !found.is_empty(), "{name}: {found:?}");
    }
}

fn config(name: &str, age: u64, data: Value) -> Value {
    let mut config = object(
        Kind::ConfigMap,
        name,
        json!({"metadata": {"creationTimestamp": ago(age)}, "data": data}),
    );
    config["metadata"]["namespace"] = "kube-system".into();
    config
}

#[test]
fn an_expired_node_certificate_is_named() {
    let observed =
        Observations { expired_nodes: ["n".to_owned()].into(), ..Observations::default() };
    let found = find(vec![node("Unknown", "NodeStatusUnknown")], &observed);
    assert!(found[0].remedy.contains("skiff token create"), "{found:?}");
}

#[test]
fn a_users_last_certificate_is_reported_before_it_expires() {
    const DAY: u64 = 24 * 3600;
    let record = |&(age_days, days_left): &(u64, u64)| {
        let expires = NOW.after(Duration::from_secs(days_left * DAY)).rfc3339();
        let data = json!({"user": "ci", "expires": expires});
        let mut record = config(&format!("skiff-user-{days_left}"), age_days * DAY, data);
        record["metadata"]["labels"] = json!({"skiff.io/user": "true"});
        record
    };
    let rows: [(&str, &[(u64, u64)], _); 4] = [
        ("a month is left", &[(335, 30)], None),
        ("a week is left", &[(358, 7)], Some(Severity::Warning)),
        ("it was renewed", &[(358, 7), (0, 365)], None),
        ("it was issued for a day", &[(0, 1)], Some(Severity::Info)),
    ];
    for (name, certificates, expected) in rows {
        let records = certificates.iter().map(record).collect();
        let found = find(records, &Observations::default());
        assert_eq!(found.first().map(|finding| finding.severity), expected, "{name}");
    }
}

#[test]
fn addresses_that_do_not_work_are_findings() {
    use Cause::*;
    let shared = |age| config("skiff-virtual-ip", age, json!({"address": "192.0.2.9"}));
    let held = || config("skiff-address-holders", 0, json!({"192.0.2.9": "n"}));
    let service = |age, mut spec: Value, ingress: Value| {
        spec["type"] = "LoadBalancer".into();
        spec["clusterIP"] = "10.0.0.1".into();
        let service = json!({"metadata": {"creationTimestamp": ago(age)}, "spec": spec,
            "status": {"loadBalancer": {"ingress": ingress}}});
        object(Kind::Service, "s", service)
    };
    let pending = |age, spec| service(age, spec, json!([]));
    let pooled = || service(99, json!({}), json!([{"ip": "192.0.2.9"}]));
    let on_nodes = service(99, json!({}), json!([{"ip": "192.0.2.1", "ports": [{"port": 80}]}]));
    let of_config = Key::new(Kind::ConfigMap, "kube-system", "skiff-virtual-ip");
    let (of_node, of_service) = (Key::cluster(Kind::Node, "n"), Key::new(Kind::Service, "d", "s"));
    #[rustfmt::skip]
    let cases = [
        ("a new virtual IP", vec![shared(5)], None, None),
        ("one in no subnet", vec![shared(5)], Some(&of_config), Some(AddressUnavailable)),
        ("one without a holder", vec![shared(60)], None, Some(AddressUnavailable)),
        ("one with a holder", vec![shared(60), held()], None, None),
        ("one that its holder cannot take", vec![shared(60), held()], Some(&of_node), Some(AddressUnavailable)),
        ("a pool address without a holder", vec![pooled()], None, Some(AddressUnavailable)),
        ("a pool address with one", vec![pooled(), held()], None, None),
        ("a pool address that fails", vec![pooled(), held()], Some(&of_service), Some(AddressUnavailable)),
        ("a conflict", vec![pending(10, json!({}))], Some(&of_service), Some(LoadBalancerPending)),
        ("a conflict on some nodes", vec![on_nodes], Some(&of_service), None),
        ("a new Service", vec![pending(9, json!({}))], Some(&of_service), None),
        ("another controller's", vec![pending(99, json!({"loadBalancerClass": "x"}))], Some(&of_service), None),
        ("no endpoints either", vec![pending(99, json!({"selector": {"a": "b"}}))], Some(&of_service), Some(ServiceWithoutEndpoints)),
    ];
    for (name, objects, problem, expected) in cases {
        let observed = Observations {
            address_problems: problem
                .into_iter()
                .map(|key| (key.clone(), "why".to_owned()))
                .collect(),
            ..Observations::default()
        };
        let endpoints = object(Kind::Endpoints, "s", json!({"subsets": [{"addresses": []}]}));
        let found = find([objects, vec![endpoints]].concat(), &observed);
        let causes: Vec<Cause> = found.iter().map(|finding| finding.cause).collect();
        assert_eq!(causes, expected.as_slice(), "{name}");
    }
}

fn disk(free_bytes: u64) -> Recording {
    let health =
        serde_json::from_value(json!({"data": {"totalBytes": 100, "freeBytes": free_bytes}}))
            .unwrap();
    Recording {
        answers: [
            ("node n".to_owned(), Answer::Node(health)),
            ("image n skiff".to_owned(), Answer::Image(false)),
        ]
        .into(),
        ..Recording::default()
    }
}

#[test]
fn all_is_well_only_if_all_was_checked() {
    assert_eq!(survey(vec![], disk(50)).headline("").unwrap(), "All is well.");
    let silent = survey(vec![], Recording::default());
    assert!(silent.headline("").unwrap().contains("not checked"));
    assert_eq!(json!(silent)["verdict"], "unverified");
}

#[test]
fn a_panic_is_a_finding() {
    for (key, severity) in
        [(Some(Key::cluster(Kind::Node, "n")), Severity::Warning), (None, Severity::Critical)]
    {
        let panic = skiff_engine::controllers::Panicked {
            controller: "c",
            key,
            since: NOW,
            count: 1,
            message: "private".into(),
        };
        let found = find(vec![], &Observations { panics: vec![panic], ..Observations::default() });
        assert_eq!(
            found.iter().map(|finding| (finding.cause, finding.severity)).collect::<Vec<_>>(),
            [(Cause::ControllerFailing, severity)]
        );
        assert!(!format!("{found:?}").contains("private"));
    }
}

#[test]
fn failed_and_late_backups_are_findings() {
    use skiff_engine::policy::backup::{NAMESPACE, Run, Stored, schedule_key};
    let cases = [
        ("late by less than the interval", "false", None, 119, None),
        ("later", "false", None, 121, Some(Cause::BackupOverdue)),
        ("suspended", "true", None, 61, Some(Cause::BackupOverdue)),
        ("partial", "false", Some("claim b"), 1, Some(Cause::BackupFailed)),
    ];
    for (name, suspend, error, minutes, expected) in cases {
        let mut schedule = object(
            Kind::ConfigMap,
            &schedule_key("s").name,
            json!({"data": {"to": "node/n", "every": "1h", "suspend": suspend}}),
        );
        schedule["metadata"]["namespace"] = NAMESPACE.into();
        let world = World::of([schedule], Recording::default());
        let mut fork = world.fork();
        let mut stored = Stored::get(&fork.state, "s").unwrap();
        stored.status.last_complete = Some(ago(minutes * 60));
        stored.status.last_run =
            Some(Run { errors: error.map(str::to_owned).into_iter().collect(), ..Run::default() });
        fork.apply(
            stored.save(&fork.state, &mut world.limits().stamper).into_iter().collect::<Vec<_>>(),
        );
        let found = find(
            fork.state.objects().map(skiff_api::Object::to_value).collect(),
            &Observations::default(),
        );
        assert_eq!(found.first().map(|finding| finding.cause), expected, "{name}");
    }
}

#[test]
fn severity_follows_the_remaining_margin() {
    let servers = |count, down| {
        having(Observations {
            voters: (0..count).map(|id: u8| (id.to_string(), id >= down)).collect(),
            ..Observations::default()
        })
    };
    let standby = |is_up| {
        having(Observations {
            voters: [("a".to_owned(), true)].into(),
            learners: [("b".to_owned(), is_up)].into(),
            ..Observations::default()
        })
    };
    let cases = [
        ("one server", servers(1, 0), None),
        ("one and its standby", standby(true), None),
        ("a silent standby", standby(false), Some(Severity::Warning)),
        ("two servers", servers(2, 0), Some(Severity::Info)),
        ("three servers", servers(3, 0), None),
        ("two of three servers", servers(3, 1), Some(Severity::Critical)),
        ("four of five servers", servers(5, 1), Some(Severity::Warning)),
        ("89% full", disk(11), None),
        ("90% full", disk(10), Some(Severity::Warning)),
        ("95% full", disk(5), Some(Severity::Critical)),
        ("more free than there is", disk(u64::MAX), None),
    ];
    for (name, observed, expected) in cases {
        assert_eq!(
            find_in(vec![], observed).first().map(|finding| finding.severity),
            expected,
            "{name}"
        );
    }
}

fn problem(name: &str) -> Finding {
    warning(Cause::CrashLoop, Reference::server(name), "", String::new())
}

/// Scans once a second, with a new leader each time. Returns the second, transition and size of each notification.
fn notifications(findings: impl Fn(u64) -> Vec<Finding>) -> Vec<(u64, Transition, usize)> {
    let (mut stored, mut sent) = ("{}".to_owned(), Vec::new());
    for second in 0..300 {
        let mut ledger: Ledger = serde_json::from_str(&stored).unwrap();
        for due in ledger.advance(&findings(second), MINUTE, NOW.after(Duration::from_secs(second)))
        {
            sent.push((second, due.transition, due.alerts.len()));
            ledger.delivered(&due);
        }
        stored = serde_json::to_string(&ledger).unwrap();
    }
    sent
}

#[test]
fn alerts_are_delayed_grouped_and_sent_once() {
    use Transition::{Firing, Resolved};
    let cases = [
        ("shorter than the delay", vec![("a", 0..59)], vec![]),
        (
            "as long in two parts",
            vec![("a", 0..59), ("a", 61..120)],
            vec![(63, Firing, 1), (150, Resolved, 1)],
        ),
        ("lasting", vec![("a", 0..100)], vec![(60, Firing, 1), (130, Resolved, 1)]),
        ("with a gap", vec![("a", 0..100), ("a", 120..300)], vec![(60, Firing, 1)]),
        ("close together", vec![("a", 0..300), ("b", 4..300)], vec![(64, Firing, 2)]),
        ("far apart", vec![("a", 0..300), ("b", 9..300)], vec![(60, Firing, 1), (69, Firing, 1)]),
    ];
    for (name, periods, expected) in cases {
        let current = |second| {
            let present = periods.iter().filter(|(_, period)| period.contains(&second));
            present.map(|(name, _)| problem(name)).collect()
        };
        assert_eq!(notifications(current), expected, "{name}");
    }
    let many: Vec<Finding> = (0..150).map(|number| problem(&number.to_string())).collect();
    assert_eq!(notifications(|_| many.clone()), [(60, Firing, 100)]);
    let stopped = || find_in(vec![stopped(1)], disk(1));
    let full_then_stopped = |second| {
        if second < 70 { find_in(vec![], disk(1)) } else { stopped() }
    };
    assert_eq!(notifications(full_then_stopped), [(60, Firing, 1)]);
}

#[test]
fn a_failing_target_is_a_problem_but_no_alert() {
    let target = Target {
        name: "t".to_owned(),
        url: "https://alerts.test/private".to_owned(),
        format: Format::Json,
        delay_seconds: 1,
        logs: false,
        ca: None,
    };
    for (error, expected) in [(None, 0), (Some("503"), 1)] {
        let data = json!({"target": STANDARD.encode(json!(target).to_string()),
            "ledger": STANDARD.encode(json!({"error": error}).to_string())});
        let mut secret = object(Kind::Secret, "skiff-alert-t", json!({"data": data}));
        secret["metadata"]["namespace"] = alerts::NAMESPACE.into();
        let found = find(vec![secret], &Observations::default());
        assert_eq!(found.iter().filter(|finding| finding.is_problem()).count(), expected);
        assert!(!format!("{found:?}").contains("private"));
        assert_eq!(notifications(|_| found.clone()), []);
    }
}

#[test]
fn untrusted_text_stays_text_and_messages_stay_small() {
    let evidence = "<!here> @all a@b\r\nX-Evil: 1 ".repeat(100);
    let finding = |number: u8| Finding {
        evidence: one_line(&evidence, LINE_MAX),
        ..problem(&number.to_string())
    };
    let (findings, mut ledger): (Vec<Finding>, _) =
        ((0..50).map(finding).collect(), Ledger::default());
    let due = ledger.advance(&findings, Duration::ZERO, NOW).remove(0);
    let written = |format| {
        let (name, url) = (String::new(), String::new());
        message::of(&Target { name, url, format, delay_seconds: 1, logs: false, ca: None }, &due)
    };
    let slack = written(Format::Slack).body;
    assert!(
        slack.contains("&lt;!here&gt; @\u{200b}all a@b  X-Evil") && !slack.contains('<'),
        "{slack}"
    );
    let ntfy = written(Format::Ntfy);
    assert!(ntfy.body.len() < 4096 && ntfy.body.contains("And 45 more"), "{ntfy:?}");
    assert_eq!(ntfy.headers[1], ("x-title", "WARNING: Crash loop (50)".to_owned()));
}

#[test]
fn a_clock_is_wrong_if_it_differs_from_most_machines() {
    const HOUR: i64 = 3_600_000;
    let health = |skew: i64| serde_json::from_value(json!({"skewMillis": skew})).unwrap();
    for (name, servers, node, expected) in [
        ("slow answers", vec![0, -1500, -200], -2000, vec![]),
        ("the node", vec![0, 0, 0], HOUR, vec!["n"]),
        ("a follower", vec![0, -HOUR, 0], 0, vec!["b"]),
        ("the leader", vec![0, -HOUR, -HOUR], -HOUR, vec!["a"]),
        ("one of two servers is ahead", vec![0, HOUR], 0, vec!["b"]),
        ("no majority", vec![0], HOUR, vec!["n", "a"]),
    ] {
        let mut recording = disk(50);
        recording.answers.insert("node n".into(), Answer::Node(health(node)));
        for (server, skew) in ["a", "b", "c"].into_iter().zip(servers) {
            recording.observed.server_addresses.insert(server.into(), String::new());
            recording.answers.insert(format!("server {server}"), Answer::Server(health(skew)));
        }
        let found = find_in(vec![], recording);
        assert!(found.iter().all(|finding| finding.cause == Cause::ClockSkew), "{name}");
        assert_eq!(
            found.iter().map(|finding| &*finding.object.name).collect::<Vec<_>>(),
            expected,
            "{name}"
        );
    }
}

#[test]
fn unfinished_updates_are_shown_but_are_no_problem() {
    let mut recording = disk(50);
    recording.observed.unconfirmed_upgrade = Some("0.2.0".into());
    let health = json!({"rebootRequired": true, "packageUnused": true});
    let health = Answer::Node(serde_json::from_value(health).unwrap());
    recording.answers.insert("node n".into(), health);
    let found = find_in(vec![], recording);
    let expected = [Cause::RebootRequired, Cause::PackageUnused, Cause::UpgradeUnconfirmed];
    assert_eq!(
        found.iter().map(|finding| (finding.cause, finding.severity)).collect::<Vec<_>>(),
        expected.map(|cause| (cause, Severity::Info))
    );
}

#[test]
fn exits_that_the_host_caused_make_no_crash_loop() {
    let mut first_crash = restarted(3, "Error", 60, 5);
    first_crash["status"]["containerStatuses"][0]["lastState"]["terminated"]["finishedAt"] =
        json!(ago(6));
    for pod in [restarted(2, "Interrupted", 60, 5), first_crash] {
        assert_eq!(find(vec![pod, back_off()], &Observations::default()), []);
    }
}

#[test]
fn a_back_off_that_a_prune_has_ended_is_a_crash_loop() {
    let mut pod = restarted(2, "Error", 45, 35);
    pod["status"]["containerStatuses"][0]["lastState"]["terminated"]["finishedAt"] = ago(37).into();
    for (age, expected) in [(37, Some(Cause::CrashLoop)), (900, None)] {
        let mut event = back_off();
        event["lastTimestamp"] = ago(age).into();
        let found = find(vec![pod.clone(), event], &Observations::default());
        assert_eq!(found.first().map(|finding| finding.cause), expected, "{age}");
    }
}

#[test]
fn an_init_container_that_a_new_sandbox_repeats_is_no_crash_loop() {
    let mut init = restarted(2, "Completed", 2, 5)["status"]["containerStatuses"][0].take();
    init["name"] = "i".into();
    init["lastState"]["terminated"]["exitCode"] = 0.into();
    let mut pod = waiting(20, "PodInitializing", "");
    pod["spec"]["initContainers"] = json!([{"name": "i"}]);
    pod["status"]["initContainerStatuses"] = json!([init]);
    assert_eq!(find(vec![pod], &Observations::default()), []);
}

#[test]
fn a_removed_run_does_not_hide_why_the_next_cannot_start() {
    let first = waiting(20, "RunContainerError", "no such device");
    let mut later = first.clone();
    later["status"]["containerStatuses"][0]["lastState"] =
        json!({"terminated": {"reason": "Interrupted", "exitCode": 137}});
    let [first, later] = [first, later].map(|pod| find(vec![pod], &Observations::default()));
    assert_ne!(first, []);
    assert_eq!(later, first);
}

#[test]
fn an_older_cluster_is_told_how_to_close_its_network() {
    let mut settings = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "skiff-network", "namespace": "kube-system"}});
    let found = find_in(vec![settings.clone()], disk(50)).remove(0);
    assert_eq!((found.cause, found.severity), (Cause::NetworkOpen, Severity::Info));
    settings["metadata"]["annotations"] = json!({skiff_api::routing::CLOSED: "true"});
    assert_eq!(find_in(vec![settings], disk(50)), []);
}
