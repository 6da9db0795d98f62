//! Tests of HorizontalPodAutoscalers in a small cluster with fake metrics.

mod adapters;
mod admission;
mod numbers;

use serde_json::json;
use skiff_api::json::{condition, int, text};
use skiff_api::usage::ZERO_AFTER;
use skiff_api::usage::{LATENCY, NodeUsage, REQUESTS, Traffic, Usage};
use skiff_api::{Key, Object, Status};

use super::*;
use crate::admit::ownership::Writer;
use crate::admit::{self, Request};
use crate::controllers::world::{World, deployment};
use crate::state::stamp::Stamp;

/// Runs admission on an autoscaler for the Deployment `web`. Required fields that `spec` lacks are filled in.
fn admitted(mut spec: Value, annotations: &Value) -> Result<Object, Status> {
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    crate::object::edit::fill(crate::object::edit::map(&mut spec), "scaleTargetRef", target);
    crate::object::edit::fill(crate::object::edit::map(&mut spec), "maxReplicas", 10);
    let mut world = World::new(100);
    let stamp = Stamp::draw(&mut world.stamper());
    let request =
        Request { state: &world.state, stamp, user: "", writer: Writer::Skiff, custom: None };
    let value = json!({"metadata": {"name": "web", "annotations": annotations}, "spec": spec});
    admit::create(Kind::HorizontalPodAutoscaler, "d", value, &request)
}

fn of_service(name: &str, amount: &str) -> Value {
    let target = match name {
        LATENCY => json!({"type": "Value", "value": amount}),
        _ => json!({"type": "AverageValue", "averageValue": amount}),
    };
    let service = json!({"kind": "Service", "name": "web"});
    json!({"type": "Object", "object": {"describedObject": service, "metric": {"name": name}, "target": target}})
}

fn cpu(percent: i64) -> Value {
    skiff_api::autoscaler::utilization("cpu", &percent.into())
}

/// Autoscaler test fixture. Each pod requests 100 millicores, and uses 40 millicores and 300 bytes of memory.
struct Rig {
    world: World,
    memory: AutoscalerHistories,
    figures: AutoscaleMetrics,
    reporter: &'static str,
}

impl Rig {
    fn new(replicas: i64, spec: Value, annotations: &Value) -> Self {
        let (mut world, mut web) = (World::new(1), deployment("web", replicas, "a"));
        web["spec"]["template"]["spec"]["containers"][0]["resources"] =
            json!({"requests": {"cpu": "100m"}});
        world.put(web);
        world.put(admitted(spec, annotations).unwrap().to_value());
        let (memory, figures) = Default::default();
        Self { world, memory, figures, reporter: "n1" }
    }

    fn report(&mut self, change: fn(&mut Traffic)) {
        change(self.figures.traffic.0.entry("d/web".into()).or_default());
    }

    /// Starts missing pods, advances the clock, runs the autoscaler and returns the replica count.
    fn after(&mut self, seconds: u64) -> i64 {
        self.world.settle();
        self.world.run_all();
        self.world.now = self.world.now.after(Duration::from_secs(seconds));
        self.figures.clock += Duration::from_secs(seconds);
        let used = Usage { cpu_nanocores: 40_000_000, cpu_total_nanos: 0, memory_bytes: 300 };
        let pods = self
            .world
            .active()
            .into_iter()
            .map(|pod| (pod.meta().uid.to_string(), [("c".into(), used)].into()));
        let usage = NodeUsage { window_millis: 10_000, node: None, pods: pods.collect() };
        self.figures.usage.insert(self.reporter.into(), usage);
        let mut stamper = self.world.stamper();
        self.apply(|rig| pass(&rig.world.state, &rig.figures, &mut rig.memory, &mut stamper))
    }

    fn wake(&mut self) -> i64 {
        let mut stamper = self.world.stamper();
        self.apply(|rig| wake(&rig.world.state, &rig.figures.traffic, &mut stamper))
    }

    fn apply(&mut self, decide: impl FnOnce(&mut Self) -> Vec<Write>) -> i64 {
        let writes = decide(self);
        self.world.apply(writes);
        int(&self.world.list(Kind::Deployment)[0].to_value(), "/spec/replicas")
    }

    fn autoscaler(&self) -> Value {
        self.world.list(Kind::HorizontalPodAutoscaler)[0].to_value()
    }

    fn reason(&self, kind: &str) -> String {
        text(condition(&self.autoscaler(), kind).unwrap(), "/reason").to_owned()
    }
}

