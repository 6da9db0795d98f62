//! Checks that an endless stream of small Jobs starves no gang that fits the cluster.

use skiff_api::json::{condition, int};

use super::*;
use crate::workload::stack::BATCH;

/// The time between two small Jobs. Each runs for 1.5 s with half a node, so two nodes cannot keep up.
const ARRIVAL: Duration = Duration::from_millis(300);
/// How long a gang may wait for each gang that precedes it, and for the small Jobs that are older.
const WAIT_MAX: Duration = Duration::from_secs(10);

fn create(kind: Kind, namespace: &str, name: &str, mut object: Value) -> Call {
    object["apiVersion"] = kind.info().api_version().into();
    object["kind"] = kind.info().name.into();
    object["metadata"]["name"] = name.into();
    if !namespace.is_empty() {
        object["metadata"]["namespace"] = namespace.into();
    }
    Call::Create(kind, object)
}

fn team(name: &str) -> [Call; 2] {
    let queue = json!({"metadata": {"annotations": {"skiff.io/queue": "true"}},
        "spec": {"hard": {"cpu": "12"}}});
    [
        create(Kind::Namespace, "", name, json!({})),
        create(Kind::ResourceQuota, name, "queue", queue),
    ]
}

fn job(pods: u64, cpus: u64) -> Value {
    let resources = json!({"requests": {"cpu": cpus.to_string()}});
    let pod = json!({"restartPolicy": "Never",
        "containers": [{"name": "main", "image": BATCH, "resources": resources}]});
    json!({"spec": {"parallelism": pods, "completions": pods, "template": {"spec": pod}}})
}

fn group(name: &str, least: u64) -> Call {
    let group = json!({"spec": {"schedulingPolicy": {"gang": {"minCount": least}}}});
    create(Kind::PodGroup, "large", name, group)
}

fn member(group: &str, name: &str, pods: u64, cpus: u64) -> Call {
    let mut job = job(pods, cpus);
    job["spec"]["template"]["spec"]["schedulingGroup"] = json!({"podGroupName": group});
    create(Kind::Job, "large", name, job)
}

fn gang(name: &str, pods: u64, cpus: u64) -> [Call; 2] {
    [group(name, pods), member(name, name, pods, cpus)]
}

impl World {
    /// Submits one small Job, and runs until the next is due.
    fn stream(&mut self, number: usize) {
        let small = create(Kind::Job, "small", &format!("job-{number:03}"), job(1, 2));
        self.submit(vec![small]);
        let until = self.context.now + ARRIVAL;
        while self.context.now < until {
            self.handle_next();
        }
    }

    fn submit(&mut self, calls: Vec<Call>) {
        self.clients[0].require(&mut self.context, calls);
        let begun = self.context.now;
        while !self.clients[0].is_done() {
            self.handle_next();
            assert!(self.context.now.since(begun) < WAIT_MAX, "a call fails");
        }
    }

    fn handle_next(&mut self) {
        let (at, event) = self.context.events.next().unwrap();
        self.context.now = at;
        self.handle(event);
    }

    fn job(&self, name: &str) -> Value {
        let key = Key::new(Kind::Job, "large", name);
        self.state().get(&key).unwrap().to_value()
    }
}

/// Two nodes of four CPUs, with nothing but the two teams' queues.
fn two_teams(seed: u64) -> World {
    let mut world = World::new(&Options { servers: 1, nodes: 2, ..Options::short(seed) });
    world.fault_schedule.clear();
    world.context.calm = true;
    world.settle(Vec::new());
    let state = world.state();
    let deletions = state
        .list(Kind::Deployment, None)
        .map(|deployment| Call::Delete { key: deployment.key().clone(), at_once: None });
    world.settle(deletions.chain(team("small")).chain(team("large")).collect());
    world
}

fn gangs_run_in_time(seed: u64) {
    let mut rng = Rng::new(seed);
    let mut world = two_teams(seed);
    let mut numbers = 0..;
    numbers.by_ref().take(10).for_each(|n| world.stream(n));
    let mut calls = Vec::from(gang("over-quota", 7, 2));
    calls.extend(gang("over-nodes", 3, 4));
    let fitting = ["first", "second", "third"];
    for name in fitting {
        let (pods, cpus) = *rng.pick(&[(2, 4), (2, 3), (4, 2), (7, 1)]).unwrap();
        calls.extend(gang(name, pods, cpus));
    }
    world.submit(calls);
    let mut deadline = world.context.now;
    for name in fitting {
        deadline = deadline + WAIT_MAX;
        while condition(&world.job(name), "Complete").is_none() {
            let status = &world.job(name)["status"];
            assert!(world.context.now < deadline, "seed {seed}: {name}: {status}");
            world.stream(numbers.next().unwrap());
        }
    }
    for name in ["over-quota", "over-nodes"] {
        assert_eq!(int(&world.job(name), "/status/active"), 0, "seed {seed}: {name}");
    }
    let before = world.state().revision();
    numbers.take(15).for_each(|n| world.stream(n));
    let has_run_since =
        |job: &Object| job.revision() > before && condition(&job.to_value(), "Complete").is_some();
    let state = world.state();
    assert!(state.list(Kind::Job, Some("small")).any(has_run_since), "seed {seed}");
    let violation = world.context.checker.violation();
    assert!(violation.is_none(), "seed {seed}: {violation:?}");
}

/// The quota has room for one gang, or for half of each. The small Jobs are in the gangs' own queue, and in the other.
fn gangs_of_several_jobs_run_in_time(seed: u64) {
    let mut world = two_teams(seed);
    let mut numbers = 0..;
    numbers.by_ref().take(10).for_each(|n| world.stream(n));
    let names = ["a-1", "b-1", "a-2", "b-2"];
    let mut calls = vec![group("a", 4), group("b", 4)];
    calls.extend(names.map(|name| match name.split_once('-').unwrap() {
        (group, "1") => member(group, name, 3, 2),
        (group, _) => member(group, name, 1, 2),
    }));
    world.submit(calls);
    let deadline = world.context.now + 2 * WAIT_MAX;
    for name in names {
        while condition(&world.job(name), "Complete").is_none() {
            let status = &world.job(name)["status"];
            assert!(world.context.now < deadline, "seed {seed}: {name}: {status}");
            let number = numbers.next().unwrap();
            let own = create(Kind::Job, "large", &format!("job-{number:03}"), job(1, 2));
            world.submit(vec![own]);
            world.stream(number);
        }
    }
    let violation = world.context.checker.violation();
    assert!(violation.is_none(), "seed {seed}: {violation:?}");
}

#[test]
fn gangs_of_several_jobs_share_a_tight_quota_with_small_jobs() {
    (0..2).for_each(gangs_of_several_jobs_run_in_time);
}

#[test]
fn every_gang_that_fits_runs_despite_an_endless_stream_of_small_jobs() {
    (0..2).for_each(gangs_run_in_time);
}

mod full {
    #[test]
    fn every_gang_that_fits_runs_with_30_seeds() {
        (2..32).for_each(super::gangs_run_in_time);
        (2..32).for_each(super::gangs_of_several_jobs_run_in_time);
    }
}
