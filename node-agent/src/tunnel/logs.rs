//! `GET /pods/{namespace}/{name}/{uid}/log`: selects the container and streams its log.
//! `GET /kept-logs/{namespace}/{uid}?sinceTime=T`: lists the pods whose logs are kept; all of them if the uid is empty.

use std::future::ready;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use http::Response;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use percent_encoding::percent_decode_str;
use skiff_api::logs::KeptRun;
use skiff_api::{Kind, Millis, Reason, Status};
use tokio::task::spawn_blocking;

use super::Tunnel;
use super::router::{TunnelResponse, bad_request, json_response, set_type};
use crate::identity::wall_clock;
use crate::pod::DesiredPod;
use crate::pod::observed::ObservedPod;
use crate::runtime::docker::read_log_file;
use crate::runtime::{
    ContainerId, ContainerState, LogChunk, LogOptions, LogStream, RuntimeError, RuntimeStream,
};
use crate::sync::actions::awaits_restart;
use crate::sync::reconcile::View;

/// The parameters of a log request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LogRequest {
    name: String,
    uid: String,
    container: Option<String>,
    previous: bool,
    /// Selects one run of the container, which may already have been removed.
    attempt: Option<u32>,
    limit_bytes: Option<u64>,
    follow: bool,
    tail: Option<u64>,
    since_seconds: Option<u64>,
    since_time: Option<Millis>,
    timestamps: bool,
    gaps: bool,
    /// The only stream that is wanted.
    stream: Option<LogStream>,
}

