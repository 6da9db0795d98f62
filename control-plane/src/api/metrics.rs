//! Resource usage of pods and nodes: `metrics.k8s.io` for `kubectl top`. Nothing is stored; any server can respond by
//! querying the agents.

use axum::response::Response;
use http::StatusCode;
use serde_json::{Value, json};
use skiff_api::usage::{GROUP, Usage, VERSION};
use skiff_api::{Kind, Object, Reason};
use skiff_engine::controllers::workloads::usage::Measured;

use super::filter::Filter;
use super::path::ResourcePath;
use super::{Api, not_allowed};
use crate::http::query::Query;
use crate::http::response::{self, Refused, refuse};
use crate::nodes::Caller;
use crate::util::now;

/// The kinds that have usage metrics.
pub(super) const KINDS: [Kind; 2] = [Kind::Node, Kind::Pod];

/// Handles a GET of NodeMetrics or PodMetrics. A list omits objects that have no metrics.
pub(super) async fn objects(
    api: &Api,
    user: &str,
    target: &ResourcePath,
    query: Option<&str>,
) -> Result<Response, Refused> {
    let query = Query::parse(query)?;
    if query.flag("watch") {
        return Err(not_allowed());
    }
    let (filter, state) = (Filter::parse(target, &query)?, api.read().await?);
    let nodes = filter
        .select(&state, None)
        .filter_map(|object| match object.pod() {
            Some(pod) => pod.node.clone(),
            None => Some(object.key().name.clone()),
        })
        .collect();
    let measured = api.nodes.measure(nodes, Caller::Client(user)).await;
    let items: Vec<String> = filter
        .select(&state, None)
        .filter_map(|object| Some(item(object, &measured)?.to_string()))
        .collect();
    let items = items.join(",");
    let body = match target.key() {
        None => {
            let kind = target.kind();
            format!(
                r#"{{"kind":"{kind}MetricsList","apiVersion":"{GROUP}/{VERSION}","metadata":{{}},"items":[{items}]}}"#
            )
        }
        Some(key) if items.is_empty() => {
            let why = state.get(&key).map_or(
                "it does not exist",
                |_| "it is not running, or its node's agent is not responding",
            );
            return Err(refuse(Reason::NotFound, format!("no metrics for {key}: {why}")));
        }
        Some(_) => items,
    };
    Ok(response::json(StatusCode::OK, body))
}

fn item(object: &Object, measured: &Measured) -> Option<Value> {
    let amounts = |usage: &Usage| json!({"cpu": format!("{}n", usage.cpu_nanocores), "memory": format!("{}Ki", usage.memory_bytes / 1024)});
    let (key, now) = (object.key(), now().rfc3339());
    let labels: Value = object.meta().labels.iter().collect();
    let mut metadata = json!({"name": key.name, "labels": labels, "creationTimestamp": now});
    let (field, content, window) = if key.kind == Kind::Node {
        let (usage, window) = measured.node(&key.name)?;
        ("usage", amounts(&usage), window)
    } else {
        super::json::set(&mut metadata, "namespace", &*key.namespace);
        let (containers, window) = measured.pod(object)?;
        let containers =
            containers.iter().map(|(name, usage)| json!({"name": name, "usage": amounts(usage)}));
        ("containers", containers.collect(), window)
    };
    Some(json!({
        "kind": format!("{}Metrics", key.kind),
        "apiVersion": format!("{GROUP}/{VERSION}"),
        "metadata": metadata,
        "timestamp": now,
        "window": format!("{}s", window.as_secs_f32()),
        field: content,
    }))
}
