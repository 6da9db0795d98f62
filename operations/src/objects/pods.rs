//! Chooses the pod and the container that a command on a workload means.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_api::json;
use skiff_api::{Key, Kind, LabelSelector, Subresource};
use skiff_client::request::object_path;
use skiff_client::{Client, ListOptions, Request};
use skiff_objects::{AnyObject as _, Node, Pod, Workload};

/// The pod annotation that names the default container.
pub const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// The selector of a workload's or a Service's pods, unless it is empty.
#[must_use]
pub fn selector(kind: Kind, object: &Workload) -> Option<LabelSelector> {
    let selector = match (kind, object.spec().selector()) {
        (Kind::Service | Kind::ReplicationController, labels) => json!({"matchLabels": labels}),
        (_, selector) => selector.clone().into(),
    };
    let selector = LabelSelector::from_json(&selector).ok();
    selector.filter(|selector| !selector.is_empty())
}

/// The running pod that has been ready the longest, preferring those that are not terminating and whose node is ready.
pub async fn best<'a>(client: &Client, pods: &'a [Value]) -> Option<&'a Value> {
    let broken = if pods.len() > 1 { unready_nodes(client).await } else { BTreeSet::new() };
    best_of(pods, &broken)
}

/// A pod stays ready for a while on a node without Docker. A user who may not list nodes gets none.
async fn unready_nodes(client: &Client) -> BTreeSet<String> {
    let all = ListOptions::default();
    let listed = client.list::<Node>(Kind::Node, None, &all).await;
    let nodes = listed.map(|list| list.items).unwrap_or_default();
    nodes
        .iter()
        .filter(|node| node.condition("Ready").is_some_and(|ready| ready.status() != "True"))
        .map(|node| node.metadata().name().to_owned())
        .collect()
}

fn best_of<'a>(pods: &'a [Value], broken: &BTreeSet<String>) -> Option<&'a Value> {
    let running = pods.iter().filter(|pod| Pod::of(pod).status().phase() == "Running");
    running.min_by_key(|pod| {
        let pod = Pod::of(pod);
        let ready = pod.condition("Ready").filter(|ready| ready.status() == "True");
        let is_leaving = pod.metadata().has_deletion_timestamp();
        let ready_since = ready.map(|ready| ready.last_transition_time_text());
        let is_stranded = broken.contains(pod.spec().node_name());
        (is_stranded, is_leaving, ready.is_none(), ready_since)
    })
}

/// The container named by the pod's default-container annotation, or else its first container.
#[must_use]
pub fn default_container(pod: &Pod) -> Option<&str> {
    let containers = pod.spec().containers();
    let mut names = containers.iter().map(|container| container.name());
    let default = json::annotation(pod, DEFAULT_CONTAINER);
    names.clone().find(|name| *name == default).or(names.next())
}

/// The request that starts a command in a container, or attaches if the command is empty.
#[must_use]
pub fn session(
    pod: &Key,
    container: &str,
    command: &[impl AsRef<str>],
    stdin: bool,
    tty: bool,
) -> Request {
    let part = if command.is_empty() { Subresource::Attach } else { Subresource::Exec };
    let mut request = Request::get(object_path(pod, Some(part))).query("container", container);
    let flags = [("stdin", stdin), ("stdout", true), ("stderr", !tty), ("tty", tty)];
    let flags = flags.map(|(name, is_set)| (name, is_set.to_string()));
    request.query.extend(flags);
    for word in command {
        request.query.push(("command", word.as_ref().to_owned()));
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pod_that_has_been_ready_for_longest_is_taken() {
        let worst_first = [
            ("Pending", "True", "1", "n1"),
            ("Running", "True", "0", "broken"),
            ("Running", "False", "1", "n1"),
            ("Running", "True", "3", "n1"),
            ("Running", "True", "2", "n1"),
        ];
        let pods = worst_first.map(|(phase, ready, since, node)| {
            let ready = json!({"type": "Ready", "status": ready, "lastTransitionTime": since});
            json!({"spec": {"nodeName": node}, "status": {"phase": phase, "conditions": [ready]}})
        });
        let broken = BTreeSet::from(["broken".to_owned()]);
        assert_eq!(best_of(&pods[..1], &broken), None);
        for last in 1..pods.len() {
            assert_eq!(best_of(&pods[..=last], &broken), Some(&pods[last]));
        }
    }
}