impl LogRequest {
    /// Parses the path segments and the query string.
    ///
    /// # Errors
    /// A 400 `Status` for an invalid parameter.
    pub(super) fn parse(name: &str, uid: &str, query: &str) -> Result<Self, Status> {
        let mut request = Self { name: decode(name), uid: decode(uid), ..Self::default() };
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = decode(value);
            if value.is_empty() {
                continue;
            }
            let invalid = || bad_request(format!("{key}: Invalid value: {value:?}"));
            request.set(key, &value).ok_or_else(invalid)?;
        }
        Ok(request)
    }

    fn set(&mut self, key: &str, value: &str) -> Option<()> {
        match key {
            "container" => self.container = Some(value.to_owned()),
            "previous" => self.previous = flag(value)?,
            "restartCount" => self.attempt = Some(value.parse().ok()?),
            "follow" => self.follow = flag(value)?,
            "timestamps" => self.timestamps = flag(value)?,
            "gaps" => self.gaps = flag(value)?,
            "stream" if value == "Stdout" => self.stream = Some(LogStream::Stdout),
            "stream" if value == "Stderr" => self.stream = Some(LogStream::Stderr),
            "tailLines" => self.tail = Some(value.parse().ok()?),
            "limitBytes" => self.limit_bytes = Some(value.parse().ok()?),
            "sinceSeconds" => self.since_seconds = Some(value.parse().ok()?),
            "sinceTime" => self.since_time = Some(Millis::parse(value)?),
            // Ignore parameters that only concern the server, such as `pretty`.
            _ => {}
        }
        Some(())
    }

    fn options(&self, now: Millis) -> LogOptions {
        let ago = self.since_seconds.map(|seconds| {
            let millis = i64::try_from(seconds.saturating_mul(1000)).unwrap_or(i64::MAX);
            Millis(now.0.saturating_sub(millis))
        });
        LogOptions {
            follow: self.follow,
            tail: self.tail,
            since: self.since_time.or(ago),
            timestamps: self.timestamps,
            gaps: self.gaps && self.timestamps,
        }
    }

    /// Selects the container attempt whose log is requested.
    ///
    /// # Errors
    /// A `Status` in Kubernetes' wording if there is none.
    fn choose(&self, pod: &DesiredPod, observed: &ObservedPod) -> Result<ContainerId, Status> {
        let (name, pod_name) = (self.container_name(pod)?, &self.name);
        let Some(part) = pod.part(&name) else {
            let message = format!("container {name} is not valid for pod {pod_name}");
            return Err(bad_request(message));
        };
        let [latest, before] = observed.started(&name);
        if latest.is_none() && !self.previous {
            let status = pod.known_status(&name);
            let reason = status.and_then(|status| status.state.clone()?.waiting?.reason);
            let reason = reason.as_deref().unwrap_or("ContainerCreating");
            return Err(bad_request(format!(
                "container {name:?} in pod {pod_name:?} is waiting to start: {reason}"
            )));
        }
        // While a container waits for its restart, `--previous` means its newest attempt.
        if let Some(latest) = latest
            && (!self.previous || awaits_restart(pod, observed, part, latest))
        {
            return Ok(latest.id.clone());
        }
        before.map(|container| container.id.clone()).ok_or_else(|| {
            bad_request(format!(
                "previous terminated container {name:?} in pod {pod_name:?} not found"
            ))
        })
    }

    /// The requested run, if its container was removed, as by an eviction or `docker system prune`.
    fn removed_attempt(&self, view: &View) -> Option<u32> {
        let pod = view.desired.pods.get(&*self.uid)?;
        let name = self.container.as_deref()?;
        if let Some(observed) = view.observed_pods.get(&*self.uid)
            && let [Some(latest), before] = observed.started(name)
        {
            let is_earlier =
                self.previous && !awaits_restart(pod, observed, pod.part(name)?, latest);
            let earlier = latest.container.attempt.checked_sub(1);
            return earlier.filter(|_| is_earlier && before.is_none());
        }
        let state = pod.known_status(name)?.state.as_ref();
        let is_waiting = state.is_some_and(|state| state.waiting.is_some());
        ended_attempt(pod, name)?.checked_sub(u32::from(self.previous && !is_waiting))
    }

    /// Selects the container of one run, also if its pod was deleted.
    ///
    /// # Errors
    /// 503 if the run may still start, or the agent does not know its pods yet. Otherwise 404.
    fn choose_run(&self, view: &View, run: &KeptRun) -> Result<ContainerId, Status> {
        let (name, number) = (&run.container, run.restart_count);
        let observed = view.observed_pods.get(&*self.uid);
        let attempts = observed.and_then(|pod| pod.containers.get(name.as_str()));
        let attempts = attempts.into_iter().flatten();
        let mut started = attempts.filter(|container| container.state != ContainerState::Created);
        let found = started.find(|container| container.container.attempt >= number);
        if let Some(found) = found.filter(|container| container.container.attempt == number) {
            return Ok(found.id.clone());
        }
        let pod = view.desired.pods.get(&*self.uid);
        let ended = pod.and_then(|pod| ended_attempt(pod, name));
        let has_ended = found.is_some() || ended.is_some_and(|ended| number <= ended);
        let may_start = !has_ended && pod.is_some_and(|pod| !pod.terminal);
        let (reason, what) = if may_start || !view.desired.synced {
            (Reason::ServiceUnavailable, "is not available yet")
        } else {
            (Reason::NotFound, "is no longer kept")
        };
        let message = format!(
            "the log of container {name:?} in pod {:?} at restart count {number} {what}",
            self.name
        );
        Err(Status::failure(reason, message))
    }

    fn container_name(&self, pod: &DesiredPod) -> Result<String, Status> {
        if let Some(name) = &self.container {
            return Ok(name.clone());
        }
        let names: Vec<&str> = pod.parts.iter().map(|part| &*part.name).collect();
        match names.as_slice() {
            [only] => Ok((*only).to_owned()),
            all => Err(bad_request(format!(
                "a container name must be specified for pod {}, choose one of: [{}]",
                self.name,
                all.join(" ")
            ))),
        }
    }
}

impl Tunnel {
    /// Lists the kept logs of a namespace.
    pub(super) async fn list_kept_logs(
        &self,
        [namespace, uid]: [&str; 2],
        query: Option<&str>,
    ) -> Result<TunnelResponse, Status> {
        let request = LogRequest::parse("", uid, query.unwrap_or(""))?;
        let period = wall_clock().since(request.since_time.unwrap_or_default());
        let (logs, namespace) = (self.kept_logs.clone(), decode(namespace));
        let pods = spawn_blocking(move || logs.list(&namespace, &request.uid, period)).await;
        Ok(json_response(serde_json::to_vec(&pods.unwrap_or_default()).unwrap_or_default()))
    }

