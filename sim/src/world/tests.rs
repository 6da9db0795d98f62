//! Compares plans with what then happens in the simulated cluster, whose agents and network take random times.

mod gangs;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skiff_api::{Key, Kind, Object, Uid};
use skiff_diagnosis::plan::{Limits, Pods, Scenario, forecast};
use skiff_engine::{Fork, Stamp, Stamper, State, Viewer};

use super::*;
use crate::message::Call;
use crate::rng::Rng;
use crate::server::decide::decide;

type Counts = BTreeMap<String, usize>;

impl World {
    fn state(&self) -> State {
        self.servers[0].member().map(|member| member.state()).unwrap_or_default()
    }

    /// Sends the calls in order, and runs until nothing has changed for a while.
    fn settle(&mut self, calls: Vec<Call>) {
        self.clients[0].require(&mut self.context, calls);
        let mut last = (Revision(0), self.context.now);
        while self.context.now.since(last.1) < Duration::from_secs(12) {
            let (at, event) = self.context.events.next().unwrap();
            self.context.now = at;
            self.handle(event);
            if self.context.checker.log.latest() != last.0 {
                last = (self.context.checker.log.latest(), at);
            }
            assert!(at.since(Time::default()).as_secs() < 900, "the cluster does not settle");
        }
        assert!(self.clients[0].is_done());
    }
}

