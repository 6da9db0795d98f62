//! Computes the replica recommendation for one metric. Quantities are in thousandths of their unit.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::json::{namespace, text};
use skiff_api::usage::{REQUESTS, Usage};
use skiff_api::{Millis, Object, Phase, PodView, quantity};
use skiff_objects::{
    Container, HorizontalPodAutoscaler, MetricSpec, MetricTarget, ObjectMetricSource, Parse as _,
    Pod, ResourceMetricSource,
};

use super::adapter::{Query, Readings, Values};
use super::ratio::{Baseline, Load, Reading, Sample, whole};
use super::target::ScaleTarget;
use super::{AutoscaleMetrics, ReasonMessage};
use crate::State;
use crate::kinds::autoscaler::source_field;

/// For this long after a pod starts, its CPU usage counts only if the pod was ready for the whole measurement window.
const INITIALIZATION: Duration = Duration::from_secs(300);
/// A pod that became unready within this time of its start is treated as never having been ready.
const READINESS_DELAY: Duration = Duration::from_secs(30);

/// The Service that a metric of type `Object` describes, as `NAMESPACE/NAME`.
pub(super) fn service(autoscaler: &Value, source: &ObjectMetricSource) -> String {
    let name = source.described_object().name();
    format!("{}/{name}", namespace(autoscaler))
}

/// The result of evaluating one metric.
pub(super) struct Recommendation {
    pub(super) replicas: i64,
    /// The metric's name.
    pub(super) name: String,
    /// The entry of `status.currentMetrics`.
    pub(super) status: Value,
}

/// The inputs for evaluating an autoscaler's metrics.
pub(super) struct Inputs<'a> {
    pub(super) autoscaler: &'a HorizontalPodAutoscaler,
    pub(super) state: &'a State,
    pub(super) target: &'a ScaleTarget<'a>,
    pub(super) readings: Option<&'a Readings>,
    pub(super) pods: &'a [&'a Object],
    pub(super) measured: &'a AutoscaleMetrics,
    pub(super) baseline: Baseline,
    pub(super) now: Millis,
}

