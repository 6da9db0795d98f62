//! The actions that stop containers (`preStop` hook, signal, grace period, kill) and remove them. No step can keep a
//! container running more than briefly past its grace period.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use skiff_api::Millis;
use skiff_api::fault::Fault;

use super::{ActionError, PodWorker};
use crate::pod::RestartPolicy;
use crate::runtime::{ContainerId, ContainerState, SandboxId};
use crate::servers::events::EventType;
use crate::sync::actions::{Stop, StopReason, is_terminated};
use crate::sync::handler::{Handler, HandlerTarget};

/// Minimum time between the stop signal and SIGKILL, as in Kubernetes, even if the `preStop` hook has used up the grace
/// period. Does not apply to a grace period of zero.
const GRACE_MIN: Duration = Duration::from_secs(2);

/// The longest time by which keeping a container's log delays its removal. It normally takes a few milliseconds.
const KEEP_LOG_TIMEOUT: Duration = Duration::from_secs(5);

/// How long slow clients may keep a stopped pod's claim from its successor.
const CLAIM_LINGER_MAX: Duration = Duration::from_secs(10);

impl PodWorker {
    /// Stops containers concurrently. When the whole pod is stopping, containers that stop later (sidecars) get only
    /// the rest of the same grace period.
    pub(super) async fn stop(&mut self, stops: &[Stop]) -> Result<(), ActionError> {
        let first = *self.stop_started.get_or_insert_with(Instant::now);
        let drained = self.drain(stops).boxed().shared();
        let all = stops.iter().map(|stop| {
            let begun = match stop.why {
                StopReason::Deleted | StopReason::Orphaned | StopReason::Finished => first,
                StopReason::Unhealthy(_)
                | StopReason::Changed
                | StopReason::SandboxLost
                | StopReason::Duplicate => Instant::now(),
            };
            self.stop_one(stop, begun, drained.clone())
        });
        let stopped = join_all(all).await;
        let postponed = drained.await;
        self.stop_started = Some(first + postponed);
        stopped.into_iter().collect()
    }

    /// Removes a container and its termination message file. The file may be large, and would otherwise remain until
    /// the pod is deleted.
    pub(super) async fn remove_container(&self, id: &ContainerId) -> Result<(), ActionError> {
        let kept = tokio::time::timeout(KEEP_LOG_TIMEOUT, self.keep_log(id)).await;
        if let Err(error) = kept.unwrap_or_else(|late| Err(late.into())) {
            tracing::warn!(pod = %self.pod, %error, "cannot keep the last lines of a container's log");
        }
        self.tools.runtime.remove_container(id).await?;
        let Some(found) = self.observed.by_id(id) else {
            return Ok(());
        };
        let (name, attempt) = (&found.container.name, found.container.attempt);
        let volumes = &self.tools.volumes;
        let file = volumes.message_file(&self.pod.uid, name, attempt);
        if let Err(error) = crate::host::ignore_not_found(tokio::fs::remove_file(&file).await) {
            tracing::warn!(pod = %self.pod, file = %file.display(), %error, "cannot remove a termination message file");
        }
        Ok(())
    }

    /// Removes a sandbox once its sockets have sent their data.
    pub(super) async fn remove_sandbox(&self, id: &SandboxId) -> Result<(), ActionError> {
        let mut limit = self.remaining_grace();
        let has_claim = self.desired.as_ref().is_some_and(|pod| {
            pod.volumes().any(|volume| volume.persistent_volume_claim.is_some())
        });
        if has_claim {
            limit = limit.min(CLAIM_LINGER_MAX);
        }
        self.tools.runtime.linger(id, limit).await;
        Ok(self.tools.runtime.remove_sandbox(id).await?)
    }

    /// What is left of the grace period of a pod that is ending in order.
    fn remaining_grace(&self) -> Duration {
        let Some(pod) = self.desired.as_ref().filter(|pod| pod.evicted.is_none()) else {
            return Duration::ZERO;
        };
        let now = (self.tools.clock)();
        let deadline = pod.wire.metadata.deletion_timestamp.as_ref();
        let deadline = deadline.and_then(|time| Millis::parse(&time.0.to_string()));
        let grace = match pod.deletion {
            Some(grace) => deadline.map_or(grace, |at| at.since(now).min(grace)),
            None if pod.is_halting => pod.shutdown_grace(),
            None if is_terminated(pod, &self.observed, now) => pod.grace,
            None => Duration::ZERO,
        };
        grace.saturating_sub(self.stop_started.map(|at| at.elapsed()).unwrap_or_default())
    }

