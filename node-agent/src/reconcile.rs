//! The reconcile loop: lists containers, computes actions, executes them and reports statuses. Wake-ups carry no data:
//! each pass starts from the runtime's list, and the next pass retries anything that failed.

mod flights;
mod outage;
mod repeats;
#[cfg(test)]
mod tests;
mod words;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::{Millis, k8s_openapi::api::core::v1::PodStatus};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::chain::Chain;
use crate::desired::Desired;
use crate::events::Tone;
use crate::plan::{Action, World, is_over, orphan_grace, plan};
use crate::pod::DesiredPod;
use crate::probe::Probes;
use crate::report::{self, DEADLINE_EXCEEDED, Facts, OVERDUE};
use crate::resize;
use crate::runtime::RuntimeError;
use crate::sight::{Sight, Sights, sort};
use crate::statuses::Statuses;
use crate::work::{Outcome, Tools, Work};
use flights::Flights;
use outage::Outage;
pub(crate) use outage::listen;
use repeats::Repeats;
use words::Words;

/// Maximum interval between passes. Limits the delay after a lost wake-up.
const RESYNC: Duration = Duration::from_secs(10);

/// Retry interval while Docker is unreachable.
const ENGINE_RETRY: Duration = Duration::from_secs(1);

/// Minimum interval between passes. Coalesces wake-ups, because each pass lists every container.
const PASS_GAP: Duration = Duration::from_millis(50);

/// Extra passes run at these delays after a wake-up, because Docker reports an exit before its list shows it.
const SECOND_LOOKS: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(1)];

/// The interval between passes is at least this multiple of a pass's duration. Limits the load on a slow Docker daemon,
/// especially while it starts many containers.
const PASS_SHARE: u32 = 6;

/// Upper limit on the interval that `PASS_SHARE` imposes.
const PASS_GAP_MAX: Duration = Duration::from_secs(1);

/// Interval between refreshes of volume files from their ConfigMaps, Secrets and other sources.
const REFRESH: Duration = Duration::from_secs(30);

/// Whether Docker is reachable, for the node's Ready condition; `None` before the first pass.
pub type EngineState = Option<Result<(), String>>;

/// The state seen by the latest pass, published to the rest of the agent.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// The desired state.
    pub desired: Desired,
    /// The existing sandboxes and containers.
    pub sights: Arc<Sights>,
}

/// The reconcile loop with its inputs and outputs.
pub struct Reconciler {
    /// The shared dependencies for executing actions.
    pub tools: Arc<Tools>,
    /// The desired state.
    pub desired: watch::Receiver<Desired>,
    /// Notified when something may have changed.
    pub wake: Arc<Notify>,
    /// The node's probes.
    pub probes: Probes,
    /// The queue of pod statuses to send.
    pub statuses: Statuses,
    /// The runtime's name, used as the scheme of container ids.
    pub scheme: String,
    /// Publishes the state seen by the latest pass.
    pub view: watch::Sender<View>,
    /// Publishes whether Docker is reachable.
    pub engine: watch::Sender<EngineState>,
}

/// State kept between passes, such as running tasks and termination messages. Never the container list.
#[derive(Default)]
struct Between {
    flights: Flights,
    repeats: Repeats,
    words: Words,
    outage: Outage,
    /// Pods whose deletion this agent has confirmed, until the watch reports them as gone.
    confirmed: BTreeSet<Arc<str>>,
    /// Pods that already have a `DeadlineExceeded` Event.
    overdue: BTreeSet<Arc<str>>,
    refreshed: Option<Instant>,
    /// The time of the last wake-up.
    woken: Option<Instant>,
}

