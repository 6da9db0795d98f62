//! `skiff logs`: prints the container logs of one or more pods.

mod copy;
mod deleted;
mod follow;
mod pods;
mod position;
mod reader;
mod select;

use std::time::Duration;

use serde_json::Value;
use skiff_api::{Key, Kind};
use skiff_client::Request;
use skiff_objects::{AnyObject as _, Container, Pod};
use skiff_operations::objects::logs::{Period, current_run, with_times};
use skiff_operations::objects::pods::{DEFAULT_CONTAINER, best, default_container};

use self::copy::print_each;
use self::select::{Group, LogSubject};
use crate::args::{LogsArgs, Moment};
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::json;
use crate::output::error::CliError;
use crate::output::print::quote;
use crate::output::{age, print};

/// Default number of lines per container with `--selector`, as in kubectl.
const SELECTED_TAIL: i64 = 10;

/// One container's log.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ContainerLog {
    pod: Key,
    container: String,
    node: String,
}

/// Runs `skiff logs`.
pub(crate) async fn run(cluster: &Cluster, args: &LogsArgs) -> Result<(), CliError> {
    let prefix = args.prefix || args.all_pods || args.deleted;
    Box::pin(show(cluster, &LogsArgs { prefix, ..args.clone() })).await
}

/// Like [`run`], but lines have a prefix only if `args` asks for one.
pub(crate) async fn show(cluster: &Cluster, args: &LogsArgs) -> Result<(), CliError> {
    let args = &LogsArgs {
        container: args.container.clone().or(args.target.get(1).cloned()),
        all_pods: args.all_pods || args.deleted,
        ..args.clone()
    };
    let period = period(args);
    if period.from.is_some_and(|from| period.ends_before(from)) {
        return Err(CliError::usage("--until is before --since"));
    }
    let target = LogSubject::of(args)?;
    let (pods, group) = match target.resolve(cluster).await {
        Ok(found) => found,
        Err(CliError::Client(error)) if error.is_not_found() => {
            return without_pods(cluster, args, &target, None, error.into()).await;
        }
        Err(error) => return Err(error),
    };
    let group = group.as_ref();
    let follows = args.follow && !args.previous;
    if let Some((kind, owner)) = group.and_then(|group| group.owner.as_ref())
        && pods.is_empty()
        && !(follows && *kind == Kind::CronJob)
    {
        let name = resource::display_object(*kind, owner);
        let error = CliError::Usage(format!("{name} has no pods yet"));
        return without_pods(cluster, args, &target, group, error).await;
    }
    let (mut earlier, mut outcome) = (Vec::new(), Ok(()));
    if args.deleted {
        earlier = deleted::list(cluster, args, &target, group).await?;
        if let Err(error) = deleted::show(cluster, args, &earlier).await {
            print::error(&error);
            outcome = Err(CliError::Reported);
        }
    }
    if args.selector.is_some() && pods.is_empty() {
        if earlier.is_empty() {
            let namespace = &cluster.namespace;
            print::note(&format!("No resources found in {namespace} namespace."));
        }
        return outcome;
    }
    let shown = match group {
        Some(group) if follows => Box::pin(follow::group(cluster, args, group, pods)).await,
        Some(group) if group.owner.is_some() && !args.all_pods => {
            let picked = pick(cluster, group, &pods).await;
            existing(cluster, args, picked.as_slice()).await
        }
        Some(_) | None => existing(cluster, args, &pods).await,
    };
    shown.and(outcome)
}

/// Prints the kept logs of a pod or workload that does not exist, or has no pods. Returns `error` if there are none.
async fn without_pods(
    cluster: &Cluster,
    args: &LogsArgs,
    target: &LogSubject,
    group: Option<&Group>,
    error: CliError,
) -> Result<(), CliError> {
    let listed = deleted::list(cluster, args, target, group).await;
    let pods = if args.deleted {
        listed?
    } else if args.follow && group.is_some_and(|group| group.kind() != Some(Kind::Job)) {
        // A script that waits for a workload's pod must not be given the log of an old one.

        Vec::new()
    } else {
        deleted::substitutes(listed.unwrap_or_default(), args, group)
    };
    if pods.is_empty() {
        return Err(error);
    }
    for pod in pods.iter().filter(|_| !args.deleted) {
        let (name, node) = (&pod.pod.name, &pod.pod.node);
        print::note(&format!(
            "pod/{name} was deleted; showing the last lines that node {node} kept"
        ));
    }
    deleted::show(cluster, args, &pods).await
}

/// Prints the current logs of these pods.
async fn existing(cluster: &Cluster, args: &LogsArgs, pods: &[Value]) -> Result<(), CliError> {
    let mut logs = Vec::new();
    for pod in pods {
        for container in containers(Pod::of(pod), args.container.as_deref(), args.all_containers)? {
            let node = Pod::of(pod).spec().node_name().to_owned();
            let source = ContainerLog { pod: json::key(Kind::Pod, pod), container, node };
            let request = narrowed(args, current_run(&source.pod, &source.container));
            logs.push((source, request));
        }
    }
    if args.follow && logs.len() > 1 {
        return follow::all(cluster, args, logs).await;
    }
    print_each(cluster, args, logs).await
}

