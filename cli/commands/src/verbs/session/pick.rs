//! Resolves command-line arguments to a pod and a container.

use std::time::Duration;

use serde_json::Value;
use skiff_api::Kind;
use skiff_client::ListOptions;
use skiff_objects::{Pod, Workload};
use skiff_operations::objects::pods;
use tokio::time::{Instant, sleep};

use super::Container;
use crate::args::PodArgs;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::CliError;
use crate::verbs::logs;
use skiff_api::json::{self as field, text};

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
    if *kind == Kind::Pod {
        return Ok(object.clone());
    }
    let selector = pods::selector(*kind, Workload::of(object));
    let selector =
        selector.ok_or_else(|| CliError::Usage(format!("{} selects no pods", args.pod)))?;
    let scope = Some(cluster.namespace.as_str());
    let (options, began) = (ListOptions::labels(selector.to_string()), Instant::now());
    loop {
        let pods = cluster.list(Kind::Pod, scope, &options).await?;
        if let Some(pod) = pods::best(&cluster.client, &pods).await {
            return Ok(pod.clone());
        }
        // A finished Job creates no more pods, so return its last one. Callers that need a running pod check for that.
        let has = |condition| field::condition(object, condition).is_some();
        let has_ended = has("Complete") || has("Failed");
        if let Some(pod) = pods.last()
            && has_ended
        {
            return Ok(Value::clone(pod));
        }
        if began.elapsed() >= args.pod_running_timeout {
            let doing = format!("cannot connect to {}", args.pod);
            return Err(CliError::process(doing, "it has no running pod"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The named container of a pod, or its default one.
pub(super) fn container<'a>(
    cluster: &'a Cluster,
    pod: &Pod,
    name: Option<&str>,
    is_quiet: bool,
) -> Result<Container<'a>, CliError> {
    let name = name.or_else(|| pods::default_container(pod).filter(|_| is_quiet));
    let name = logs::containers(pod, name, false)?.concat();
    Ok(Container {
        client: &cluster.client,
        pod: field::key(Kind::Pod, pod),
        name,
        overrides: skiff_streams::Overrides::default(),
    })
}

/// Finds the container `name` in any container list under `part` (`/spec` or `/status`); null if absent.
pub(super) fn entry<'a>(pod: &'a Value, part: &str, name: &str) -> &'a Value {
    let lists =
        field::entries(pod, part).filter(|(list, _)| list.to_lowercase().contains("container"));
    lists
        .flat_map(|(_, list)| field::items(list, ""))
        .find(|container| text(container, "/name") == name)
        .unwrap_or(&Value::Null)
}
