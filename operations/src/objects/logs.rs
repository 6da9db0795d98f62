//! Finds and requests the logs of runs that have ended, for the CLI and the UI.

use skiff_api::logs::{DeletedPods, KeptRun, LoggedPod};
use skiff_api::{Key, Kind, Millis, Subresource, protocol};
use skiff_client::request::object_path;
use skiff_client::{Client, ClientError, Request};

/// Whose logs are wanted.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    /// A pod, or a workload.
    Object(Kind, &'a str),
    /// The pods that match a label selector.
    Selector(&'a str),
}

/// The times whose lines are wanted. The default is any time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Period {
    /// The earliest.
    pub from: Option<Millis>,
    /// The latest.
    pub until: Option<Millis>,
}

impl Period {
    /// Whether it has a start or an end.
    #[must_use]
    pub fn is_bounded(self) -> bool {
        self != Self::default()
    }

    /// Whether it ends before `time`.
    #[must_use]
    pub fn ends_before(self, time: Millis) -> bool {
        self.until.is_some_and(|until| until < time)
    }
}

/// The subject's deleted pods, oldest first. For a bounded period, the runs that may have lines in it, including the
/// earlier runs of pods that still exist.
///
/// # Errors
/// If the request fails. An unreachable node is named in the result.
pub async fn ended_runs(
    client: &Client,
    namespace: &str,
    subject: Subject<'_>,
    period: Period,
) -> Result<DeletedPods, ClientError> {
    let (filter, value) = match subject {
        Subject::Object(Kind::Pod, name) => ("name", name.to_owned()),
        Subject::Object(kind, name) => ("owner", format!("{}/{name}", kind.info().name)),
        Subject::Selector(selector) => ("labelSelector", selector.to_owned()),
    };
    let from = period.from.unwrap_or_default().max(Millis(0));
    let request = Request::get(protocol::LOGS_DELETED)
        .query("namespace", namespace)
        .query(filter, value)
        .query_opt("sinceTime", period.is_bounded().then(|| from.rfc3339()));
    let mut found: DeletedPods = client.json(request).await?;
    found.items.retain(|listed| !period.ends_before(Millis(listed.pod.created_millis)));
    Ok(found)
}

/// The request for the log of a container's current run.
#[must_use]
pub fn current_run(pod: &Key, container: &str) -> Request {
    let log = Request::get(object_path(pod, Some(Subresource::Log)));
    log.accept("*/*").query("container", container)
}

/// The request for the log of a run that [`ended_runs`] has found.
#[must_use]
pub fn ended_run(pod: &LoggedPod, run: &KeptRun) -> Request {
    current_run(&Key::new(Kind::Pod, &pod.namespace, &pod.name), &run.container)
        .query("uid", pod.uid.clone())
        .query("node", pod.node.clone())
        .query("restartCount", run.restart_count.to_string())
}

/// Asks for timestamps, and for the line that [`gap`] recognises.
#[must_use]
pub fn with_times(request: Request) -> Request {
    request.query("timestamps", "true").query("gaps", "true")
}

/// What to tell the user, if this line says that earlier lines were dropped.
#[must_use]
pub fn gap(line: &[u8]) -> Option<String> {
    let time = Millis::parse(str::from_utf8(line).ok()?)?.rfc3339();
    Some(format!(
        "lines before {time} may be missing: the log outgrew its share of the node's disk"
    ))
}
