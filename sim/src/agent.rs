//! A simulated agent: the real reconcile logic, status reports and container configs on top of the simulated runtime.
//! Where the real agent awaits servers or containers, this one proceeds in steps at random times.

mod fence;
mod node_syncer;
mod start;
mod statuses;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;

use skiff_api::{Key, Kind, Millis, Object};
use skiff_node_agent::node::NodeFacts;
use skiff_node_agent::pod::observed::{ObservedPod, ObservedPods, group_by_pod, is_running};
use skiff_node_agent::pod::transient::{Failures, Health, TerminationMessages};
use skiff_node_agent::pod::{DesiredPod, Pods};
use skiff_node_agent::runtime::Runtime as _;
use skiff_node_agent::runtime::simulated::SimRuntime;
use skiff_node_agent::sync::actions::{self, next_actions};
use skiff_node_agent::sync::report;
use skiff_store::watch::Interest;

use crate::context::Context;
use crate::event::{Event, Task};
use crate::message::{Call, CallError, Message, Peer};
use crate::time::{Time, millis};
use crate::watcher::{WatchUpdate, Watcher};
use fence::{Leases, Watchdog};
use node_syncer::NodeSyncer;
use statuses::Statuses;
use work::PodWork;

/// Interval of the agent's periodic reconcile passes. It bounds the delay that a lost wake-up can cause.
const RESYNC: Duration = Duration::from_secs(10);
/// Minimum time between reconcile passes. Wake-ups during that time are merged into one pass.
const PASS_GAP: Duration = Duration::from_millis(50);
/// Heartbeat interval.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of a request to a server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Retry delay after a failed request.
const RETRY: Duration = Duration::from_secs(1);

/// The name of the node with this index.
pub(crate) fn name(index: usize) -> String {
    format!("node-{}", index + 1)
}

/// A simulated node, whose agent process may or may not be running.
pub struct Agent {
    pub(crate) index: usize,
    pub(crate) name: String,
    /// The container runtime. Like Docker, it outlives the agent process.
    runtime: Arc<SimRuntime>,
    /// The runtime's clock.
    clock: Arc<AtomicI64>,
    facts: NodeFacts,
    watchdog: Watchdog,
    incarnation: u64,
    /// Whether the machine is powered on.
    pub(crate) is_on: bool,
    process: Option<Box<AgentProcess>>,
}

/// The in-memory state of a running agent process.
struct AgentProcess {
    pods: Pods,
    synced: bool,
    failures: Failures,
    statuses: Statuses,
    flights: BTreeMap<Arc<str>, PodWork>,
    /// Pods whose deletion succeeded but that the watch has not removed yet.
    confirmed: BTreeSet<Arc<str>>,
    /// When the next pass is scheduled.
    pass_at: Option<Time>,
    last_pass: Time,
    /// The server that writes are sent to.
    server: usize,
    /// Requests that are waiting for a response, by id.
    pending: BTreeMap<u64, PendingCall>,
    leases: Leases,
    /// Set once the agent has told the servers that it is shutting down. It then only waits for the response.
    is_stopping: bool,
    node_syncer: NodeSyncer,
    follow: Watcher,
}

/// The purpose of a pending request.
#[derive(Clone, Debug)]
enum PendingCall {
    Status(Arc<str>),
    Deletion(Arc<str>),
    Node,
    ShutdownNotice,
}

impl std::fmt::Debug for Agent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Agent")
            .field("name", &self.name)
            .field("life", &self.incarnation)
            .finish_non_exhaustive()
    }
}

impl Agent {
    /// Whether the agent process is running.
    pub(crate) const fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Whether an event's `incarnation` number matches the current run of the agent process. Events scheduled by
    /// earlier runs are ignored.
    pub(crate) const fn is_incarnation(&self, incarnation: u64) -> bool {
        self.incarnation == incarnation
    }

    /// The pods on the node, as observed by the runtime.
    pub(crate) fn observed_pods(&self) -> ObservedPods {
        now(self.runtime.list()).and_then(Result::ok).map(group_by_pod).unwrap_or_default()
    }

    /// Whether the node has a pod of this workload; `None` while its agent does not know.
    pub(crate) fn has_pod(&self, workload: &str) -> Option<bool> {
        if !self.is_on {
            return Some(false);
        }
        let process = self.process.as_ref().filter(|process| process.synced)?;
        Some(process.pods.values().any(|pod| pod.pod.name.starts_with(workload)))
    }