impl Inputs<'_> {
    pub(super) fn recommend(&self, metric: &MetricSpec) -> Result<Recommendation, ReasonMessage> {
        let field = source_field(metric.type_()).unwrap_or_default();
        let source = &metric[field];
        let reason = match field {
            "external" => "FailedGetExternalMetric",
            "object" => "FailedGetObjectMetric",
            "pods" => "FailedGetPodsMetric",
            "resource" => "FailedGetResourceMetric",
            _ => "FailedGetContainerResourceMetric",
        };
        let found = match Query::of(self.state, self.autoscaler, self.target, metric) {
            Ok(Some(query)) => self.of_adapter(field, MetricTarget::of(&source["target"]), &query),
            Ok(None) if field == "object" => self.of_service(ObjectMetricSource::of(source)),
            Ok(None) => self.of_pods(ResourceMetricSource::of(source)),
            Err(why) => Err(why),
        };
        let name = text(source.get("metric").unwrap_or(source), "/name").to_owned();
        let (replicas, current) =
            found.map_err(|why| (reason, format!("cannot read metric {name}: {why}")))?;
        let mut status = metric.clone();
        if let Some(source) = status[field].as_object_mut() {
            source.remove("target");
            source.insert("current".into(), current);
        }
        Ok(Recommendation { replicas, name, status: status.into() })
    }

    pub(super) fn ready_pods(&self) -> usize {
        self.pods.iter().filter(|pod| pod.pod().is_some_and(|view| view.ready)).count()
    }

    fn of_adapter(
        &self,
        field: &str,
        target: &MetricTarget,
        query: &Query,
    ) -> Result<(i64, Value), String> {
        let reading =
            self.readings.and_then(|all| all.get(query)).ok_or("it has not been fetched yet")?;
        let values = reading.as_ref().map_err(String::clone)?;
        if field == "object" && values.len() != 1 {
            return Err(format!("the adapter returned {} values for one object", values.len()));
        }
        let is_total = field != "pods"
            && target.has_value()
            && (target.type_() == "Value" || !target.has_average_value());
        let name = if is_total { "value" } else { "averageValue" };
        let target = milli(&target[name]).ok_or("its target is not a quantity")?;
        let used = values.iter().map(|(_, value)| value).sum();
        let (replicas, shown) = if field == "pods" {
            self.of_each_pod(values, target)?
        } else if is_total {
            let pods = self.ready_pods() as f64;
            if pods == 0.0 {
                return Err("a target of type Value needs a ready pod".to_owned());
            }
            (self.baseline.for_load(Load { used, target, pods }), used)
        } else {
            let pods = self.baseline.replicas as f64;
            let target = target * pods;
            (self.baseline.for_load(Load { used, target, pods }), (used / pods).ceil())
        };
        let shown = quantity::format_millicores(whole(shown));
        Ok((replicas, json!({name: quantity::canonical(&shown).unwrap_or(shown)})))
    }

    /// The recommendation for a `Pods` metric, and the mean of its values.
    fn of_each_pod(&self, values: &Values, target: f64) -> Result<(i64, f64), String> {
        let values: BTreeMap<&str, f64> =
            values.iter().map(|(pod, value)| (pod.as_str(), *value)).collect();
        let samples = self.pods.iter().map(|pod| Sample {
            reading: match values.get(&*pod.key().name) {
                _ if pod.pod().is_some_and(|view| view.phase == Phase::Pending) => Reading::Unready,
                Some(used) => Reading::Used(*used),
                None => Reading::Missing,
            },
            target,
            assumed: target,
        });
        let found = self.baseline.for_pods(&samples.collect::<Vec<_>>());
        let (replicas, load) = found.ok_or("the adapter has no value for any running pod")?;
        Ok((replicas, load.used / load.pods))
    }

    fn of_service(&self, source: &ObjectMetricSource) -> Result<(i64, Value), String> {
        let service = service(self.autoscaler, source);
        let Some(traffic) = self.measured.traffic.0.get(&service) else {
            return Err(format!(
                "no gateway has reported metrics for Service {service} yet; check that an Ingress routes to it"
            ));
        };
        let (field, load, shown) = if source.metric().name() == REQUESTS {
            let (used, pods) = (traffic.requests as f64, self.baseline.replicas as f64);
            let target = milli(source.target().average_value_json()).unwrap_or(0.0) * pods;
            ("averageValue", Load { used, target, pods }, used / pods)
        } else {
            let mean_micros = traffic.latency_micros.checked_div(traffic.answers);
            let used = mean_micros.unwrap_or(0) as f64 / 1000.0;
            let target = milli(source.target().value_json()).unwrap_or(0.0);
            let pods = self.ready_pods() as f64;
            if pods == 0.0 || (traffic.requests > 0 && traffic.answers == 0) {
                return Err(format!("no pod of Service {service} is responding"));
            }
            ("value", Load { used, target, pods }, used)
        };
        let current = json!({field: quantity::format_millicores(whole(shown))});
        Ok((self.baseline.for_load(load), current))
    }

    fn of_pods(&self, source: &ResourceMetricSource) -> Result<(i64, Value), String> {
        let samples =
            self.pods.iter().map(|pod| self.sample(source, pod)).collect::<Result<Vec<_>, _>>()?;
        let (replicas, load) =
            self.baseline.for_pods(&samples).ok_or("no metrics are available for any ready pod")?;
        let mean = whole(load.used / load.pods);
        let mut current = if source.name() == "cpu" {
            json!({"averageValue": quantity::format_millicores(mean)})
        } else {
            json!({"averageValue": quantity::format_bytes(mean / 1000)})
        };
        if let Some(percent) = source.target().average_utilization_json().as_f64() {
            current["averageUtilization"] =
                whole(load.used * percent / load.target).min(i32::MAX.into()).into();
        }
        Ok((replicas, current))
    }

    fn sample(&self, source: &ResourceMetricSource, pod: &Object) -> Result<Sample, String> {
        let value = pod.parse::<Pod>();
        let resource = source.name();
        let sidecars = value
            .spec()
            .init_containers()
            .iter()
            .filter(|container| container.restart_policy() == "Always");
        let containers = value.spec().containers().iter().chain(sidecars);
        let named = source.container_opt();
        let is_meant = |container: &&Container| named.is_none_or(|name| container.name() == name);
        let containers: Vec<_> = containers.filter(is_meant).collect();
        if containers.is_empty() {
            let pod = &pod.key().name;
            let container = source.container_json();
            return Err(format!("Pod {pod} has no container {container}"));
        }
        let reading =
            self.reading(resource == "cpu", pod, &value, &containers).unwrap_or(Reading::Missing);
        if let Some(target) = milli(source.target().average_value_json()) {
            return Ok(Sample { reading, target, assumed: target });
        }
        let requests = containers.iter().map(|container| {
            milli(&container.resources().requests()[resource]).ok_or_else(|| {
                let name = container.name();
                let pod = &pod.key().name;
                format!("missing request for {resource} in container {name} of Pod {pod}")
            })
        });
        let request = requests.sum::<Result<f64, _>>()?;
        let percent = source.target().average_utilization_json().as_f64();
        let target = request * percent.unwrap_or(0.0) / 100.0;
        Ok(Sample { reading, target, assumed: request.max(target) })
    }

    fn reading(
        &self,
        is_cpu: bool,
        pod: &Object,
        value: &Pod,
        containers: &[&Container],
    ) -> Option<Reading> {
        let view = pod.pod()?;
        if view.phase == Phase::Pending {
            return Some(Reading::Unready);
        }
        let (usage, window) = self.measured.usage.pod(pod)?;
        let amount = |usage: &Usage| {
            if is_cpu { usage.cpu_nanocores as f64 / 1e6 } else { usage.memory_bytes as f64 * 1e3 }
        };
        let used = containers
            .iter()
            .map(|container| usage.get(container.name()).map(amount))
            .sum::<Option<f64>>()?;
        let started = value.status().start_time().unwrap_or(pod.meta().created);
        Some(if is_cpu && self.is_starting(view, started, window) {
            Reading::Unready
        } else {
            Reading::Used(used)
        })
    }

    fn is_starting(&self, pod: &PodView, started: Millis, window: Duration) -> bool {
        let changed = pod.ready_since.unwrap_or(started);
        if self.now.since(started) < INITIALIZATION {
            return !pod.ready || self.now.since(changed) < window;
        }
        !pod.ready && changed.since(started) < READINESS_DELAY
    }
}

/// Parses a quantity into thousandths of its unit.
pub(super) fn milli(quantity: &Value) -> Option<f64> {
    Some(quantity::millicores(quantity.as_str()?).ok()? as f64)
}
