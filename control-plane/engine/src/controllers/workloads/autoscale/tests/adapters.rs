//! Tests of `Pods`, `Object` and `External` metrics.

use serde_json::{Value, json};

use super::{Rig, adapter};

/// A metric named `jobs`. An `Object` metric describes an object of `kind`.
fn metric(kind: &str, field: &str, amount: &str) -> Value {
    let target =
        json!({"type": if field == "value" { "Value" } else { "AverageValue" }, field: amount});
    let mut source = json!({"metric": {"name": "jobs", "selector": {"matchLabels": {"q": "a"}}}, "target": target});
    if let "Pods" | "External" = kind {
        return json!({"type": kind, kind.to_lowercase(): source});
    }
    let version = if kind == "Ingress" { "networking.k8s.io/v1" } else { "v1" };
    source["describedObject"] = json!({"apiVersion": version, "kind": kind, "name": "x"});
    json!({"type": "Object", "object": source})
}

/// Four ready pods, whose autoscaler got `values` from the adapter. The values describe the pods in order.
fn measured(metric: &Value, values: &Value) -> Rig {
    let mut rig = Rig::new(4, json!({"metrics": [metric]}), &json!({}));
    assert_eq!(rig.after(5), 4);
    assert!(rig.autoscaler()["status"]["conditions"].is_null(), "evaluated without readings");
    let pods = rig.world.active();
    let items =
        values.as_array().unwrap().iter().zip(&pods).map(
            |(value, pod)| json!({"describedObject": {"name": pod.key().name}, "value": value}),
        );
    let list = json!({"items": items.collect::<Vec<_>>()});
    let (uid, queries) = adapter::queries(&rig.world.state).pop_first().unwrap();
    rig.figures.adapters.insert(uid, [(queries[0].clone(), adapter::values(&list))].into());
    rig
}

#[test]
fn each_metric_has_the_path_that_adapters_serve() {
    for (kind, expected) in [
        ("External", "namespaces/d/jobs labelSelector=q=a"),
        ("Pods", "namespaces/d/pods/*/jobs labelSelector=app=web&metricLabelSelector=q=a"),
        ("Ingress", "namespaces/d/ingresses.networking.k8s.io/x/jobs metricLabelSelector=q=a"),
        ("Service", "namespaces/d/services/x/jobs metricLabelSelector=q=a"),
        ("Namespace", "namespaces/d/metrics/jobs metricLabelSelector=q=a"),
    ] {
        let rig = Rig::new(1, json!({"metrics": [metric(kind, "averageValue", "1")]}), &json!({}));
        let query = adapter::queries(&rig.world.state).pop_first().unwrap().1.remove(0);
        let parameters: Vec<_> =
            query.parameters.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(format!("{} {}", query.segments.join("/"), parameters.join("&")), expected);
        assert!(query.api(&rig.world.state).unwrap_err().contains("install a metrics adapter"));
    }
}

#[test]
fn replicas_follow_kubernetes_arithmetic() {
    for (name, kind, field, values, replicas, shown) in [
        ("series are summed", "External", "averageValue", json!(["30", 31]), 7, "15250m"),
        ("within the tolerance", "External", "averageValue", json!(["43"]), 4, "10750m"),
        ("no load", "External", "averageValue", json!(["0"]), 1, "0"),
        ("a ratio of the ready pods", "External", "value", json!(["15"]), 6, "15"),
        ("an object's value", "Ingress", "value", json!(["5"]), 2, "5"),
        ("an object's value per pod", "Service", "averageValue", json!(["50"]), 5, "12500m"),
        ("the mean of pods", "Pods", "averageValue", json!(["10", "10", "20", "20"]), 6, "15"),
        (
            "a missing pod is idle on the way up",
            "Pods",
            "averageValue",
            json!(["20", "20"]),
            4,
            "20",
        ),
        ("and at its target on the way down", "Pods", "averageValue", json!(["1", "1"]), 3, "1"),
    ] {
        let metric = metric(kind, field, "10");
        let mut rig = measured(&metric, &values);
        let found = match rig.after(15) {
            4 => rig.after(300),
            scaled_up => scaled_up,
        };
        assert_eq!(found, replicas, "{name}");
        let source = metric["type"].as_str().unwrap().to_lowercase();
        assert_eq!(
            rig.autoscaler()["status"]["currentMetrics"][0][source]["current"],
            json!({field: shown}),
            "{name}"
        );
    }
}

#[test]
fn an_unusable_response_keeps_the_replicas() {
    for (kind, values, reason) in [
        ("External", json!([]), "FailedGetExternalMetric"),
        ("Pods", json!(["many"]), "FailedGetPodsMetric"),
        ("Service", json!(["1", "1"]), "FailedGetObjectMetric"),
    ] {
        let mut rig = measured(&metric(kind, "averageValue", "10"), &values);
        assert_eq!([rig.after(15), rig.after(600)], [4, 4]);
        assert_eq!(rig.reason("ScalingActive"), reason);
    }
}
