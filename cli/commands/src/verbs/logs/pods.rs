//! Tracks the pods that `skiff logs -f` follows, and decides which run of which container is read next. The runs of one
//! container are read in order, one at a time.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_api::Kind;
use skiff_client::Event;
use skiff_objects::{AnyObject as _, ContainerStatus, Pod};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::position::Position;
use super::reader::Run;
use super::select::Group;
use super::{ContainerLog, containers};
use crate::args::LogsArgs;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// The number of missed runs that are read before a container's current one.
const EARLIER_RUNS_MAX: i64 = 4;

/// The followed pods, by uid. A deleted pod stays until its logs have been read.
pub(super) struct Pods<'a> {
    args: &'a LogsArgs,
    group: &'a Group,
    pods: BTreeMap<String, Followed>,
    began: Instant,
    has_seen_finished: bool,
}

struct Followed {
    pod: Pod,
    is_deleted: bool,
    ended: CancellationToken,
    logs: Vec<Log>,
}

/// The progress in one container's log.
struct Log {
    container: String,
    /// The restart count of the next run to read.
    next: i64,
    /// Whether the next run had a log when the command started.
    is_initial: bool,
    /// `None` while a run is being read.
    position: Option<Position>,
    /// Tells the reader that its run has ended.
    run_ended: CancellationToken,
}

impl<'a> Pods<'a> {
    /// Starts with the current run of the pods in `first`.
    pub(super) fn new(
        args: &'a LogsArgs,
        group: &'a Group,
        first: Vec<Value>,
    ) -> Result<Self, CliError> {
        let mut pods = Self {
            args,
            group,
            pods: BTreeMap::new(),
            began: Instant::now(),
            has_seen_finished: false,
        };
        for pod in first {
            let names = containers(Pod::of(&pod), args.container.as_deref(), args.all_containers)?;
            let mut followed = Followed::new(Pod(pod), names);
            for log in &mut followed.logs {
                let current = current_run(&followed.pod, &log.container);
                (log.next, log.is_initial) = (current.unwrap_or(0), current.is_some());
            }
            pods.pods.insert(uid(&followed.pod), followed);
        }
        pods.note_ends();
        Ok(pods)
    }

    /// The number of selected containers in pods that have not ended.
    pub(super) fn active(&self) -> usize {
        self.pods.values().filter(|pod| !pod.ended.is_cancelled()).map(|pod| pod.logs.len()).sum()
    }

    /// Whether pods have run to completion, and no other pod is left.
    pub(super) fn have_finished(&self) -> bool {
        let mut pods = self.pods.values();
        self.has_seen_finished && pods.all(|pod| pod.is_deleted || pod.has_finished())
    }

    /// Whether a run is waiting to be read.
    pub(super) fn has_due(&self) -> bool {
        self.pods.values().any(|pod| pod.logs.iter().any(|log| pod.is_due(log)))
    }

    /// Returns a run that is waiting to be read. Its position must be handed to [`Self::finish`].
    pub(super) fn take_due(&mut self) -> Option<(Run, Position)> {
        let began = self.began;
        self.pods.values_mut().find_map(|followed| {
            let index = followed.logs.iter().position(|log| followed.is_due(log))?;
            let (pod, log) = (&followed.pod, followed.logs.get_mut(index)?);
            let current = current_run(pod, &log.container);
            let restart_count = log.next.max(current.unwrap_or(0) - EARLIER_RUNS_MAX);
            log.next = restart_count.saturating_add(1);
            log.run_ended = followed.ended.child_token();
            log.note_end(pod);
            let run = Run {
                source: ContainerLog {
                    pod: json::key(Kind::Pod, pod),
                    container: log.container.clone(),
                    node: pod.spec().node_name().to_owned(),
                },
                uid: uid(pod),
                restart_count,
                initial: std::mem::take(&mut log.is_initial).then_some(began),
                is_unconfirmed: current.is_none(),
                pod_ended: followed.ended.clone(),
                ended: log.run_ended.clone(),
            };
            Some((run, log.position.take()?))
        })
    }

    /// Records that a run has been read.
    pub(super) fn finish(&mut self, run: &Run, position: Position) {
        let pod = self.pods.get_mut(&run.uid);
        let mut logs = pod.into_iter().flat_map(|pod| &mut pod.logs);
        if let Some(log) = logs.find(|log| log.container == run.source.container) {
            log.position = Some(position);
        }
        self.note_ends();
    }

