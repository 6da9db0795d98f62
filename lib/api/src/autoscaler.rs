//! Converts HorizontalPodAutoscalers between `autoscaling/v2`, which is stored, and `autoscaling/v1`.

use serde_json::{Map, Value, json};

use crate::json::{annotation, at, items, map_at, text};
use crate::schema;

/// The annotation that carries the fields of `spec` that v1 lacks, so that an update through v1 keeps them.
pub const V2_FIELDS: &str = "skiff.io/autoscaling-v2";

const TARGET: &str = "targetCPUUtilizationPercentage";
const CURRENT: &str = "currentCPUUtilizationPercentage";

/// Builds a utilization metric: `percent` of the pods' `cpu` or `memory` requests.
#[must_use]
pub fn utilization(resource: &str, percent: &Value) -> Value {
    let target = json!({"type": "Utilization", "averageUtilization": percent});
    json!({"type": "Resource", "resource": {"name": resource, "target": target}})
}

/// The index and percentage of the first CPU utilization metric. `side` names the metric's field to read: `target` or
/// `current`.
fn cpu(metrics: &[Value], side: &str) -> Option<(usize, Value)> {
    metrics.iter().enumerate().find_map(|(index, metric)| {
        let percent = metric.get("resource")?.get(side)?.get("averageUtilization")?;
        (text(metric, "/resource/name") == "cpu").then(|| (index, percent.clone()))
    })
}

pub(crate) fn to_v1(value: &mut Value) {
    let target = cpu(items(value, "/spec/metrics"), "target");
    let current = cpu(items(value, "/status/currentMetrics"), "current");
    let fits_v1 = target.is_some() && items(value, "/spec/metrics").len() == 1;
    if let Some(Value::Object(status)) = value.get_mut("status") {
        status.remove("conditions");
        status.remove("currentMetrics");
        status.extend(current.map(|(_, percent)| (CURRENT.to_owned(), percent)));
    }
    let mut carried = Map::new();
    if let Some(Value::Object(spec)) = value.get_mut("spec") {
        carried.extend(spec.remove_entry("behavior"));
        carried.extend(spec.remove_entry("metrics").filter(|_| !fits_v1));
        spec.extend(target.map(|(_, percent)| (TARGET.to_owned(), percent)));
    }
    let meta = if carried.is_empty() { None } else { value.get_mut("metadata") };
    if let Some(annotations) = meta.and_then(|meta| map_at(meta, "annotations")) {
        annotations.insert(V2_FIELDS.into(), Value::from(carried).to_string().into());
    }
}

pub(crate) fn to_v2(value: &mut Value) {
    let carried = take_carried(value).unwrap_or_default();
    if let Some(Value::Object(spec)) = value.get_mut("spec") {
        let mut metrics = items(&carried, "/metrics").to_vec();
        let old = cpu(&metrics, "target").map_or(0..0, |(index, _)| index..index + 1);
        let new = spec.remove(TARGET).filter(|percent| !percent.is_null());
        metrics.splice(old, new.map(|percent| utilization("cpu", &percent)));
        if !metrics.is_empty() {
            spec.insert("metrics".into(), metrics.into());
        }
        if let Some(behavior) = carried.get("behavior") {
            spec.insert("behavior".into(), behavior.clone());
        }
    }
    if let Some(Value::Object(status)) = value.get_mut("status")
        && let Some(percent) = status.remove(CURRENT)
    {
        let resource = json!({"name": "cpu", "current": {"averageUtilization": percent}});
        status.insert("currentMetrics".into(), json!([{"type": "Resource", "resource": resource}]));
    }
}

/// Removes and parses [`V2_FIELDS`]. A malformed annotation is left in place, so that admission rejects it.
fn take_carried(value: &mut Value) -> Option<Value> {
    let mut carried = serde_json::from_str(annotation(value, V2_FIELDS)).ok()?;
    let spec = schema::kubernetes("autoscaling.v2.HorizontalPodAutoscalerSpec")?;
    spec.conform(&mut carried).ok()?;
    let is_alone = at(value, "/metadata/annotations").as_object()?.len() == 1;
    let meta = map_at(value, "metadata")?;
    if is_alone {
        meta.remove("annotations")
    } else {
        meta.get_mut("annotations")?.as_object_mut()?.remove(V2_FIELDS)
    };
    Some(carried)
}