    /// Runs a scheduled task.
    pub(crate) fn run(&mut self, context: &mut Context, task: Task) {
        self.set_clock(context);
        let is_stopping = self.is_stopping();
        let Some(mut turn) = self.running() else {
            return;
        };
        match task {
            Task::End => self.crash(context),
            _ if is_stopping => {}
            Task::Pass => turn.pass(context),
            Task::Wake => turn.pass_in(context, PASS_GAP),
            Task::Step(uid) => turn.step(context, &uid),
            Task::Heartbeat => turn.send_heartbeats(context),
            Task::SyncNode => turn.sync_node(context),
            Task::TimeOut(id) => turn.on_response(context, id, Err(CallError::Unknown)),
            Task::Follow => {
                turn.process.follow.begin(context);
                turn.process.node_syncer.follow.begin(context);
            }
        }
    }

    /// Handles a message from the network.
    pub(crate) fn receive(&mut self, context: &mut Context, message: Message) {
        self.set_clock(context);
        let Some(mut turn) = self.running() else {
            return;
        };
        if let Message::Watch { id, item } = message {
            if turn.process.follow.id() == Some(id) {
                let news = turn.process.follow.item(context, id, item);
                return turn.on_pod_event(context, news);
            }
            let news = turn.process.node_syncer.follow.item(context, id, item);
            return turn.on_node_event(context, news);
        }
        if let Message::Grant(grant) = &message
            && !turn.process.is_stopping
        {
            return turn.change_leases(context, |leases, now| leases.renew(grant, now));
        }
        let Message::Response(response) = message else {
            return;
        };
        if turn.process.follow.listing() == Some(response.id) {
            let news = turn.process.follow.listed(context, response.result);
            turn.on_pod_event(context, Some(news));
        } else if turn.process.node_syncer.follow.listing() == Some(response.id) {
            let watcher = &mut turn.process.node_syncer.follow;
            let news = watcher.listed(context, response.result);
            turn.on_node_event(context, Some(news));
        } else {
            turn.on_response(context, response.id, response.result.map(|_| ()));
        }
    }

    /// Handles the failure of the connection for a watch or request.
    pub(crate) fn broken(&mut self, context: &mut Context, id: u64) {
        let Some(mut turn) = self.running() else {
            return;
        };
        if turn.process.follow.id() == Some(id) {
            let news = turn.process.follow.lost(context);
            turn.on_pod_event(context, Some(news));
        } else if turn.process.node_syncer.follow.id() == Some(id) {
            let news = turn.process.node_syncer.follow.lost(context);
            turn.on_node_event(context, Some(news));
        } else {
            turn.on_response(context, id, Err(CallError::Unknown));
        }
    }

    /// The agent's watches.
    pub(crate) fn follows(&self) -> impl Iterator<Item = &Watcher> {
        let process = self.process.iter();
        process.flat_map(|process| [&process.follow, &process.node_syncer.follow])
    }

    /// Checks, once the cluster is quiet, that the agent's watches have delivered everything up to `revision`.
    pub(crate) fn must_have_seen(&self, context: &mut Context, revision: skiff_api::Revision) {
        if let Some(process) = &self.process {
            process.follow.must_have_seen(context, revision);
            process.node_syncer.follow.must_have_seen(context, revision);
        }
    }

    fn set_clock(&self, context: &Context) {
        self.clock.store(context.now.wall(0).0, Ordering::Relaxed);
    }

    fn running(&mut self) -> Option<AgentStep<'_>> {
        Some(AgentStep {
            index: self.index,
            incarnation: self.incarnation,
            name: &self.name,
            runtime: &self.runtime,
            facts: &self.facts,
            watchdog: &mut self.watchdog,
            process: self.process.as_mut()?,
        })
    }
}

/// The agent process and its machine, borrowed for one simulation step.
struct AgentStep<'a> {
    index: usize,
    incarnation: u64,
    name: &'a str,
    runtime: &'a SimRuntime,
    facts: &'a NodeFacts,
    watchdog: &'a mut Watchdog,
    process: &'a mut AgentProcess,
}