fn workload(name: &str, rng: &mut Rng, is_urgent: bool) -> Call {
    let (labels, kind) = (
        json!({"app": name}),
        if rng.below(4) == 0 { Kind::StatefulSet } else { Kind::Deployment },
    );
    let mut pod = json!({"terminationGracePeriodSeconds": 2, "containers": [{"name": "main", "image": "app:v1", "resources": {"requests": {"memory": format!("{}Mi", 500 * rng.between(1, 7))}}}]});
    if is_urgent {
        pod["priorityClassName"] = "high".into();
    }
    match rng.below(6) {
        0 => {
            pod["affinity"] = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": labels}}]}})
        }
        1 => {
            pod["nodeSelector"] =
                json!({"kubernetes.io/hostname": format!("node-{}", rng.between(1, 4))})
        }
        _ => {}
    }
    Call::Create(
        kind,
        json!({"apiVersion": "apps/v1", "kind": kind.info().name, "metadata": {"name": name, "namespace": "default"},
        "spec": {"replicas": rng.between(1, 6), "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}}),
    )
}

/// The live pods by node, with the pending ones under the empty name.
fn placed(state: &State, scenario: &Scenario) -> Counts {
    let mut counts = Counts::new();
    for pod in state.list(Kind::Pod, None).filter(|pod| pod.meta().deletion.is_none()) {
        *counts.entry(pod.pod().unwrap().node.as_deref().unwrap_or("").into()).or_default() += 1;
    }
    counts.retain(|node, _| !scenario.without_nodes.contains(node));
    counts
}

fn total(pods: &[Pods]) -> usize {
    pods.iter().map(|row| row.count).sum()
}

/// A random change, with its name.
fn change(state: &State, rng: &mut Rng, node: &str) -> (&'static str, Vec<Call>, Scenario) {
    let all =
        [Kind::Deployment, Kind::StatefulSet].into_iter().flat_map(|kind| state.list(kind, None));
    let key = rng
        .pick(&all.filter(|object| object.key().name.starts_with("old")).collect::<Vec<_>>())
        .unwrap()
        .key()
        .clone();
    let patch =
        |key: Key, spec: Value| Call::Patch { key, patch: json!({"spec": spec}), status: false };
    let mut scenario = Scenario::default();
    let (name, call) = match rng.below(8) {
        0 => ("create", workload("new", rng, false)),
        1 | 2 => ("preempt", workload("new", rng, true)),
        3 => ("scale", patch(key, json!({"replicas": rng.below(9)}))),
        4 => ("delete", Call::Delete { key, at_once: None }),
        5 => (
            "rollout",
            patch(key, json!({"template": {"metadata": {"annotations": {"version": "2"}}}})),
        ),
        6 => {
            scenario.drain.push(node.into());
            ("drain", patch(Key::cluster(Kind::Node, node), json!({"unschedulable": true})))
        }
        _ => {
            return (
                "power cut",
                Vec::new(),
                Scenario { without_nodes: vec![node.into()], ..scenario },
            );
        }
    };
    (name, vec![call], scenario)
}

fn plan_of(
    before: &State,
    calls: &[Call],
    scenario: &Scenario,
    mut stamper: Stamper,
) -> skiff_diagnosis::plan::Plan {
    let mut fork = Fork::new(before.clone());
    for call in calls {
        fork.apply(
            decide(call, &fork.state, Stamp::draw(&mut stamper))
                .unwrap()
                .0
                .write
                .into_iter()
                .collect(),
        );
    }
    let context = skiff_diagnosis::Context {
        viewer: &Viewer::admin(before.clone()),
        observed: &Default::default(),
        observer: &skiff_diagnosis::observe::Answers::new(),
        now: stamper.at(),
    };
    forecast(context, &fork, scenario, Limits { stamper, is_overdue: &|| false })
}

/// Returns the pending and the preempted pods, or how the plan differs.
fn compare(seed: u64, timing: u64) -> Result<(usize, usize), String> {
    let mut rng = Rng::new(seed);
    let mut world = populated(seed, &mut rng);
    let (before, victim) = (world.state(), rng.index(3));
    let (name, mut calls, scenario) = change(&before, &mut rng, &world.agents[victim].name);
    let stamper = Stamper::new(world.context.now.wall(0), rng.draw());
    let plan = plan_of(&before, &calls, &scenario, stamper);
    assert!(plan.settled);
    let mut expected = placed(&before, &Scenario::default());
    plan.started.iter().for_each(|row| *expected.entry(row.node.clone()).or_default() += row.count);
    plan.stopped
        .iter()
        .chain(&plan.preempted)
        .for_each(|row| *expected.get_mut(&row.node).unwrap() -= row.count);
    expected.retain(|node, count| *count > 0 && !node.is_empty());

    calls.extend(
        scenario
            .drain
            .iter()
            .flat_map(|node| before.pods_on(node))
            .map(|pod| Call::Evict(pod.key().clone())),
    );
    if !scenario.without_nodes.is_empty() {
        world.on_agent(victim, Agent::power_off);
    }
    world.context.rng = Rng::new(timing);
    world.settle(calls);
    let (pending, preempted, actual) = outcome(&before, &world.state(), &scenario);
    let (planned, happened) =
        ((total(&plan.pending), total(&plan.preempted), expected), (pending, preempted, actual));
    let has_warned = plan.unknowns.iter().any(|unknown| unknown.contains("how long"));
    assert!(planned == happened || has_warned, "seed {seed}, {name}");
    (planned == happened)
        .then_some((pending, preempted))
        .ok_or(format!("seed {seed}, {name}: planned {planned:?}, but {happened:?} happened"))
}

fn outcome(before: &State, after: &State, scenario: &Scenario) -> (usize, usize, Counts) {
    let old: BTreeSet<&Uid> = before.list(Kind::Pod, None).map(|pod| &pod.meta().uid).collect();
    let pending = after
        .list(Kind::Pod, None)
        .filter(|pod| pod.pod().unwrap().node.is_none() && !old.contains(&pod.meta().uid))
        .count();
    // A plan reports what happens to the pods that have a node now, and not a pod that gets one only for a moment.
    let bound: BTreeSet<&Uid> = before
        .list(Kind::Pod, None)
        .filter(|pod| pod.pod().unwrap().node.is_some())
        .map(|pod| &pod.meta().uid)
        .collect();
    let events = after.list(Kind::Event, None).map(Object::to_value);
    let preempted = events
        .filter(|event| {
            event["reason"] == "Preempted"
                && bound.contains(&Uid::from(event["involvedObject"]["uid"].as_str().unwrap()))
        })
        .count();
    let mut actual = placed(after, scenario);
    actual.remove("");
    (pending, preempted, actual)
}

/// A settled cluster without faults.
fn populated(seed: u64, rng: &mut Rng) -> World {
    let mut world =
        World::new(&Options { servers: 1, nodes: 3 + rng.index(2), ..Options::short(seed) });
    world.fault_schedule.clear();
    world.context.calm = true;
    world.settle(Vec::new());
    let class = Call::Create(
        Kind::PriorityClass,
        json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 9}),
    );
    world.settle(
        (0..rng.between(2, 4))
            .map(|number| workload(&format!("old-{number}"), rng, false))
            .chain([class])
            .collect(),
    );

    world
}

#[test]
fn plans_come_true_in_random_scenarios() {
    plans_come_true(30);
}

fn plans_come_true(scenarios: u64) {
    let results: Vec<_> = (0..scenarios).map(|seed| compare(seed, seed)).collect();
    // About one scenario in a hundred can end in several ways, as docs/plan.md says. `compare` has checked that each of
    // their plans warned of it. Timing is the cause only if the plan comes true with another one.
    for (seed, result) in (0..).zip(&results) {
        let comes_true =
            result.is_ok() || (1..=20).any(|other| compare(seed, seed + other).is_ok());
        assert!(comes_true, "{result:?}");
    }
    let wrong: Vec<_> = results.iter().filter(|result| result.is_err()).collect();
    assert!(wrong.len() <= results.len() / 50, "{wrong:#?}");
    assert!(
        results.iter().flatten().filter(|(pending, _)| *pending > 0).count() > results.len() / 10
    );
    assert!(
        results.iter().flatten().filter(|(_, preempted)| *preempted > 0).count()
            > results.len() / 20
    );
}

mod full {
    use super::*;

    #[test]
    fn plans_come_true_in_200_random_scenarios() {
        plans_come_true(200);
    }
}
