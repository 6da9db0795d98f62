//! Tests of what the views say about one failure of a project, and of the fixes that they must not offer.

use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_api::finding::{Cause, Severity};
use skiff_engine::object::owners;
use skiff_engine::policy::release::{COMPOSE_PROJECT, LABEL, Outcome, Record, Release, Source};

use super::{World, key, merged, workload};
use crate::observe::{Answer, Inquiry, Run};
use crate::why::{self, Explanation, Question, Verdict};
use crate::{Grade, Problem, status};

const RECORD: &str = "releases.shop";
const QUESTIONS: [(Kind, &str); 5] = [
    (Kind::Deployment, "web"),
    (Kind::Service, "web"),
    (Kind::Ingress, "web"),
    (Kind::ConfigMap, RECORD),
    (Kind::Namespace, "d"),
];

fn own(object: Value) -> Value {
    merged(object, json!({"metadata": {"labels": {COMPOSE_PROJECT: "shop"}}}))
}

fn route_to(service: &str) -> Value {
    own(json!({"spec": {"defaultBackend": {"service": {"name": service, "port": {"number": 80}}}}}))
}

/// The second release of a project with one service.
fn project() -> World {
    let mut world = World::new();
    world.apply(Kind::Deployment, "web", own(workload("web", 1, json!({}))));
    let port = json!({"port": 80, "targetPort": 80, "protocol": "TCP"});
    let spec = json!({"type": "ClusterIP", "selector": {"app": "web"}, "clusterIP": "10.43.0.9", "clusterIPs": ["10.43.0.9"], "ports": [port]});
    world.put(Kind::Service, "web", own(json!({"spec": spec})));
    world.apply(Kind::Ingress, "web", route_to("web"));
    let release = |number| Release {
        number,
        namespace: "d".into(),
        outcome: Outcome::Succeeded,
        source: Source { files: vec!["stack.yml".into()], ..Source::default() },
        ..Release::default()
    };
    let record = Record { items: vec![release(1), release(2)], ..Record::default() };
    world.put(
        Kind::ConfigMap,
        RECORD,
        json!({"metadata": {"labels": {LABEL: "shop"}}, "data": record.to_data()}),
    );
    world.wait(3600);
    world
}

fn pod(world: &World) -> skiff_api::Object {
    let state = &world.viewer.state;
    let workload = state.get(&key(Kind::Deployment, "web")).unwrap();
    owners::pods(state, workload).next().unwrap().clone()
}

fn print(world: &mut World, run: Run, log: &str) {
    let inquiry = Inquiry::Log(pod(world), "c".into(), run);
    world.recording.answers.insert(inquiry.id(), Answer::Log(log.into()));
}

fn crash(world: &mut World, reason: &str, log: &str) {
    let now = world.context().now.rfc3339();
    let exit = json!({"exitCode": 1, "reason": reason, "startedAt": now, "finishedAt": now});
    let container = json!({"name": "c", "restartCount": 3, "state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": exit}});
    let status = json!({"conditions": [{"type": "Ready", "status": "False"}], "containerStatuses": [container]});
    world.put(Kind::Pod, &pod(world).key().name, json!({"status": status}));
    print(world, Run::Previous, log);
}

fn run(world: &mut World, log: &str) {
    let container = json!({"name": "c", "ready": true, "state": {"running": {"startedAt": "2027-01-01T00:00:00Z"}}});
    world.put(
        Kind::Pod,
        &pod(world).key().name,
        json!({"status": {"containerStatuses": [container]}}),
    );
    print(world, Run::Since(world.context().now), log);
}

/// The record of a route whose requests were all bad.
fn record(count: u32, fault: Value) -> Value {
    json!({"namespace": "d", "ingress": "web", "service": "web", "requests": count, "failures": count,
        "successesSince": 0, "last": fault, "lastMillisAgo": 0})
}

fn ask(world: &World, (kind, name): (Kind, &str)) -> Explanation {
    let question = Question { object: key(kind, name), client: None, includes_routes: true };
    why::explain(world.context(), &question)
}

fn first(world: &World, object: (Kind, &str)) -> Problem {
    let found = ask(world, object).problems.into_iter().next();
    found.unwrap_or_else(|| panic!("{object:?} has no problem"))
}