impl AgentStep<'_> {
    fn event(&self, task: Task) -> Event {
        Event::Agent { agent: self.index, incarnation: self.incarnation, task }
    }

    fn wall(context: &Context) -> Millis {
        context.now.wall(0)
    }

    /// One pass of the agent's loop: lists containers, reconciles, starts the resulting work and reports statuses.
    fn pass(&mut self, context: &mut Context) {
        if self.process.pass_at.is_none_or(|at| at > context.now) {
            return;
        }
        (self.process.pass_at, self.process.last_pass) = (None, context.now);
        let Some(Ok(listed)) = now(self.runtime.list()) else {
            self.pass_in(context, RETRY);
            return;
        };
        let observed_pods = group_by_pod(listed);
        for (uid, observed) in &observed_pods {
            if observed.all().any(is_running) {
                context.checker.runs(self.name, uid);
            }
        }
        let mut next = RESYNC;
        if self.process.synced
            && let Some(at) = self.work(context, &observed_pods)
        {
            next = next.min(at.since(Self::wall(context)));
        }
        self.report(context, &observed_pods);
        if self.process.synced {
            self.forget();
        }
        self.sync_node(context);
        self.pass_in(context, next.max(PASS_GAP));
    }

    /// Computes the actions for all pods, and starts them for each pod that has no work in progress. Returns the next
    /// wake-up time.
    fn work(&mut self, context: &mut Context, observed_pods: &ObservedPods) -> Option<Millis> {
        let plans = next_actions(&actions::ActionInputs {
            desired: &self.process.pods,
            killed: &BTreeSet::new(),
            observed_pods,
            failures: &self.process.failures,
            health: &Health::default(),
            now: Self::wall(context),
        });
        let mut wake_at = None;
        for (uid, pod_actions) in plans {
            wake_at = [wake_at, pod_actions.wake_at].into_iter().flatten().min();
            let process = &*self.process;
            let busy = process.confirmed.contains(&uid) || process.flights.contains_key(&uid);
            if pod_actions.actions.is_empty() || busy {
                continue;
            }
            let pod = process.pods.get(&uid).cloned();
            let missing = || pod.as_ref().map(|pod| ObservedPod::empty(pod.pod.clone()));
            if let Some(observed) = observed_pods.get(&uid).cloned().or_else(missing) {
                let flight = PodWork::new(observed, pod, pod_actions.actions);
                self.schedule_work(context, &uid, flight);
            }
        }
        wake_at
    }

    fn report(&mut self, context: &mut Context, observed_pods: &ObservedPods) {
        let (health, messages) = (Health::default(), TerminationMessages::default());
        for (uid, pod) in &self.process.pods {
            let missing = ObservedPod::empty(pod.pod.clone());
            let observed = observed_pods.get(uid).unwrap_or(&missing);
            if pod.deletion.is_some() && observed.is_empty() {
                continue;
            }
            let work = self.process.flights.get(uid);
            let status = report::status(&report::StatusInputs {
                pod,
                observed,
                is_starting: work.is_some_and(PodWork::is_starting),
                failures: &self.process.failures,
                health: &health,
                termination_messages: &messages,
                node_ip: self.facts.ip,
                scheme: "simulated",
                now: Self::wall(context),
            });
            self.process.statuses.enqueue(context.now, pod, status);
        }
        let pods = &self.process.pods;
        self.process.statuses.retain(|uid| pods.contains_key(uid));
        self.send_statuses(context);
    }

    fn send_statuses(&mut self, context: &mut Context) {
        while let Some((pod, patch)) = self.process.statuses.take(context.now) {
            let call = Call::Patch {
                key: Key::new(Kind::Pod, &pod.namespace, &pod.name),
                patch,
                status: true,
            };
            self.send_request(context, call, PendingCall::Status(pod.uid));
        }
    }

    fn forget(&mut self) {
        let pods = &self.process.pods;
        self.process.failures.retain(|uid| pods.contains_key(uid));
        self.process.confirmed.retain(|uid| pods.contains_key(uid));
    }

    /// Applies an event from the watch on this node's pods.
    fn on_pod_event(&mut self, context: &mut Context, news: Option<WatchUpdate>) {
        match news {
            None => return,
            Some(WatchUpdate::Restarted(all)) => {
                self.process.pods = all.iter().filter_map(|pod| self.own_pod(pod)).collect();
                self.process.synced = true;
            }
            Some(WatchUpdate::Changed(change)) => {
                let now = change.now.as_ref().and_then(|pod| self.own_pod(pod));
                match now {
                    Some((uid, pod)) => self.process.pods.insert(uid, pod),
                    None => self.process.pods.remove(change.object().meta().uid.as_str()),
                };
            }
            Some(WatchUpdate::Lost) => {
                let delay = context.some_millis(100, 2000);
                return context.after(delay, self.event(Task::Follow));
            }
        }
        self.pass_in(context, PASS_GAP);
    }

    /// Parses a pod into the agent's form, if it is bound to this node.
    fn own_pod(&self, pod: &Object) -> Option<(Arc<str>, Arc<DesiredPod>)> {
        let bound = pod.pod()?.node.as_deref() == Some(self.name);
        let wire = skiff_api::typed(&pod.to_value()).ok()?;
        if !bound {
            return None;
        }
        let pod = DesiredPod::read(wire)?;
        Some((Arc::clone(&pod.pod.uid), Arc::new(pod)))
    }

    /// Handles the response to a request, or its failure.
    fn on_response(&mut self, context: &mut Context, id: u64, answer: Result<(), CallError>) {
        let Some(pending) = self.process.pending.remove(&id) else {
            return;
        };
        let heard = matches!(answer, Ok(()) | Err(CallError::Rejected(_)));
        if !heard {
            self.process.server = (self.process.server + 1) % context.options.servers.max(1);
        }
        match pending {
            PendingCall::Status(uid) => {
                self.process.statuses.sent(&uid, heard, context.now + RETRY);
                self.pass_in(context, if heard { PASS_GAP } else { RETRY });
            }
            PendingCall::Deletion(uid) => {
                self.process.flights.remove(&uid);
                let gone = matches!(answer, Ok(()) | Err(CallError::Rejected(404 | 409)));
                if gone {
                    self.process.confirmed.insert(uid);
                }
                self.pass_in(context, if gone { PASS_GAP } else { RETRY });
            }
            PendingCall::ShutdownNotice => self.leave(context, answer.is_ok()),
            PendingCall::Node => {
                let delay = if answer.is_ok() { PASS_GAP } else { RETRY * 2 };
                self.process.node_syncer.request_finished();
                context.after(delay, self.event(Task::SyncNode));
            }
        }
    }

    fn send_request(&mut self, context: &mut Context, call: Call, about: PendingCall) {
        let id = context.request(Peer::Agent(self.index), self.process.server, call);
        self.process.pending.insert(id, about);
        context.after(REQUEST_TIMEOUT, self.event(Task::TimeOut(id)));
    }

    /// Schedules the next pass, at least `PASS_GAP` after the last one.
    fn pass_in(&mut self, context: &mut Context, delay: Duration) {
        let at = (context.now + delay).max(self.process.last_pass + PASS_GAP);
        if self.process.pass_at.is_none_or(|planned| at < planned) {
            self.process.pass_at = Some(at);
            let event = self.event(Task::Pass);
            context.events.schedule(at, event);
        }
    }

    /// Sends a heartbeat to every server and schedules the next one.
    fn send_heartbeats(&self, context: &mut Context) {
        let sent = self.watchdog.clock(context);
        for server in 0..context.options.servers {
            let message = Message::Heartbeat(sent);
            context.send(Peer::Agent(self.index), Peer::Server(server), message);
        }
        context.after(HEARTBEAT_INTERVAL, self.event(Task::Heartbeat));
    }
}

/// Polls a future once. The simulated runtime's futures are always immediately ready.
fn now<T>(future: impl Future<Output = T>) -> Option<T> {
    let mut context = std::task::Context::from_waker(Waker::noop());
    match pin!(future).poll(&mut context) {
        Poll::Ready(value) => Some(value),
        Poll::Pending => None,
    }
}

/// The watch filter for the node's own Node object.
fn own_object(name: &str) -> Interest {
    Interest::Object(Key::cluster(Kind::Node, name))
}

/// A random delay below one second, so that agents do not all act at the same time.
fn stagger(context: &mut Context) -> Duration {
    millis(context.rng.between(1, 900))
}