impl Reconciler {
    /// Runs until `stop`. Containers keep running afterwards.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut between = Between::default();
        loop {
            let began = Instant::now();
            let next = match self.pass(&mut between).await {
                Ok(next) => next,
                Err(error) => {
                    tracing::debug!(error = %Chain(&error), "reconcile pass failed; will retry");
                    ENGINE_RETRY
                }
            };
            let next = between
                .second_look(began)
                .map_or(next, |look| next.min(look));
            let gap = (began.elapsed() * PASS_SHARE).clamp(PASS_GAP, PASS_GAP_MAX);
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.wake.notified() => {
                    between.woken = Some(Instant::now());
                    self.report_ends(&between);
                }
                changed = self.desired.changed() => if changed.is_err() { return },
                landed = between.flights.landed() => between.note(landed),
                () = tokio::time::sleep_until(began + next) => {}
            }
            tokio::time::sleep_until(began + gap).await;
        }
    }

    /// Runs one pass. Returns the delay until the next pass is needed even without a wake-up.
    async fn pass(&mut self, between: &mut Between) -> Result<Duration, RuntimeError> {
        let mut sights = sort(self.list(between).await?);
        self.tools.network.borrow().condemn(&mut sights);
        self.tools.renewed.mark(&mut sights);
        let mut desired = self.desired.borrow_and_update().clone();
        self.tools.evicted.mark(&mut desired.pods);
        resize::settle(&mut desired.pods, &self.tools.place);
        let now = (self.tools.clock)();
        if desired.synced {
            let busy = |uid: &str| between.flights.is_under_way(uid);
            self.tools.isolation.show(&desired.pods, &sights, busy);
        }
        self.probes
            .sync(&desired.pods, &sights, self.tools.place.host_ip, now);
        between
            .words
            .gather(&self.tools, &desired, &sights, now)
            .await;
        let wake_at = if desired.synced {
            self.work(between, &desired, &sights, now)
        } else {
            None
        };
        self.report(between, &desired, &sights, now);
        self.tell_deadlines(between, &desired, now);
        if desired.synced {
            self.forget(between, &desired, &sights);
            self.refresh(between, &desired);
        }
        self.view.send_replace(View {
            desired,
            sights: Arc::new(sights),
        });
        Ok(wake_at.map_or(RESYNC, |at| at.since(now).min(RESYNC)))
    }

    /// Computes the actions, and starts a task for each pod that has actions and no running task. Returns the next
    /// wake-up time.
    fn work(
        &self,
        between: &mut Between,
        desired: &Desired,
        sights: &Sights,
        now: Millis,
    ) -> Option<Millis> {
        let health = self.probes.health();
        let failures = self.tools.failures().clone();
        let plans = plan(&World {
            desired: &desired.pods,
            killed: &desired.killed,
            sights,
            failures: &failures,
            health: &health,
            now,
        });
        let (mut wake_at, at) = (None, Instant::now());
        let planned = |uid: &str| plans.get(uid).is_some_and(|plan| !plan.actions.is_empty());
        between.repeats.retain(planned);
        for (uid, plan) in plans {
            wake_at = [wake_at, plan.wake_at].into_iter().flatten().min();
            if plan.actions.is_empty() || between.confirmed.contains(&uid) {
                continue;
            }
            let pod = desired.pods.get(&uid).cloned();
            let missing = || pod.as_ref().map(|pod| Sight::empty(pod.pod.clone()));
            let Some(sight) = sights.get(&uid).cloned().or_else(missing) else {
                continue;
            };
            let end = match &pod {
                Some(pod) if is_over(pod, &sight, now) => Some(pod.deletion.unwrap_or(pod.grace)),
                Some(pod) => pod.deletion,
                None => Some(orphan_grace(&desired.killed, &uid)),
            };
            if !between.flights.may_begin(&uid, end) {
                continue;
            }
            if let Some(due) = between.repeats.due(&uid, &plan.actions, at) {
                let due = now.after(due.saturating_duration_since(at));
                wake_at = [wake_at, Some(due)].into_iter().flatten().min();
                continue;
            }
            let work = Work {
                tools: Arc::clone(&self.tools),
                pod: sight.pod.clone(),
                desired: pod,
                sight,
                isolated: false,
                ending: None,
            };
            between.repeats.begun(&uid, &plan.actions, at);
            let patience = patience(&plan.actions);
            between
                .flights
                .begin(uid, patience, work.carry_out(plan.actions));
        }
        wake_at
    }

    /// Reports pods with exited containers as unready right away, using the previous list. Docker is slow to list while
    /// it handles an exit, and Services would keep sending traffic to the pod meanwhile.
    fn report_ends(&self, between: &Between) {
        if self.probes.take_ends() && !between.outage.is_on() {
            let view = self.view.borrow().clone();
            self.report(between, &view.desired, &view.sights, (self.tools.clock)());
        }
    }

    fn report(&self, between: &Between, desired: &Desired, sights: &Sights, now: Millis) {
        let pods = desired.pods.values().map(|pod| &**pod);
        for (pod, status) in self.statuses_of(between, pods, sights, now) {
            self.statuses.tell(pod, status);
        }
        self.statuses.retain(|uid| desired.pods.contains_key(uid));
    }

    fn statuses_of<'a>(
        &self,
        between: &Between,
        pods: impl Iterator<Item = &'a DesiredPod>,
        sights: &Sights,
        now: Millis,
    ) -> Vec<(&'a DesiredPod, PodStatus)> {
        let health = self.probes.health();
        let failures = self.tools.failures().clone();
        let statuses = pods.filter_map(|pod| {
            let missing = Sight::empty(pod.pod.clone());
            let sight = sights.get(&pod.pod.uid).unwrap_or(&missing);
            // A deleted pod with no containers left has no status to report.
            if pod.deletion.is_some() && sight.is_empty() {
                return None;
            }
            let status = report::status(&Facts {
                pod,
                sight,
                failures: &failures,
                health: &health,
                last_words: between.words.all(),
                node_ip: self.tools.place.host_ip,
                scheme: &self.scheme,
                now,
            });
            Some((pod, status))
        });
        statuses.collect()
    }

    /// Records one Event for each pod that exceeds its `activeDeadlineSeconds`.
    fn tell_deadlines(&self, between: &mut Between, desired: &Desired, now: Millis) {
        between.overdue.retain(|uid| desired.pods.contains_key(uid));
        for (uid, pod) in &desired.pods {
            let is_overdue = !pod.terminal && pod.deadline.is_some_and(|at| at <= now);
            if is_overdue && between.overdue.insert(Arc::clone(uid)) {
                let events = &self.tools.events;
                events.pod(&pod.pod, Tone::Normal, DEADLINE_EXCEEDED, OVERDUE.into());
            }
        }
    }

    /// Drops the state kept for pods that no longer exist.
    fn forget(&self, between: &mut Between, desired: &Desired, sights: &Sights) {
        self.tools
            .failures()
            .retain(|uid| desired.pods.contains_key(uid));
        between
            .confirmed
            .retain(|uid| desired.pods.contains_key(uid));
        if between.refreshed.is_some() {
            return;
        }
        // On the first pass, remove the directories of pods that were deleted while no agent was running.
        for uid in self.tools.volumes.stored() {
            if !desired.pods.contains_key(&*uid) && !sights.contains_key(&*uid) {
                let tools = Arc::clone(&self.tools);
                tokio::spawn(async move { tools.remove_old_volumes(uid.into()).await });
            }
        }
    }

    /// Refreshes volume files in background tasks, at most once per `REFRESH`.
    fn refresh(&self, between: &mut Between, desired: &Desired) {
        let due = between
            .refreshed
            .is_none_or(|last| last.elapsed() >= REFRESH);
        if !due {
            return;
        }
        between.refreshed = Some(Instant::now());
        self.tools.last_read.retain(&desired.pods);
        self.tools.tokens.retain(&desired.pods);
        let pods = desired
            .pods
            .values()
            .filter(|pod| pod.deletion.is_none() && !pod.terminal)
            .filter(|pod| {
                let spec = pod.spec();
                spec.volumes
                    .iter()
                    .flatten()
                    .any(crate::volumes::holds_files)
            });
        for pod in pods {
            let (tools, uid) = (Arc::clone(&self.tools), &pod.pod.uid);
            if !between.flights.is_under_way(uid) {
                let pod = Arc::clone(pod);
                let refresh = async move { tools.refresh_volumes(pod).await };
                between.flights.aside(uid, refresh);
            }
        }
    }
}

