//! Merges a new pod's `matchLabelKeys` and `mismatchLabelKeys` into the label selectors beside them, where other
//! schedulers and autoscalers expect them.

use serde_json::{Map, Value, json};
use skiff_objects::AnyObject as _;

use crate::kinds::port::each;
use crate::object::edit::{entry, map};

/// Idempotent, because a controller's pod is admitted again if it goes to a webhook.
pub(super) fn merge(pod: &mut Value) {
    let spec = entry(pod, "spec");
    if !spec.contains_key("affinity") && !spec.contains_key("topologySpreadConstraints") {
        return;
    }
    let labels = pod.metadata().labels().clone();
    for side in ["/spec/affinity/podAffinity", "/spec/affinity/podAntiAffinity"] {
        let Some(Value::Object(side)) = pod.pointer_mut(side) else {
            continue;
        };
        for term in each(side, "requiredDuringSchedulingIgnoredDuringExecution") {
            merge_term(term, &labels);
        }
        let preferred = each(side, "preferredDuringSchedulingIgnoredDuringExecution");
        for term in preferred.filter_map(|weighted| weighted.get_mut("podAffinityTerm")) {
            merge_term(map(term), &labels);
        }
    }
    for constraint in each(entry(pod, "spec"), "topologySpreadConstraints") {
        merge_term(constraint, &labels);
    }
}

fn merge_term(term: &mut Map<String, Value>, labels: &Value) {
    for (list, operator) in [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")] {
        let keys = term.get(list).and_then(Value::as_array).into_iter().flatten();
        let added: Vec<Value> = keys
            .filter_map(|key| Some(json!({"key": key, "operator": operator, "values": [labels.get(key.as_str()?)?]})))
            .collect();
        if added.is_empty() {
            continue;
        }
        let Some(selector) = term.get_mut("labelSelector") else {
            continue;
        };
        if let Value::Array(all) = map(selector).entry("matchExpressions").or_insert(json!([])) {
            let known: std::collections::BTreeSet<_> = all.iter().map(Value::to_string).collect();
            all.extend(
                added.into_iter().filter(|requirement| !known.contains(&requirement.to_string())),
            );
        }
    }
}
