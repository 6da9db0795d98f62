//! Computes a pod's QoS class by Kubernetes' rules.

use std::collections::BTreeMap;

use skiff_api::k8s_openapi::api::core::v1::{PodSpec, ResourceRequirements};
use skiff_api::k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use skiff_api::quantity;

type Amounts = BTreeMap<String, Quantity>;

/// `Guaranteed`, `Burstable` or `BestEffort`. Uses the pod-level resources if set, otherwise those of the containers.
#[must_use]
pub fn class(spec: &PodSpec) -> &'static str {
    let containers = super::regular_containers(spec);
    let all: Vec<Option<&ResourceRequirements>> = match &spec.resources {
        Some(whole) => vec![Some(whole)],
        None => containers.map(|container| container.resources.as_ref()).collect(),
    };
    if all.iter().all(|resources| is_guaranteed(*resources)) {
        "Guaranteed"
    } else if all.iter().any(|resources| has_cpu_or_memory(*resources)) {
        "Burstable"
    } else {
        "BestEffort"
    }
}

fn has_cpu_or_memory(resources: Option<&ResourceRequirements>) -> bool {
    let any = |amounts: &Option<Amounts>| {
        let amounts = amounts.as_ref();
        amounts.is_some_and(|a| a.contains_key("cpu") || a.contains_key("memory"))
    };
    resources.is_some_and(|resources| any(&resources.requests) || any(&resources.limits))
}

/// Whether CPU and memory both have limits, with requests that are equal or unset.
fn is_guaranteed(resources: Option<&ResourceRequirements>) -> bool {
    // Compare amounts, not text: `1` equals `1000m`.
    let amount = |amounts: &Option<Amounts>, name: &str| {
        let Quantity(text) = amounts.as_ref()?.get(name)?;
        match name {
            "cpu" => quantity::millicores(text).ok(),
            _ => quantity::units(text).ok(),
        }
    };
    ["cpu", "memory"].iter().all(|name| {
        let limit = resources.and_then(|resources| amount(&resources.limits, name));
        let request = resources.and_then(|resources| amount(&resources.requests, name));
        limit.is_some() && (request.is_none() || request == limit)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn quantities_are_compared_by_amount() {
        let cases = [
            ("1", "1Gi", "Guaranteed"),
            ("1000m", "1073741824", "Guaranteed"),
            ("999m", "1Gi", "Burstable"),
            ("1", "1G", "Burstable"),
        ];
        for (cpu, memory, expected) in cases {
            let resources = json!({"limits": {"cpu": "1", "memory": "1Gi"},
                "requests": {"cpu": cpu, "memory": memory}});
            let spec = json!({"containers": [{"name": "c", "resources": resources}]});
            let spec: PodSpec = serde_json::from_value(spec).unwrap();
            assert_eq!(class(&spec), expected, "{cpu} {memory}");
        }
    }
}
