//! `skiff logs -f` for several containers. For a workload or a selector, it also follows the pods and containers that
//! start later, so it continues through a rollout.

use serde_json::Value;
use skiff_api::{Kind, Reason};
use skiff_client::{ClientError, Event, ListOptions, Request, Watcher};
use skiff_objects::AnyObject as _;
use tokio::task::JoinSet;

use super::copy::lines;
use super::pods::Pods;
use super::reader::Reader;
use super::select::Group;
use super::{ContainerLog, report_error};
use crate::args::LogsArgs;
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

fn check_count(count: usize, args: &LogsArgs) -> Result<(), CliError> {
    let limit = args.max_log_requests;
    if count > usize::from(limit) {
        return Err(CliError::Usage(format!(
            "cannot follow {count} logs at once (the limit is {limit}); select fewer pods, or raise --max-log-requests"
        )));
    }
    Ok(())
}

/// Follows the given logs until they all end.
pub(super) async fn all(
    cluster: &Cluster,
    args: &LogsArgs,
    logs: Vec<(ContainerLog, Request)>,
) -> Result<(), CliError> {
    check_count(logs.len(), args)?;
    let (mut tasks, mut outcome) = (JoinSet::new(), Ok(()));
    for (source, request) in logs {
        let (client, args) = (cluster.client.clone(), args.clone());
        tasks.spawn(async move {
            let copied = async { lines(client.stream(request).await?, &args, &source).await };
            (copied.await, source)
        });
    }
    while let Some(ended) = tasks.join_next().await {
        if let Ok((Err(error), source)) = ended {
            report_error(error, &source, &mut outcome)?;
        }
    }
    outcome
}

/// Follows the logs of a group's pods, until it has finished or the user interrupts the command. `first` holds the pods
/// that it had at the start.
pub(super) async fn group(
    cluster: &Cluster,
    args: &LogsArgs,
    group: &Group,
    first: Vec<Value>,
) -> Result<(), CliError> {
    let mut pods = Pods::new(args, group, first)?;
    check_count(pods.active(), args)?;
    let watch = |kind, options| cluster.watch(kind, cluster.scope(false), options);
    let watch_pods = || Some(watch(Kind::Pod, ListOptions::labels(group.selector.clone())));
    let mut pod_watch = watch_pods();
    let mut owner_watch = group.owner.as_ref().map(|(kind, owner)| {
        let name = format!("metadata.name={}", json::name(owner));
        watch(*kind, ListOptions::field(name))
    });
    let (mut readers, mut outcome) = (JoinSet::new(), Ok(()));
    let (mut owner_has_ended, mut has_warned) = (false, false);
    loop {
        start_readers(cluster, args, &mut pods, &mut readers);
        if pod_watch.is_none() {
            pods.lose_watch();
        }
        let is_full = pods.has_due() && pods.active() > usize::from(args.max_log_requests);
        if is_full && !std::mem::replace(&mut has_warned, true) {
            print::warning("some logs are delayed until others end; raise --max-log-requests");
        }
        // A Job replaces a failed pod after a delay, and a CronJob starts new Jobs.
        let expects_pods = match group.kind() {
            Some(Kind::Job) => owner_watch.is_some(),
            kind => kind == Some(Kind::CronJob),
        };
        let has_finished = pods.have_finished() && !expects_pods;
        if readers.is_empty() && (owner_has_ended || has_finished || pod_watch.is_none()) {
            return outcome;
        }
        tokio::select! {
            Some(ended) = readers.join_next() => {
                let (result, reader) = ended.map_err(|error| CliError::process("cannot follow a log", error))?;
                pods.finish(&reader.run, reader.position);
                result.or_else(|error| report_error(error, &reader.run.source, &mut outcome))?;
            }
            event = next_event(&mut pod_watch) => match event {
                Ok(event) => pods.apply(event),
                Err(error) => print::warning(&format!("cannot watch for new pods: {}", CliError::from(error))),
            },
            event = next_event(&mut owner_watch) => if event.is_ok_and(|event| ends_owner(&event)) {
                // The pods' watch may lag, so take their state from a list, and watch from there.
                (owner_has_ended, owner_watch, pod_watch) = (true, None, watch_pods());
                pods.apply(Event::Restarted(group.pods(cluster).await?));
            },
        }
    }
}

/// Starts to read the runs that are due, as far as the limit allows.
fn start_readers(
    cluster: &Cluster,
    args: &LogsArgs,
    pods: &mut Pods<'_>,
    readers: &mut JoinSet<(Result<(), CliError>, Reader)>,
) {
    while readers.len() < usize::from(args.max_log_requests)
        && let Some((run, position)) = pods.take_due()
    {
        if run.initial.is_none() && !run.is_unconfirmed {
            let ContainerLog { pod, container, .. } = &run.source;
            print::note(&format!("Following pod/{}, container {container}", pod.name));
        }
        let mut reader = Reader::new(cluster.client.clone(), args.clone(), run, position);
        readers.spawn(async move { (reader.follow().await, reader) });
    }
}

/// The next event of a watch; never completes without one. A watch that is not permitted is dropped. Cancel-safe.
async fn next_event(watch: &mut Option<Watcher>) -> Result<Event, ClientError> {
    let Some(watcher) = watch else {
        return std::future::pending().await;
    };
    let event = watcher.next().await;
    let is_refused = |error: &ClientError| error.is(Reason::Forbidden) || error.is_unauthorized();
    if event.as_ref().is_err_and(is_refused) {
        *watch = None;
    }
    event
}

/// Whether the event shows that the workload starts no more pods: it was deleted, or it is a Job that has finished.
fn ends_owner(event: &Event) -> bool {
    let has_finished = |owner: &Value| {
        let mut conditions =
            ["Complete", "Failed"].map(|kind| owner.condition(kind)).into_iter().flatten();
        conditions.any(|condition| condition.status() == "True")
    };
    match event {
        Event::Applied(owner) => has_finished(owner),
        Event::Deleted(_) => true,
        Event::Restarted(all) => all.iter().all(has_finished),
    }
}
