//! Resolves command-line arguments to a pod and a container.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::k8s_openapi::api::core::v1::Node;
use skiff_api::{Kind, LabelSelector};
use skiff_client::ListOptions;
use tokio::time::{Instant, sleep};

use super::Container;
use crate::args::PodArgs;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::CliError;
use crate::verbs::logs;
use skiff_api::json::{self as field, at, text};

/// Interval between polls while waiting for a pod.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Fetches the object named in the arguments.
pub(super) async fn named(cluster: &Cluster, args: &PodArgs) -> Result<(Kind, Value), CliError> {
    let (kind, name) = args.pod.split_once('/').unwrap_or(("pod", &args.pod));
    let kind = resource::kind(kind)?;
    Ok((kind, cluster.get(kind, name).await?))
}

/// The named pod or, for a workload or Service, its running pod that has been ready the longest. Waits for a running
/// pod if there is none yet.
pub(super) async fn pod(
    cluster: &Cluster,
    args: &PodArgs,
    (kind, object): &(Kind, Value),
) -> Result<Value, CliError> {
    let selector = match (*kind, at(object, "/spec/selector")) {
        (Kind::Pod, _) => return Ok(object.clone()),
        (Kind::Service | Kind::ReplicationController, labels) => json!({"matchLabels": labels}),
        (_, selector) => selector.clone(),
    };
    let selector = LabelSelector::from_json(&selector)
        .ok()
        .filter(|selector| !selector.is_empty());
    let selector =
        selector.ok_or_else(|| CliError::Usage(format!("{} selects no pods", args.pod)))?;
    let scope = Some(cluster.namespace.as_str());
    let (options, began) = (ListOptions::labels(selector.to_string()), Instant::now());
    loop {
        let pods = cluster.list(Kind::Pod, scope, &options).await?;
        if let Some(pod) = best(cluster, &pods).await {
            return Ok(pod.clone());
        }
        // A finished Job creates no more pods, so return its last one. Callers that need a running pod check for that.
        let has = |condition| field::condition(object, condition).is_some();
        let has_ended = has("Complete") || has("Failed");
        if let Some(pod) = pods.last().filter(|_| has_ended) {
            return Ok(Value::clone(pod));
        }
        if began.elapsed() >= args.pod_running_timeout {
            let doing = format!("cannot connect to {}", args.pod);
            return Err(CliError::process(doing, "it has no running pod"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The running pod that has been ready the longest, preferring those that are not terminating and whose node is ready.
pub(crate) async fn best<'a>(cluster: &Cluster, pods: &'a [Value]) -> Option<&'a Value> {
    let broken = match pods.len() > 1 {
        true => unready_nodes(cluster).await,
        false => BTreeSet::new(),
    };
    best_of(pods, &broken)
}

/// A pod stays ready for a while on a node without Docker. A user who may not list nodes gets none.
async fn unready_nodes(cluster: &Cluster) -> BTreeSet<String> {
    let all = ListOptions::default();
    let listed = cluster.client.list::<Node>(Kind::Node, None, &all).await;
    let nodes = listed.map(|list| list.items).unwrap_or_default();
    let unready = |node: Node| {
        let mut conditions = node.status?.conditions?.into_iter();
        conditions.find(|one| one.type_ == "Ready" && one.status != "True")?;
        node.metadata.name
    };
    nodes.into_iter().filter_map(unready).collect()
}

fn best_of<'a>(pods: &'a [Value], broken: &BTreeSet<String>) -> Option<&'a Value> {
    let running = pods
        .iter()
        .filter(|pod| text(pod, "/status/phase") == "Running");
    running.min_by_key(|pod| {
        let ready = field::condition(pod, "Ready").filter(|ready| text(ready, "/status") == "True");
        let is_leaving = !at(pod, "/metadata/deletionTimestamp").is_null();
        let ready_since = ready.map(|ready| text(ready, "/lastTransitionTime"));
        let is_stranded = broken.contains(text(pod, "/spec/nodeName"));
        (is_stranded, is_leaving, ready.is_none(), ready_since)
    })
}

/// The named container of a pod, or its default one.
pub(super) fn container<'a>(
    cluster: &'a Cluster,
    pod: &Value,
    name: Option<&str>,
    is_quiet: bool,
) -> Result<Container<'a>, CliError> {
    let name = name.or_else(|| logs::default_container(pod).filter(|_| is_quiet));
    let name = logs::containers(pod, name, false)?.concat();
    Ok(Container {
        client: &cluster.client,
        pod: field::key(Kind::Pod, pod),
        name,
    })
}

/// Finds the container `name` in any container list under `part` (`/spec` or `/status`); null if absent.
pub(super) fn entry<'a>(pod: &'a Value, part: &str, name: &str) -> &'a Value {
    let lists =
        field::entries(pod, part).filter(|(list, _)| list.to_lowercase().contains("container"));
    let mut all = lists.flat_map(|(_, list)| field::items(list, ""));
    all.find(|one| text(one, "/name") == name)
        .unwrap_or(&Value::Null)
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
