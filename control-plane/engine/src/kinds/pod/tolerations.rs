//! Default tolerations that set how long a pod stays on a not-ready or unreachable node. Equivalent to Kubernetes'
//! `DefaultTolerationSeconds` admission plugin.

use serde_json::{Map, Value, json};
use skiff_api::{NOT_READY, PATIENCE, Toleration, UNREACHABLE};

/// Adds a default toleration for the not-ready taint and one for the unreachable taint, unless the pod already has a
/// toleration for that taint. Idempotent.
pub(super) fn complete(spec: &mut Map<String, Value>) {
    let list = spec.get("tolerations").and_then(Value::as_array);
    let declared: Vec<Toleration> = list.into_iter().flatten().map(Toleration::read).collect();
    let missing: Vec<Value> = [NOT_READY, UNREACHABLE]
        .into_iter()
        .filter(|key| !declared.iter().any(|toleration| toleration.is_about(key)))
        .map(|key| {
            json!({"key": key, "operator": "Exists", "effect": "NoExecute",
            "tolerationSeconds": PATIENCE.as_secs()})
        })
        .collect();
    if missing.is_empty() {
        return;
    }
    match spec.get_mut("tolerations") {
        Some(Value::Array(list)) => list.extend(missing),
        Some(_) | None => drop(spec.insert("tolerations".into(), missing.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use skiff_api::json::text;

    #[test]
    fn a_pod_gets_a_default_toleration_for_unreachable_nodes() {
        let both = "not-ready=300 unreachable=300";
        let cases = [
            // Columns: case name, the pod's own tolerations, its tolerations after defaulting.
            ("nothing", json!([]), both),
            (
                "another taint",
                json!([{"key": "gpu", "operator": "Exists"}]),
                "gpu=ever not-ready=300 unreachable=300",
            ),
            ("everything", json!([{"operator": "Exists"}]), "=ever"),
            (
                "one of the two",
                json!([{"key": UNREACHABLE, "operator": "Exists", "effect": "NoExecute",
                    "tolerationSeconds": 10}]),
                "unreachable=10 not-ready=300",
            ),
            (
                "one of the two, where it is about new pods",
                json!([{"key": UNREACHABLE, "operator": "Exists", "effect": "NoSchedule"}]),
                "unreachable=ever not-ready=300 unreachable=300",
            ),
        ];
        for (name, tolerations, expected) in cases {
            let mut spec = Map::from_iter([("tolerations".to_owned(), tolerations)]);
            for _ in 0..2 {
                complete(&mut spec);
                assert_eq!(spell(&spec), expected, "{name}");
            }
        }
        let mut spec = Map::new();
        complete(&mut spec);
        assert_eq!(spell(&spec), both, "no list at all");
    }

    fn spell(spec: &Map<String, Value>) -> String {
        let list = spec.get("tolerations").and_then(Value::as_array).unwrap();
        let words = list.iter().map(|toleration| {
            let key = text(toleration, "/key").trim_start_matches("node.kubernetes.io/");
            let seconds = toleration.get("tolerationSeconds");
            let seconds = seconds.map_or("ever".to_owned(), ToString::to_string);
            format!("{key}={seconds}")
        });
        words.collect::<Vec<_>>().join(" ")
    }
}
