//! `skiff describe` for nodes, including their pods and allocated resources.

use serde_json::Value;
use skiff_api::{Kind, Requests, quantity};
use skiff_client::ListOptions;
use skiff_objects::{AnyObject as _, Node, Pod};

use super::sheet::Sheet;
use crate::client::connect::Cluster;
use crate::json;
use crate::output::age;
use crate::output::error::CliError;
use skiff_api::jsonpath::shown;

/// The non-terminated pods on a node.
pub(super) async fn pods(cluster: &Cluster, node: &Value) -> Result<Vec<Value>, CliError> {
    let name = json::name(node);
    let selector = format!("spec.nodeName={name},status.phase!=Succeeded,status.phase!=Failed");
    let options = ListOptions::field(selector);
    Ok(cluster.list(Kind::Pod, None, &options).await?)
}

pub(super) fn describe(node: &Node, pods: &[Value], sheet: &mut Sheet) {
    sheet.metadata(node);
    let created = node.metadata().creation_timestamp_text();
    sheet.field(0, "CreationTimestamp", created);
    let taints = node.spec().taints().iter().map(|taint| {
        let at = |pointer: &str| json::text(taint, pointer);
        let value = at("/value");
        let equals = if value.is_empty() { "" } else { "=" };
        format!("{}{equals}{value}:{}", at("/key"), at("/effect"))
    });
    sheet.list(0, "Taints", taints.collect());
    let is_cordoned = node.spec().unschedulable();
    sheet.field(0, "Unschedulable", &is_cordoned.to_string());
    let columns = [
        ("Type", "type"),
        ("Status", "status"),
        ("LastHeartbeatTime", "lastHeartbeatTime"),
        ("LastTransitionTime", "lastTransitionTime"),
        ("Reason", "reason"),
        ("Message", "message"),
    ];
    sheet.conditions(node, &columns);
    sheet.heading(0, "Addresses");
    for address in node.status().addresses() {
        let at = |pointer| json::text(address, pointer);
        sheet.field(1, at("/type"), at("/address"));
    }
    for (name, pointer) in
        [("Capacity", "/status/capacity"), ("Allocatable", "/status/allocatable")]
    {
        sheet.heading(0, name);
        for (resource, amount) in json::entries(node, pointer) {
            sheet.field(1, resource, &shown(amount));
        }
    }
    sheet.heading(0, "System Info");
    for (name, value) in json::entries(node, "/status/nodeInfo") {
        sheet.field(1, name, &shown(value));
    }
    sheet.field_opt(0, "PodCIDR", node.spec().pod_cidr());
    allocation(node, pods, sheet);
}

fn amount(amounts: &Value, resource: &str) -> Option<i64> {
    let text = shown(amounts.get(resource)?);
    match resource {
        "cpu" => quantity::millicores(&text).ok(),
        _ => quantity::units(&text).ok(),
    }
}

/// A pod's `requests` or `limits` of a resource, with its init containers, sidecars and overhead.
fn effective(pod: &Pod, part: &str, resource: &str) -> i64 {
    let spec = pod.spec();
    let of = |owner: &Value| amount(owner.get("resources")?.get(part)?, resource);
    let sum =
        of(spec).unwrap_or_else(|| Requests::peak(spec, |container| of(container).unwrap_or(0)));
    let overhead =
        if sum > 0 || part == "requests" { amount(spec.overhead(), resource) } else { None };
    sum.saturating_add(overhead.unwrap_or(0))
}

/// The requests and the limits of some pods, each with its share of the node.
fn shares(node: &Node, pods: &[Value], resource: &str) -> [String; 2] {
    let whole = amount(node.status().allocatable(), resource).unwrap_or(0);
    ["requests", "limits"].map(|part| {
        let sum = pods
            .iter()
            .map(|pod| effective(Pod::of(pod), part, resource))
            .fold(0, i64::saturating_add);
        let text = match resource {
            "cpu" => quantity::format_millicores(sum),
            _ => quantity::format_bytes(sum),
        };
        format!("{text} ({}%)", sum.saturating_mul(100).checked_div(whole).unwrap_or(0))
    })
}

fn allocation(node: &Node, pods: &[Value], sheet: &mut Sheet) {
    sheet.heading(0, "Non-terminated Pods");
    let now = age::now();
    let mut rows = Vec::new();
    for pod in pods {
        let only_pod = std::slice::from_ref(pod);
        let mut row = vec![json::namespace(pod).to_owned(), json::name(pod).to_owned()];
        row.extend(shares(node, only_pod, "cpu"));
        row.extend(shares(node, only_pod, "memory"));
        row.push(age::since(pod.metadata().creation_timestamp_text(), now));
        rows.push(row);
    }
    let headings = [
        "Namespace",
        "Name",
        "CPU Requests",
        "CPU Limits",
        "Memory Requests",
        "Memory Limits",
        "Age",
    ];
    sheet.table(1, &headings, rows);
    sheet.heading(0, "Allocated resources");
    let row = |resource: &str| {
        [resource.to_owned()].into_iter().chain(shares(node, pods, resource)).collect::<Vec<_>>()
    };
    let rows = ["cpu", "memory", "ephemeral-storage"].map(row);
    sheet.table(1, &["Resource", "Requests", "Limits"], rows.into());
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn init_containers_and_sidecars_count() {
        let container = |cpu: &str, policy: &str| json!({"restartPolicy": policy, "resources": {"requests": {"cpu": cpu}}});
        let spec = json!({"initContainers": [container("250m", "Always"), container("500m", "")], "containers": [container("100m", "")]});
        let node = json!({"status": {"allocatable": {"cpu": "1"}}});
        assert_eq!(
            super::shares(skiff_objects::Node::of(&node), &[json!({"spec": spec})], "cpu"),
            ["750m (75%)", "0 (0%)"]
        );
    }
}