    async fn log_chunks(
        &self,
        namespace: &str,
        request: &LogRequest,
    ) -> Result<RuntimeStream<LogChunk>, Status> {
        // Read the view first: a container that is missing from it has been copied to the kept logs before.
        let (view, options) = (self.view.borrow().clone(), request.options(wall_clock()));
        let attempt = request.attempt.or_else(|| request.removed_attempt(&view));
        if let (Some(container), Some(restart_count)) = (&request.container, attempt) {
            let run = KeptRun { container: container.clone(), restart_count };
            let logs = self.kept_logs.clone();
            let (namespace, uid, wanted) = (decode(namespace), request.uid.clone(), run.clone());
            let kept = spawn_blocking(move || logs.find(&namespace, &uid, &wanted)).await;
            return match kept.unwrap_or_default() {
                Some(file) => Ok(read_log_file(file, options)),
                None => Ok(self.runtime.logs(&request.choose_run(&view, &run)?, options)),
            };
        }
        let pod = view.desired.pods.get(&*request.uid);
        let pod = pod.ok_or_else(|| Status::not_found(Kind::Pod, &request.name))?;
        if view.is_docker_down {
            let message = "Docker does not respond on the pod's node, so its log cannot be read; see `skiff status`";
            return Err(Status::failure(Reason::ServiceUnavailable, message));
        }
        let missing = ObservedPod::empty(pod.pod.clone());
        let observed = view.observed_pods.get(&*request.uid).unwrap_or(&missing);
        Ok(self.runtime.logs(&request.choose(pod, observed)?, options))
    }

    /// Opens the log of a container.
    ///
    /// # Errors
    /// A `Status` if the pod or container does not exist on this node.
    pub(super) async fn open_log(
        &self,
        [namespace, name, uid]: [&str; 3],
        query: Option<&str>,
    ) -> Result<TunnelResponse, Status> {
        let request = LogRequest::parse(name, uid, query.unwrap_or(""))?;
        let chunks = self.log_chunks(namespace, &request).await?;
        let only = request.stream;
        let is_wanted = move |chunk: &LogChunk| ready(only.is_none_or(|only| only == chunk.stream));
        let chunks: RuntimeStream<LogChunk> = Box::pin(chunks.try_filter(is_wanted));
        let left = request.limit_bytes.unwrap_or(u64::MAX);
        let frames = stream::unfold((chunks, left), |(mut chunks, left)| async move {
            if left == 0 {
                return None;
            }
            match chunks.next().await? {
                Ok(chunk) => {
                    let most = usize::try_from(left).unwrap_or(usize::MAX);
                    let bytes = chunk.bytes.slice(..chunk.bytes.len().min(most));
                    let left = left.saturating_sub(bytes.len() as u64);
                    let frame = Ok::<Frame<Bytes>, RuntimeError>(Frame::data(bytes));
                    Some((frame, (chunks, left)))
                }
                Err(error) => Some((Err(error), (chunks, 0))),
            }
        });
        let mut response = Response::new(BodyExt::boxed_unsync(StreamBody::new(frames.boxed())));
        set_type(&mut response, "text/plain");
        Ok(response)
    }
}

/// A container's newest run, if the pod's status shows that it has ended.
fn ended_attempt(pod: &DesiredPod, name: &str) -> Option<u32> {
    let status = pod.known_status(name)?;
    let state = status.state.clone().unwrap_or_default();
    let has_started = status.container_id.is_some() || state.terminated.is_some();
    let is_running = state.running.is_some() && !pod.terminal;
    let attempt = u32::try_from(status.restart_count).ok()?;
    (has_started && !is_running).then_some(attempt)
}

fn flag(value: &str) -> Option<bool> {
    match value {
        "true" | "1" | "True" => Some(true),
        "false" | "0" | "False" => Some(false),
        _ => None,
    }
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests;
