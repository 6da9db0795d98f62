//! Prints the logs that nodes keep of deleted pods and earlier runs.

use skiff_api::logs::{DeletedPod, KeptRun};
use skiff_api::{Key, Kind, Millis};
use skiff_objects::AnyObject as _;
use skiff_operations::objects::logs::{Period, Subject, ended_run, ended_runs};

use super::select::{Group, LogSubject};
use super::{ContainerLog, narrowed, period, print_each};
use crate::args::LogsArgs;
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::print;

/// The target's deleted pods, oldest first. `group` is `None` if the target is a pod, or no longer exists.
pub(super) async fn list(
    cluster: &Cluster,
    args: &LogsArgs,
    target: &LogSubject,
    group: Option<&Group>,
) -> Result<Vec<DeletedPod>, CliError> {
    let subject = match (target, group) {
        (LogSubject::Selector(selector), _) => Subject::Selector(selector),
        (LogSubject::Object(Kind::Service, _), Some(group)) => Subject::Selector(&group.selector),
        (LogSubject::Object(kind, name), _) => Subject::Object(*kind, name),
    };
    let period = if wants_all_runs(args) { period(args) } else { Period::default() };
    let found = ended_runs(&cluster.client, &cluster.namespace, subject, period).await?;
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
                node: pod.node.clone(),
            };
            logs.push((source, narrowed(args, ended_run(pod, run))));
        }
    }
    if let (true, [only]) = (logs.is_empty() && !wants_all_runs(args), pods) {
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

fn wants_all_runs(args: &LogsArgs) -> bool {
    args.deleted && !args.previous && period(args).is_bounded()
}

/// The runs of the selected containers: all of a period, or else the last, or the one before it for `--previous`.
fn runs<'a>(deleted: &'a DeletedPod, args: &LogsArgs) -> Vec<&'a KeptRun> {
    let named = args.container.as_ref();
    let named = named.unwrap_or(&deleted.pod.default_container);
    let is_selected = |run: &&KeptRun| args.all_containers || run.container == *named;
    if wants_all_runs(args) {
        return deleted.runs.iter().filter(is_selected).collect();
    }
    let containers = deleted.runs.chunk_by(|a, b| a.container == b.container);
    let runs = containers.filter_map(|runs| runs.iter().rev().nth(usize::from(args.previous)));
    runs.filter(is_selected).collect()
}