#[test]
fn the_highest_metric_wins_and_an_unknown_one_forbids_scaling_down() {
    let memory = |container| {
        let target = json!({"type": "AverageValue", "averageValue": "200"});
        let source = json!({"name": "memory", "container": container, "target": target});
        json!({"type": "ContainerResource", "containerResource": source})
    };
    let unrequested = skiff_api::autoscaler::utilization("memory", &50.into());
    for (metrics, expected, shown) in [
        (vec![cpu(20)], 8, "cpu: 40%/20%"),
        (vec![cpu(38)], 4, "cpu: 40%/38%"),
        (vec![], 2, "cpu: 40%/80%"),
        (vec![cpu(80), memory("c")], 6, "cpu: 40%/80%, memory: 300/200"),
        (vec![cpu(80), memory("x")], 4, "cpu: 40%/80%, memory: <unknown>/200"),
        (vec![unrequested, cpu(20)], 8, "memory: <unknown>/50%, cpu: 40%/20%"),
        (vec![of_service(REQUESTS, "10")], 7, "requests-per-second: 16/10"),
        (vec![of_service(LATENCY, "200m")], 5, "latency-seconds: 250m/200m"),
    ] {
        let mut rig = Rig::new(4, json!({"metrics": metrics}), &json!({}));
        rig.report(|of| (of.requests, of.answers, of.latency_micros) = (64_000, 4, 1_000_000));
        let found = match rig.after(10) {
            4 => rig.after(300),
            more => more,
        };
        let cells = crate::kinds::cells(
            &Kind::HorizontalPodAutoscaler.into(),
            &rig.autoscaler(),
            rig.world.now,
        );
        assert_eq!((found, &cells[2]), (expected, &json!(shown)));
    }
}

#[test]
fn metrics_count_only_from_the_pods_own_node_and_after_its_start() {
    let mut rig = Rig::new(2, json!({"metrics": [cpu(20)]}), &json!({}));
    assert_eq!([rig.after(5), rig.after(5)], [2, 4]);
    let mut rig = Rig::new(2, json!({"metrics": [cpu(20)]}), &json!({}));
    rig.reporter = "stranger";
    assert_eq!(rig.after(60), 2);
    assert_eq!(rig.reason("ScalingActive"), "FailedGetResourceMetric");

    rig.world.settle();
    let settled = rig.world.state.revision();
    rig.after(60);
    assert_eq!(rig.world.state.revision(), settled, "nothing is said twice");
}

#[test]
fn a_new_leader_waits_for_a_whole_window_and_for_the_policys_period() {
    let policy = json!({"type": "Pods", "value": 1, "periodSeconds": 600});
    let mut rig =
        Rig::new(8, json!({"behavior": {"scaleDown": {"policies": [policy]}}}), &json!({}));
    assert_eq!([rig.after(10), rig.after(290)], [8, 8]);
    rig.memory = AutoscalerHistories::default();
    assert_eq!([rig.after(20), rig.after(299)], [8, 8]);
    assert_eq!(rig.reason("AbleToScale"), "ScaleDownStabilized");
    assert_eq!(rig.after(1), 7);
    rig.memory = AutoscalerHistories::default();
    assert_eq!([rig.after(5), rig.after(594), rig.after(1)], [7, 7, 6]);
    assert_eq!(rig.reason("ScalingLimited"), "ScaleDownLimit");
}

#[test]
fn bounds_hold_and_one_target_has_one_autoscaler() {
    let mut rig = Rig::new(12, json!({"metrics": [cpu(1)]}), &json!({}));
    let mut second = rig.autoscaler();
    second["metadata"] = json!({"name": "x", "namespace": "d"});
    second["spec"]["maxReplicas"] = 3.into();
    rig.world.put(second);
    assert_eq!([rig.after(0), rig.after(20)], [10, 10]);
    assert_eq!(rig.reason("ScalingLimited"), "TooManyReplicas");
    assert_eq!(rig.world.event_messages("AmbiguousSelector").len(), 1);
}

#[test]
fn an_idle_target_goes_to_zero_and_only_then_a_request_starts_it() {
    let spec = json!({"minReplicas": 2, "metrics": [of_service(REQUESTS, "10")]});
    let mut rig = Rig::new(2, spec, &json!({ZERO_AFTER: "1m"}));
    assert_eq!([rig.after(5), rig.after(600)], [2, 2], "no gateway could wake it");
    rig.report(|of| of.idle_millis = 900_000);
    rig.memory = AutoscalerHistories::default();
    assert_eq!([rig.after(5), rig.after(59), rig.after(1), rig.wake()], [2, 2, 0, 0]);
    rig.report(|of| of.is_held = true);
    assert_eq!(rig.wake(), 2);
    rig.report(|of| of.is_held = false);
    assert_eq!(rig.after(60), 0);
    let key = |kind| Key::new(kind, "d", "web");
    rig.world.change(&key(Kind::HorizontalPodAutoscaler), |of| {
        of["metadata"]["annotations"] = json!({})
    });
    assert_eq!(rig.after(5), 2);
    rig.world.change(&key(Kind::Deployment), |web| web["spec"]["replicas"] = 0.into());
    rig.report(|of| of.is_held = true);
    assert_eq!([rig.wake(), rig.after(5)], [0, 0]);
    assert_eq!(rig.reason("ScalingActive"), "ScalingDisabled");
}
