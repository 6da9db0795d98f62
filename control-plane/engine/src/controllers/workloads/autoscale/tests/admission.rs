//! Tests of autoscaler validation and of the conversion to `autoscaling/v1`.

use serde_json::json;
use skiff_api::Resource;
use skiff_api::autoscaler::{V2_FIELDS, utilization};
use skiff_api::usage::{REQUESTS, ZERO_AFTER};

use super::{admitted, cpu, of_service};

#[test]
fn unsupported_autoscalers_are_refused() {
    let metric = |spec| json!({"metrics": [spec]});
    let down = |rules| json!({"behavior": {"scaleDown": rules}});
    for (spec, words) in [
        (json!({"minReplicas": 0}), ZERO_AFTER),
        (json!({"minReplicas": 11}), "spec.maxReplicas: Invalid"),
        (metric(json!({"type": "Weather"})), "type: Unsupported value"),
        (metric(json!({"type": "Resource"})), "target: Required value"),
        (metric(utilization("gpu", &json!(5))), r#""cpu", "memory""#),
        (metric(cpu(0)), "must be greater than 0"),
        (metric(of_service("../queue", "1")), "may not contain '/'"),
        (metric(json!({"type": "External"})), "external.metric.name: Required"),
        (
            metric(json!({"type": "Pods", "pods": {"target": {"value": "1"}}})),
            "averageValue: Required",
        ),
        (down(json!({"policies": []})), "at least one"),
        (down(json!({"tolerance": "-1"})), "tolerance: Invalid"),
        (down(json!({"stabilizationWindowSeconds": -1})), "0 and 3600"),
    ] {
        let message = admitted(spec, &json!({})).unwrap_err().message;
        assert!(message.contains(words), "{message}");
    }
    for (name, text, words) in [
        (ZERO_AFTER, "soon", "a duration from"),
        (ZERO_AFTER, "5m", "requires an Object metric"),
        (V2_FIELDS, "{", "Forbidden"),
    ] {
        let message = admitted(json!({}), &json!({name: text})).unwrap_err().message;
        assert!(message.contains(words), "{message}");
    }
}

#[test]
fn an_update_through_v1_loses_nothing() {
    let (v1, requests) = (Resource::AUTOSCALERS_V1, of_service(REQUESTS, "5"));
    for (spec, percent) in [
        (json!({}), json!(80)),
        (json!({"metrics": [requests]}), json!(null)),
        (json!({"metrics": [requests, cpu(7)], "behavior": {}}), json!(7)),
    ] {
        let stored = admitted(spec, &json!({"a": "b"})).unwrap();
        let mut value = v1.read(&stored);
        assert_eq!(value["spec"]["targetCPUUtilizationPercentage"], percent);
        assert!(v1.schema().conform(&mut value.clone()).unwrap().is_empty());
        v1.convert(&mut value, &v1.internal());
        assert_eq!(value, stored.to_value());
    }
}