#[test]
fn one_crash_is_one_finding_with_the_programs_error_and_the_way_back() {
    const ERROR: &str = "ModuleNotFoundError: No module named 'stripe'";
    let mut world = project();
    crash(&mut world, "Error", ERROR);
    for object in QUESTIONS {
        let problem = first(&world, object);
        assert_eq!((problem.grade, problem.lead()[1].1), (Grade::Quoted, ERROR), "{object:?}");
        assert!(problem.release.as_ref().unwrap().starts_with("2, "), "{problem:?}");
        assert!(problem.fix.ends_with("skiff rollback -p shop -n d"), "{problem:?}");
    }
    let report = status::survey(world.context(), None);
    let [entry] = &report.findings[..] else { panic!("{:?}", report.findings) };
    assert_eq!(
        (entry.finding.cause, entry.finding.severity),
        (Cause::CrashLoop, Severity::Critical)
    );
    assert_eq!(entry.effects.len(), 2);
    assert_eq!(entry.details, [format!("It says: {ERROR}")]);
    assert!(!json!(entry.finding).to_string().contains("stripe"));
}

#[test]
fn a_program_that_keeps_giving_up_after_a_long_wait_is_not_starting() {
    let mut world = project();
    let ago =
        |seconds| world.context().now.before(std::time::Duration::from_secs(seconds)).rfc3339();
    let exit = json!({"exitCode": 1, "startedAt": ago(65), "finishedAt": ago(5)});
    let container = json!({"name": "c", "restartCount": 1, "state": {"running": {"startedAt": ago(5)}}, "lastState": {"terminated": exit}});
    let unready = json!({"type": "Ready", "status": "False", "lastTransitionTime": ago(66)});
    let status = json!({"conditions": [unready], "containerStatuses": [container]});
    world.put(Kind::Pod, &pod(&world).key().name, json!({"status": status}));
    assert_eq!(first(&world, QUESTIONS[0]).cause, Cause::CrashLoop);
}

#[test]
fn advice_names_the_compose_file_and_its_key_and_offers_no_edit() {
    let mut world = project();
    let limited = json!({"containers": [{"name": "c", "image": "one", "resources": {"limits": {"memory": "64Mi"}}}]});
    world.apply(Kind::Deployment, "web", workload("web", 1, limited));
    crash(&mut world, "OOMKilled", "");
    let problem = first(&world, QUESTIONS[0]);
    assert!(problem.fix.contains("In stack.yml: services.web.mem_limit"), "{problem:?}");
    assert!(problem.candidates.is_empty() && problem.grade == Grade::Observed);
}

#[test]
fn a_route_that_rejects_all_requests_is_a_problem_of_each_of_its_parts() {
    for (code, grade) in [(400, Grade::Quoted), (301, Grade::Observed)] {
        let mut world = project();
        run(&mut world, "ERROR Invalid HTTP_HOST header");
        let record = serde_json::from_value(record(9, json!({"Status": code}))).unwrap();
        world.recording.observed.route_failures.push(("n1".into(), record));
        for object in QUESTIONS {
            let problem = first(&world, object);
            assert_eq!((problem.cause, problem.grade), (Cause::RouteFailing, grade), "{object:?}");
        }
    }
}

#[test]
fn a_repeated_error_is_no_alarm_and_not_healthy() {
    let mut world = project();
    run(&mut world, "1 ERROR no such queue\n2 ERROR no such queue\n");
    let found = ask(&world, QUESTIONS[0]);
    assert!(found.healthy && found.verdict == Verdict::Unverified);
    assert!(found.unchecked.concat().contains("no such queue"));
    let report = status::survey(world.context(), None);
    assert!(report.healthy && report.verdict == Verdict::Unverified);
    assert_eq!(report.findings[0].details, ["It says: 2 ERROR no such queue"]);
}

/// Gives the route a page whose last bad request took four seconds, ten minutes ago.
fn trouble(world: &mut World, change: Value) {
    let until = world.context().now.0 - 600_000;
    let page = json!({"path": "GET /report", "lastMillisAgo": 600_000, "lastSpan": {"from": until - 4000, "until": until}});
    let page = merged(merged(record(3, json!({"Status": 500})), page), change);
    let route = json!({"namespace": "d", "ingress": "web", "service": "web", "troubles": [page]});
    world.recording.observed.route_requests = vec![serde_json::from_value(route).unwrap()];
}

#[test]
fn a_page_fails_until_it_succeeds_or_another_service_starts() {
    for (name, change, expected) in [
        ("three failures", json!({}), Verdict::Unhealthy),
        ("one", json!({"requests": 1, "failures": 1}), Verdict::Unverified),
        ("then a success", json!({"requests": 4, "successesSince": 1}), Verdict::Unhealthy),
        ("then three", json!({"requests": 6, "successesSince": 3}), Verdict::Healthy),
        ("every fourth", json!({"requests": 20, "successesSince": 8}), Verdict::Unhealthy),
    ] {
        let mut world = project();
        run(&mut world, "");
        trouble(&mut world, change);
        let found = ask(&world, QUESTIONS[3]);
        let verdict = if found.healthy && found.suspicions.is_empty() {
            Verdict::Healthy
        } else {
            found.verdict
        };
        assert_eq!(verdict, expected, "{name}: {found:?}");
        let report = status::survey(world.context(), None);
        assert_eq!(report.healthy, found.healthy, "{name}");
        assert!(report.findings.iter().all(|entry| !entry.is_alert()), "{name}");
        let polled =
            Question { object: key(Kind::Ingress, "web"), client: None, includes_routes: false };
        assert!(why::explain(world.context(), &polled).healthy, "{name}");
        world.apply(Kind::Deployment, "db", own(workload("db", 1, json!({}))));
        assert!(ask(&world, QUESTIONS[3]).healthy, "{name}");
    }
}