/// Prints one container's error and records it in `outcome`, so that the other logs continue. Returns the error if
/// stdout is closed.
fn report_error(
    error: CliError,
    source: &ContainerLog,
    outcome: &mut Result<(), CliError>,
) -> Result<(), CliError> {
    if error.is_quiet() {
        return Err(error);
    }
    print::note(&format!("{}: {}", source.prefix().trim_end(), error.line()));
    *outcome = Err(CliError::Reported);
    Ok(())
}

/// Picks one pod of a workload as kubectl does, preferring a ready one. Of a CronJob, it picks the newest.
async fn pick(cluster: &Cluster, group: &Group, pods: &[Value]) -> Option<Value> {
    let is_cron_job = group.kind() == Some(Kind::CronJob);
    let created = |pod: &&Value| pod.metadata().creation_timestamp_text().to_owned();
    let pod = if is_cron_job {
        pods.iter().max_by_key(created)?
    } else {
        best(&cluster.client, pods).await.or(pods.first())?
    };
    if pods.len() > 1 {
        let all = if is_cron_job {
            "add --all-pods".to_owned()
        } else {
            format!("skiff logs -n {} -l {} --prefix", cluster.namespace, quote(&group.selector))
        };
        let (count, name) = (pods.len(), json::name(pod));
        print::note(&format!("Found {count} pods, using pod/{name}\nFor all of them: {all}"));
    }
    Some(pod.clone())
}

/// The names of the selected containers: the `named` one, `all` of them, or the default one.
pub(crate) fn containers(
    pod: &Pod,
    named: Option<&str>,
    all: bool,
) -> Result<Vec<String>, CliError> {
    let of = |field: &str| {
        json::items(pod, &format!("/spec/{field}"))
            .iter()
            .map(|container| Container::of(container).name().to_owned())
            .collect::<Vec<_>>()
    };
    let every = ["initContainers", "containers", "ephemeralContainers"].map(of).concat();
    let pod_name = json::name(pod);
    if let Some(name) = named {
        if every.iter().any(|container| container == name) {
            return Ok(vec![name.to_owned()]);
        }
        return Err(CliError::Usage(format!(
            "container {name} is not valid for pod {pod_name}; choose one of: {}",
            every.join(", ")
        )));
    }
    if all {
        return Ok(every);
    }
    let default = json::annotation(pod, DEFAULT_CONTAINER);
    let chosen = default_container(pod)
        .map(str::to_owned)
        .ok_or_else(|| CliError::Usage(format!("pod {pod_name} has no container")))?;
    if every.len() > 1 && default.is_empty() {
        print::note(&format!("Defaulted container {chosen:?} out of: {}", every.join(", ")));
    }
    Ok(vec![chosen])
}

/// The number of existing lines to show; `None` for all.
fn tail(args: &LogsArgs) -> Option<i64> {
    let selected = args.selector.is_some().then_some(SELECTED_TAIL);
    args.tail.or(selected).filter(|lines| *lines >= 0)
}

/// The times that the arguments select.
fn period(args: &LogsArgs) -> Period {
    let time = |moment: Moment| moment.time(age::now());
    Period { from: args.since.map(time), until: args.until.map(time) }
}

/// Narrows a request to the part of a log that the arguments select.
fn narrowed(args: &LogsArgs, request: Request) -> Request {
    let tail_lines = if args.until.is_some() { None } else { tail(args) };
    let request = since(request, args.since, Duration::ZERO)
        .query_opt("follow", args.follow.then_some("true"))
        .query_opt("previous", args.previous.then_some("true"))
        .query_opt("tailLines", tail_lines.map(|lines| lines.to_string()));
    if period(args).is_bounded() {
        return with_times(request);
    }
    request.query_opt("timestamps", args.timestamps.then_some("true"))
}

/// Adds a log's start, which the user named `elapsed` ago. A duration is measured on the node's clock.
fn since(request: Request, start: Option<Moment>, elapsed: Duration) -> Request {
    match start {
        Some(Moment::Ago(ago)) => {
            request.query("sinceSeconds", ago.saturating_add(elapsed).as_secs().max(1).to_string())
        }
        Some(Moment::At(time)) => request.query("sinceTime", time.rfc3339()),
        None => request,
    }
}

impl ContainerLog {
    fn prefix(&self) -> String {
        format!("[pod/{}/{}] ", self.pod.name, self.container)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn containers_are_chosen_as_kubectl_does() {
        let pod = json!({"metadata": {"name": "p"}, "spec": {
            "initContainers": [{"name": "i"}], "containers": [{"name": "a"}, {"name": "b"}]}});
        let mut annotated = pod.clone();
        annotated["metadata"]["annotations"] =
            json!({"kubectl.kubernetes.io/default-container": "b"});
        let cases = [
            ("the first", &pod, None, false, "a"),
            ("the annotated one", &annotated, None, false, "b"),
            ("a named one", &annotated, Some("i"), false, "i"),
            ("all", &pod, None, true, "i a b"),
            (
                "a wrong name",
                &pod,
                Some("x"),
                false,
                "container x is not valid for pod p; choose one of: i, a, b",
            ),
        ];
        for (name, pod, named, all, expected) in cases {
            let found = match containers(skiff_objects::Pod::of(pod), named, all) {
                Ok(names) => names.join(" "),
                Err(error) => error.to_string(),
            };
            assert_eq!(found, expected, "{name}");
        }
    }
}
