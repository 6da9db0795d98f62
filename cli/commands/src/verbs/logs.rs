//! `skiff logs`: prints the container logs of one or more pods.

mod deleted;
mod follow;
mod pods;
mod position;
mod reader;
mod select;

use serde_json::Value;
use skiff_api::{Key, Kind, Subresource};
use skiff_client::request::object_path;
use skiff_client::{Client, Request};
use skiff_objects::{AnyObject as _, Container, Pod};
use skiff_operations::objects::pods::{DEFAULT_CONTAINER, best, default_container};

use self::select::{Group, LogSubject};
use crate::args::LogsArgs;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::output::print::quote;

/// Default number of lines per container with `--selector`, as in kubectl.
const SELECTED_TAIL: i64 = 10;

/// One container's log.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ContainerLog {
    pod: Key,
    container: String,
}

/// Runs `skiff logs`.
pub(crate) async fn run(cluster: &Cluster, args: &LogsArgs) -> Result<(), CliError> {
    let args = &LogsArgs {
        container: args.container.clone().or(args.target.get(1).cloned()),
        all_pods: args.all_pods || args.deleted,
        prefix: args.prefix || args.all_pods || args.deleted,
        ..args.clone()
    };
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
        earlier = deleted::list(cluster, &target, group).await?;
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
    let listed = deleted::list(cluster, target, group).await;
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
            let pod = json::key(Kind::Pod, pod);
            let source = ContainerLog { pod, container };
            let request = request(args, &source);
            logs.push((source, request));
        }
    }
    if args.follow && logs.len() > 1 {
        return follow::all(cluster, args, logs).await;
    }
    print_each(cluster, args, logs).await
}

/// Prints logs one after the other. A single log without a prefix is copied unchanged, since it may be binary.
async fn print_each(
    cluster: &Cluster,
    args: &LogsArgs,
    logs: Vec<(ContainerLog, Request)>,
) -> Result<(), CliError> {
    if let ([(_, request)], false) = (logs.as_slice(), args.prefix) {
        let mut stream = cluster.client.stream(request.clone()).await?;
        while let Some(data) = stream.next().await? {
            print::bytes(&data)?;
        }
        return Ok(());
    }
    let mut outcome = Ok(());
    for (source, request) in logs {
        let prefix = args.prefix.then(|| source.prefix());
        if let Err(error) = lines(&cluster.client, request, prefix).await {
            report_error(error, &source, &mut outcome)?;
        }
    }
    outcome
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

/// The request for the part of a log that the arguments select.
fn request(args: &LogsArgs, source: &ContainerLog) -> Request {
    let since = args.since.map(|since| since.as_secs().max(1));
    log_request(source)
        .query_opt("follow", args.follow.then_some("true"))
        .query_opt("previous", args.previous.then_some("true"))
        .query_opt("timestamps", args.timestamps.then_some("true"))
        .query_opt("tailLines", tail(args).map(|lines| lines.to_string()))
        .query_opt("sinceSeconds", since.map(|seconds| seconds.to_string()))
}

fn log_request(source: &ContainerLog) -> Request {
    Request::get(object_path(&source.pod, Some(Subresource::Log)))
        .accept("*/*")
        .query("container", source.container.clone())
}

/// Copies a log to stdout line by line, with a prefix if requested.
async fn lines(client: &Client, request: Request, prefix: Option<String>) -> Result<(), CliError> {
    let prefix = prefix.unwrap_or_default();
    let mut lines = client.stream(request).await?.lines();
    while let Some(line) = lines.next().await? {
        print::line(&format!("{prefix}{}", String::from_utf8_lossy(&line)))?;
    }
    Ok(())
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