    /// Tells the readers that no status will confirm the end of their runs.
    pub(super) fn lose_watch(&self) {
        self.pods.values().for_each(|pod| pod.ended.cancel());
    }

    pub(super) fn apply(&mut self, event: Event) {
        match event {
            Event::Applied(pod) => self.update(Pod(pod), false),
            Event::Deleted(pod) => self.update(Pod(pod), true),
            Event::Restarted(all) => {
                for known in self.pods.values_mut() {
                    known.is_deleted = true;
                }
                all.into_iter().for_each(|pod| self.update(Pod(pod), false));
            }
        }
        self.note_ends();
    }

    fn update(&mut self, pod: Pod, is_deleted: bool) {
        if let Some(known) = self.pods.get_mut(&uid(&pod)) {
            known.pod = pod;
            known.is_deleted = is_deleted;
        } else if !is_deleted && self.group.includes(&pod) {
            let args = self.args;
            let names = containers(&pod, args.container.as_deref(), args.all_containers);
            let names = names.inspect_err(|error| print::note(&error.line()));
            let followed = Followed::new(pod, names.unwrap_or_default());
            self.pods.insert(uid(&followed.pod), followed);
        }
    }

    /// Tells the readers of ended pods, and drops the deleted pods that have nothing left to read.
    fn note_ends(&mut self) {
        for pod in self.pods.values() {
            self.has_seen_finished |= pod.has_finished();
            pod.logs.iter().for_each(|log| log.note_end(&pod.pod));
            if pod.is_deleted || pod.pod.has_ended() {
                pod.ended.cancel();
            }
        }
        self.pods.retain(|_, followed| {
            let is_open = |log: &Log| log.position.is_none() || followed.is_due(log);
            !followed.is_deleted || followed.logs.iter().any(is_open)
        });
    }
}

impl Log {
    /// Tells the reader if the run before `next` is no longer running.
    fn note_end(&self, pod: &Value) {
        let status = container_status(pod, &self.container).unwrap_or(&Value::Null);
        let status = ContainerStatus::of(status);
        let is_current = status.restart_count() < self.next;
        if !(is_current && status.state().has_running()) {
            self.run_ended.cancel();
        }
    }
}

impl Followed {
    fn new(pod: Pod, containers: Vec<String>) -> Self {
        let logs = containers.into_iter().map(|container| Log {
            container,
            next: 0,
            is_initial: false,
            position: Some(Position::default()),
            run_ended: CancellationToken::new(),
        });
        Self { pod, is_deleted: false, ended: CancellationToken::new(), logs: logs.collect() }
    }

    fn is_due(&self, log: &Log) -> bool {
        // A pod can run and be deleted before its status shows it.
        let may_have_run = self.is_deleted && !self.pod.spec().node_name().is_empty();
        let last = current_run(&self.pod, &log.container).or(may_have_run.then_some(0));
        log.position.is_some() && last.is_some_and(|last| last >= log.next)
    }

    /// Whether the pod has run to completion, like a Job's pod. A deleted pod does not count, because it may be
    /// replaced.
    fn has_finished(&self) -> bool {
        let text = |pointer| json::text(&self.pod, pointer);
        self.pod.has_ended()
            && !self.is_deleted
            && text("/spec/restartPolicy") != "Always"
            && text("/metadata/deletionTimestamp").is_empty()
    }
}

fn container_status<'a>(pod: &'a Value, container: &str) -> Option<&'a Value> {
    let mut statuses = ["initContainer", "container", "ephemeralContainer"]
        .into_iter()
        .flat_map(|list| json::items(pod, &format!("/status/{list}Statuses")));
    statuses.find(|status| ContainerStatus::of(status).name() == container)
}

/// The restart count of a container; `None` while it has no log.
fn current_run(pod: &Value, container: &str) -> Option<i64> {
    let status = container_status(pod, container)?;
    let has = |state| json::at(status, state).is_object();
    let has_log = has("/state/running") || has("/state/terminated") || has("/lastState/terminated");
    has_log.then(|| ContainerStatus::of(status).restart_count().max(0))
}

fn uid(pod: &Value) -> String {
    pod.metadata().uid().to_owned()
}