    /// Copies a container's log, which is about to be removed with the container.
    async fn keep_log(&self, id: &ContainerId) -> io::Result<()> {
        let logs = self.tools.kept_logs.clone();
        let found = self.observed.by_id(id).filter(|_| logs.is_enabled());
        let Some(found) = found.filter(|found| found.state != ContainerState::Created) else {
            return Ok(());
        };
        let log = self.tools.runtime.log_file(id).await;
        let Some(log) = log.map_err(io::Error::other)? else {
            return Ok(());
        };
        let container = found.container.clone();
        tokio::task::spawn_blocking(move || logs.keep(&container, &log)).await?
    }

    /// Stops one container. The `preStop` hook runs while the pod is being drained, and the signal is sent after both
    /// have finished. The drain does not count against the grace period.
    async fn stop_one(
        &self,
        stop: &Stop,
        begun: Instant,
        drained: impl Future<Output = Duration>,
    ) -> Result<(), ActionError> {
        self.announce(stop);
        let hooks = match stop.why {
            StopReason::Deleted
            | StopReason::Unhealthy(_)
            | StopReason::Changed
            | StopReason::Finished => !stop.grace.is_zero(),
            StopReason::Orphaned | StopReason::SandboxLost | StopReason::Duplicate => false,
        };
        let rest = |begun: Instant| stop.grace.saturating_sub(begun.elapsed());
        let hook = async {
            if hooks {
                self.pre_stop(stop, rest(begun)).await;
            }
        };
        let ((), postponed) = tokio::join!(hook, drained);
        let grace = match stop.grace {
            Duration::ZERO => Duration::ZERO,
            _ => rest(begun + postponed).max(GRACE_MIN),
        };
        if self.forces_restart(stop) {
            self.tools.pending_restarts.record(stop.id.clone());
        }
        Ok(self.tools.runtime.stop_container(&stop.id, grace).await?)
    }

    /// Whether the container is restarted regardless of its exit code, by Kubernetes' rules.
    fn forces_restart(&self, stop: &Stop) -> bool {
        let policy = self.desired.as_ref().map(|pod| pod.restart);
        match stop.why {
            StopReason::Changed => true,
            StopReason::Unhealthy(_) => policy != Some(RestartPolicy::Never),
            StopReason::Deleted
            | StopReason::Orphaned
            | StopReason::Finished
            | StopReason::SandboxLost
            | StopReason::Duplicate => false,
        }
    }

    fn announce(&self, stop: &Stop) {
        let Some(pod) = &self.desired else {
            tracing::info!(pod = %self.pod, container = %stop.name, "stopping a container whose pod no longer exists");
            return;
        };
        let name = &stop.name;
        let mut fault = None;
        let message = match &stop.why {
            StopReason::Unhealthy(failure) => {
                fault = Some(Fault::KilledByProbe(failure.kind));
                failure.message.to_string()
            }
            StopReason::Changed => {
                format!("Container {name} definition changed, will be restarted")
            }
            StopReason::Deleted
            | StopReason::Orphaned
            | StopReason::Finished
            | StopReason::SandboxLost
            | StopReason::Duplicate => format!("Stopping container {name}"),
        };
        let events = self.tools.events.coded(fault);
        events.container((pod, &stop.name), EventType::Normal, "Killing", message);
    }

    /// Runs the `preStop` hook, if there is one.
    async fn pre_stop(&self, stop: &Stop, within: Duration) {
        let Some(pod) = &self.desired else { return };
        let Some(wire) = pod.container(&stop.name) else {
            return;
        };
        let hook = wire.lifecycle.as_ref();
        let Some(hook) = hook.and_then(|hooks| hooks.pre_stop.as_ref()) else {
            return;
        };
        let ip = if pod.host_network() {
            self.tools.node.host_ip
        } else {
            self.observed.sandbox().and_then(|sandbox| sandbox.ip)
        };
        let target =
            HandlerTarget { runtime: Arc::clone(&self.tools.runtime), id: stop.id.clone(), ip };
        if let Err(why) = Handler::of_hook(hook, wire).run(&target, within).await {
            let message = format!("PreStopHook failed: {why}");
            let subject = (&**pod, &*stop.name);
            self.tools.events.container(subject, EventType::Warning, "FailedPreStopHook", message);
        }
    }
}
