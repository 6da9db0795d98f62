//! Prints the last lines that nodes keep of deleted pods.

use skiff_api::logs::{DeletedPod, DeletedPods, KeptRun};
use skiff_api::{Key, Kind, Millis, protocol};
use skiff_client::Request;
use skiff_objects::AnyObject as _;

use super::select::{Group, LogSubject};
use super::{ContainerLog, print_each, request};
use crate::args::LogsArgs;
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::print;

/// The target's deleted pods, oldest first. `group` is `None` if the target is a pod, or no longer exists.
pub(super) async fn list(
    cluster: &Cluster,
    target: &LogSubject,
    group: Option<&Group>,
) -> Result<Vec<DeletedPod>, CliError> {
    let (filter, value) = match (target, group) {
        (LogSubject::Object(Kind::Pod, name), _) => ("name", name.clone()),
        (LogSubject::Selector(selector), _) => ("labelSelector", selector.clone()),
        (LogSubject::Object(Kind::Service, _), Some(group)) => {
            ("labelSelector", group.selector.clone())
        }
        (LogSubject::Object(kind, name), _) => ("owner", format!("{}/{name}", kind.info().name)),
    };
    let request = Request::get(protocol::LOGS_DELETED)
        .query("namespace", cluster.namespace.clone())
        .query(filter, value);
    let found: DeletedPods = cluster.client.json(request).await?;
    for node in &found.unreachable_nodes {
        print::warning(&format!(
            "node {node} is unreachable; the logs of its deleted pods are missing"
        ));
    }
    Ok(found.items)
}

/// The deleted pods to show in place of a target that has no pods: the newest, or all for `--all-pods`. The pods of an
/// earlier workload with the same name are left out.
pub(super) fn substitutes(
    mut pods: Vec<DeletedPod>,
    args: &LogsArgs,
    group: Option<&Group>,
) -> Vec<DeletedPod> {
    let owner = group.and_then(|group| group.owner.as_ref());
    let created = owner
        .map(|(_, owner)| owner.metadata().creation_timestamp_text())
        .and_then(Millis::parse)
        .unwrap_or_default();
    pods.retain(|pod| pod.pod.created_millis >= created.0);
    if args.all_pods { pods } else { pods.pop().into_iter().collect() }
}

/// Prints the logs of the pods.
pub(super) async fn show(
    cluster: &Cluster,
    args: &LogsArgs,
    pods: &[DeletedPod],
) -> Result<(), CliError> {
    let mut logs = Vec::new();
    for deleted in pods {
        let pod = &deleted.pod;
        for run in runs(deleted, args) {
            let source = ContainerLog {
                pod: Key::new(Kind::Pod, &pod.namespace, &pod.name),
                container: run.container.clone(),
            };
            let request = request(args, &source)
                .query("uid", pod.uid.clone())
                .query("node", pod.node.clone())
                .query("restartCount", run.restart_count.to_string());
            logs.push((source, request));
        }
    }
    if let (true, [only]) = (logs.is_empty(), pods) {
        let kept = only
            .runs
            .iter()
            .map(|run| format!("{} (restart {})", run.container, run.restart_count));
        return Err(CliError::Usage(format!(
            "pod {} was deleted, and that log is not kept; kept are: {}",
            only.pod.name,
            kept.collect::<Vec<_>>().join(", ")
        )));
    }
    print_each(cluster, args, logs).await
}

/// The last run of each selected container, or the one before it for `--previous`.
fn runs<'a>(deleted: &'a DeletedPod, args: &LogsArgs) -> Vec<&'a KeptRun> {
    let named = args.container.as_ref();
    let named = named.unwrap_or(&deleted.pod.default_container);
    let containers = deleted.runs.chunk_by(|a, b| a.container == b.container);
    let runs = containers.filter_map(|runs| runs.iter().rev().nth(usize::from(args.previous)));
    runs.filter(|run| args.all_containers || run.container == *named).collect()
}