#[test]
fn a_slow_page_is_explained_by_what_its_pod_did_meanwhile() {
    let outside = json!({"server": "203.0.113.9:443", "busyMillis": 4000, "waitedMillis": 3900, "isUnconnected": true});
    let queue = merged(outside.clone(), json!({"waitedMillis": 30_000}));
    for (activity, words, is_alarm) in [
        (json!({"calls": [outside]}), "web waits 3.9 s for a connection to 203.0.113.9:443.", true),
        (json!({"cpuMillis": 3000}), "web is busy computing.", true),
        (json!({"cpuMillis": 400, "throttledMillis": {"c": 3800}}), "throttled", true),
        (json!({"queuedMillis": 3000}), "web has no worker free", true),
        (json!({"calls": [queue]}), "web neither computes", false),
    ] {
        let mut world = project();
        run(&mut world, "");
        trouble(&mut world, json!({"last": "Slow"}));
        let uid = pod(&world).meta().uid.as_str().to_owned();
        world
            .recording
            .observed
            .activity
            .insert(uid, vec![serde_json::from_value(activity).unwrap()]);
        let found = ask(&world, QUESTIONS[3]);
        let problem = found.problems.first().or(found.suspicions.first()).unwrap();
        assert!(problem.summary.contains(words), "{}", problem.summary);
        assert_eq!(!found.healthy, is_alarm, "{words}");
    }
}

#[test]
fn a_similar_name_is_a_guess_and_no_fix() {
    let mut world = World::new();
    world.put(Kind::Service, "shop-admin", json!({"spec": {"ports": [{"port": 80}]}}));
    world.apply(Kind::Ingress, "web", route_to("shop"));
    world.apply(Kind::Secret, "stripe-live", json!({}));
    let container =
        json!({"name": "c", "image": "one", "envFrom": [{"secretRef": {"name": "stripe"}}]});
    world.apply(Kind::Deployment, "web", workload("web", 1, json!({"containers": [container]})));
    for (object, meant) in [(QUESTIONS[2], "shop-admin"), (QUESTIONS[0], "stripe-live")] {
        let problem = first(&world, object);
        let guess = problem.guess.as_ref().unwrap();
        assert!(guess.grade == Grade::Guessed && guess.summary.contains(meant));
        assert!(problem.candidates.is_empty() && !problem.summary.contains(meant));
    }
}

#[test]
fn a_stored_setting_that_is_invalid_is_a_finding() {
    let mut world = World::new();
    for (name, ttl) in [("valid", "1d12h"), ("invalid", "1 week")] {
        let metadata = json!({"annotations": {"skiff.io/clone-ttl": ttl}});
        world.put(Kind::Namespace, name, json!({"metadata": metadata}));
    }
    let report = status::survey(world.context(), None);
    let [entry] = &report.findings[..] else { panic!("{:?}", report.findings) };
    assert_eq!(entry.finding.cause, Cause::InvalidSetting);
    assert_eq!(entry.finding.object.name, "invalid");
}

#[test]
fn a_pod_that_its_node_has_refused_is_not_told_to_use_less() {
    let mut world = World::new();
    let status =
        json!({"phase": "Failed", "reason": "SysctlForbidden", "message": "Pod was rejected"});
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i:1"}]});
    world.put(Kind::Pod, "p", json!({"spec": spec, "status": status}));
    let report = status::survey(world.context(), None);
    let causes = report.findings.iter().map(|entry| entry.finding.cause);
    assert_eq!(causes.into_iter().collect::<Vec<_>>(), [Cause::CannotStart]);
}

#[test]
fn a_pod_without_a_workload_does_not_survive_its_machine() {
    let mut world = World::new();
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i:1"}]});
    world.apply(Kind::Pod, "p", json!({"spec": spec}));
    let risks = crate::risks::assess(world.context(), None, &world.limits());
    let loss = risks.losses.iter().find(|loss| loss.machine.as_deref() == Some("n1")).unwrap();
    assert_eq!(loss.downtime, crate::risks::Downtime::UntilRepaired);
}
