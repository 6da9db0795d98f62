//! Describes how two responses differ, as lines that the list of intended differences can match.

use std::collections::BTreeSet;

use http::header::WARNING;
use serde_json::Value;
use skiff_tests::api::ApiResponse;
use skiff_tests::cluster::text;

use super::servers::{Responses, list};

/// Fields whose values differ between any two clusters. Only their presence is compared.
const GENERATED: [&str; 13] = [
    "uid",
    "controller-uid",
    "batch.kubernetes.io/controller-uid",
    "creationTimestamp",
    "deletionTimestamp",
    "lastTransitionTime",
    "lastPhaseTransitionTime",
    "clusterIP",
    "clusterIPs",
    "nodePort",
    "healthCheckNodePort",
    "username",
    "groups",
];

/// One line for each cause of a refusal.
pub(super) fn causes(server: &str, response: &ApiResponse) -> Vec<String> {
    let status = response.json();
    let kind = text(&status["details"]["kind"]);
    let causes = list(&status["details"]["causes"]);
    let mut lines: Vec<_> = causes
        .map(|cause| format!("{kind} {}: {}", text(&cause["field"]), text(&cause["message"])))
        .collect();
    if lines.is_empty() {
        lines.push(format!("{} {}", response.status, response.message()));
    }
    lines.iter().map(|line| format!("only {server} refuses {}", line.replace('\n', " "))).collect()
}

/// A line if Kubernetes warns and Skiff does not. Skiff has further warnings, and words some differently.
pub(super) fn missing_warning([kubernetes, skiff]: &Responses) -> Option<String> {
    let warning = String::from_utf8_lossy(kubernetes.headers.get(WARNING)?.as_bytes());
    (!skiff.headers.contains_key(WARNING)).then(|| format!("only Kubernetes warns {warning}"))
}

/// One line for each field that differs between the objects of Kubernetes and Skiff. `is_stored` excludes what Skiff's
/// controllers have written since the object was created, because Kubernetes runs without controllers.
pub(super) fn fields(mut objects: [Value; 2], is_stored: bool) -> Vec<String> {
    for object in &mut objects {
        let metadata = &mut object["metadata"];
        metadata["resourceVersion"].take();
        metadata["managedFields"].take();
        if is_stored {
            metadata["annotations"]["deployment.kubernetes.io/revision"].take();
            object["status"].take();
            if object["kind"] == "Node" {
                for name in ["podCIDR", "podCIDRs", "taints"] {
                    object["spec"][name].take();
                }
            }
        }
    }
    let [kubernetes, skiff] = &objects;
    let mut lines = Vec::new();
    walk(&format!("stored {} ", text(&kubernetes["kind"])), "", kubernetes, skiff, &mut lines);
    lines
}

fn walk(path: &str, name: &str, kubernetes: &Value, skiff: &Value, lines: &mut Vec<String>) {
    let both = [kubernetes, skiff];
    if kubernetes == skiff
        || (GENERATED.contains(&name)
            && both.iter().all(|value| !value.is_null() && *value != "None"))
    {
        return;
    }
    let names: BTreeSet<_> =
        both.into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys()).collect();
    let length = list(kubernetes).count().max(list(skiff).count());
    // A list item that only one side has is reported whole.
    let is_extra_item = name.is_empty() && both.contains(&&Value::Null);
    if is_extra_item || names.len() + length == 0 {
        return lines.push(format!("{path}: Kubernetes {kubernetes}, Skiff {skiff}"));
    }
    for name in names {
        walk(&format!("{path}.{name}"), name, &kubernetes[name], &skiff[name], lines);
    }
    for index in 0..length {
        walk(&format!("{path}[{index}]"), "", &kubernetes[index], &skiff[index], lines);
    }
}