/// The longest grace period among the stop actions; `None` if the actions start anything.
fn patience(actions: &[Action]) -> Option<Duration> {
    let mut longest = Duration::ZERO;
    for action in actions {
        match action {
            Action::StartSandbox { .. } | Action::StartContainer { .. } => return None,
            Action::Stop(stops) => {
                longest = stops
                    .iter()
                    .map(|stop| stop.grace)
                    .fold(longest, Duration::max);
            }
            Action::AwaitPredecessor(_)
            | Action::Resize { .. }
            | Action::RemoveContainer(_)
            | Action::RemoveSandbox(_)
            | Action::RemoveVolumes
            | Action::ConfirmDeletion => {}
        }
    }
    Some(longest)
}

impl Between {
    /// The delay from the start of `pass` to the next extra pass in `SECOND_LOOKS`, if any remains.
    fn second_look(&self, pass: Instant) -> Option<Duration> {
        let woken = self.woken?;
        let looks = SECOND_LOOKS.iter().map(|after| woken + *after);
        looks.filter(|at| *at > pass).map(|at| at - pass).min()
    }

    /// Records the outcomes of finished pod tasks.
    fn note(&mut self, landed: Vec<flights::Landed>) {
        let now = Instant::now();
        for ended in &landed {
            self.repeats.ended(&ended.uid, now);
        }
        let confirmed = landed
            .into_iter()
            .filter(|landed| landed.outcome == Some(Outcome::Confirmed));
        self.confirmed.extend(confirmed.map(|landed| landed.uid));
    }
}
