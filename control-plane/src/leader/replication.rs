//! The loop for replicated volumes: sends each node its assignments in a long poll, and runs the controller on the
//! answers. A database's fsync may be waiting for a proposal, so an answer with one is handled at once.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::to_bytes;
use bytes::Bytes;
use futures_util::stream;
use skiff_api::Kind;
use skiff_api::volume::replication::{Instruction, Report};
use skiff_engine::controllers::storage::replication::{self, Observations, Plan};
use skiff_engine::controllers::storage::tasks::DataLocation;
use skiff_engine::{Outcome, State, policy::replicated};
use skiff_store::Store;
use skiff_store::watch::{Interest, WatchHub};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::{BATCH, HEALTH_INTERVAL, log_failure};
use crate::nodes::volumes::transfer::Transfer;
use crate::nodes::{Caller, Nodes};
use crate::util::stamper;

/// Timeout for an agent's answer, which normally comes within a second.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Size limit of an answer: enough for a thousand images.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The pause between two polls, so that no agent can keep the leader busy.
const POLL_PAUSE: Duration = Duration::from_millis(20);
/// Interval at which a node without images is polled, and at which free space is measured.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause before the same image is deleted again.
const REMOVAL_RETRY: Duration = Duration::from_secs(5);
/// Answers that wait for the loop. When the queue is full, polling pauses.
const QUEUE: usize = 64;

enum Answer {
    Images(BTreeMap<String, Report>, Instant),
    FreeBytes(u64),
}

/// The task that polls one node.
struct Poller {
    assignments: watch::Sender<Vec<Instruction>>,
    answered: Option<Instant>,
    free_bytes: Option<u64>,
    task: AbortOnDropHandle<()>,
}

/// What the loop remembers while replicated volumes exist.
struct Session {
    transfer: Transfer,
    began: Instant,
    seen: Observations,
    pollers: BTreeMap<String, Poller>,
    answers: mpsc::Sender<(String, Answer)>,
    /// The running deletions, by node and image.
    removals: BTreeMap<(String, String), AbortOnDropHandle<()>>,
}

/// Runs the loop until the future is dropped.
pub(super) async fn run(store: Store, hub: WatchHub, nodes: Nodes) {
    let transfer = Transfer { store, nodes };
    loop {
        let state = transfer.store.state();
        let (is_used, revision) = (is_in_use(&state), state.revision());
        // A snapshot would keep deleted objects in memory for as long as this waits.
        drop(state);
        if is_used {
            Box::pin(Session::run(transfer.clone())).await;
        } else if let Ok(mut watch) = hub.watch(Interest::Kind(Kind::PersistentVolume), revision) {
            watch.next().await;
        }
        sleep(HEALTH_INTERVAL).await;
    }
}

fn is_in_use(state: &State) -> bool {
    replicated::volumes(state).next().is_some()
}

impl Session {
    async fn run(transfer: Transfer) {
        let store = transfer.store.clone();
        let Some(term) = store.leads_in() else { return };
        let (answers, mut inbox) = mpsc::channel(QUEUE);
        let mut session = Self {
            transfer,
            began: Instant::now(),
            seen: Observations::default(),
            pollers: BTreeMap::new(),
            answers,
            removals: BTreeMap::new(),
        };
        while store.leads_in() == Some(term) && is_in_use(&store.state()) {
            if !session.pass(term).await {
                let deadline = Instant::now() + HEALTH_INTERVAL;
                while let Ok(Some(answer)) = timeout_at(deadline, inbox.recv()).await {
                    if session.receive(answer) {
                        break;
                    }
                }
            }
            while let Ok(answer) = inbox.try_recv() {
                session.receive(answer);
            }
        }
    }

    /// Records an answer. Returns whether it has a proposal.
    fn receive(&mut self, (node, answer): (String, Answer)) -> bool {
        match (self.pollers.get_mut(&node), answer) {
            (None, _) => false,
            (Some(poller), Answer::FreeBytes(bytes)) => {
                poller.free_bytes = Some(bytes);
                false
            }
            (Some(poller), Answer::Images(images, at)) => {
                poller.answered = Some(at);
                let is_urgent = images.values().any(|report| report.proposal.is_some());
                self.seen.nodes.entry(node).or_default().images = images;
                is_urgent
            }
        }
    }

    /// Runs the controller and carries out its plan. Returns whether something was written.
    async fn pass(&mut self, term: u64) -> bool {
        let store = self.transfer.store.clone();
        let mut plan = self.plan(&store.state());
        self.deliver(plan.assignments);
        self.removals.retain(|_, task| !task.is_finished());
        // A deletion is not guarded like a write, so it is decided again on a state that is known to be current.
        if plan.removals.iter().any(|removal| !self.removals.contains_key(removal))
            && let Ok(state) = store.read().await
        {
            for removal in self.plan(&state).removals {
                let answer = self.seen.nodes.get(&removal.0);
                let known =
                    answer.and_then(|answer| answer.images.get(&removal.1)?.placement.as_ref());
                let version = known.map_or(0, |known| known.version);
                let task = remove(self.transfer.clone(), removal.clone(), version);
                let start = || AbortOnDropHandle::new(tokio::spawn(task));
                self.removals.entry(removal).or_insert_with(start);
            }
        }
        // The next pass handles the rest, and retries what was refused.
        plan.writes.truncate(BATCH);
        if plan.writes.is_empty() {
            return false;
        }
        let outcomes = log_failure(store.propose_in(term, plan.writes).await).unwrap_or_default();
        outcomes.iter().any(|outcome| matches!(outcome, Outcome::Done(_)))
    }

    fn plan(&mut self, state: &State) -> Plan {
        self.seen.nodes.retain(|node, report| {
            let poller = self.pollers.get(node);
            report.free_bytes = poller.and_then(|poller| poller.free_bytes);
            let answered = poller.and_then(|poller| poller.answered);
            report.age = answered.map_or(Duration::MAX, |at| at.elapsed());
            answered.is_some()
        });
        self.seen.age = self.began.elapsed();
        replication::reconcile(state, &self.seen, &mut stamper())
    }

    fn deliver(&mut self, all: BTreeMap<String, Vec<Instruction>>) {
        // A poller ends only if it panics, and is then replaced.
        self.pollers.retain(|node, poller| all.contains_key(node) && !poller.task.is_finished());
        for (node, wanted) in all {
            if let Some(poller) = self.pollers.get(&node) {
                if *poller.assignments.borrow() != wanted {
                    poller.assignments.send_replace(wanted);
                }
                continue;
            }
            let (assignments, current) = watch::channel(wanted);
            let (nodes, answers, name) =
                (self.transfer.nodes.clone(), self.answers.clone(), node.clone());
            let task = tokio::spawn(async move {
                tokio::join!(
                    poll(&nodes, &name, current, &answers),
                    measure(&nodes, &name, &answers)
                );
            });
            let poller = Poller {
                assignments,
                answered: None,
                free_bytes: None,
                task: AbortOnDropHandle::new(task),
            };
            self.pollers.insert(node, poller);
        }
    }
}

/// Polls a node, and starts over whenever its assignments change.
async fn poll(
    nodes: &Nodes,
    node: &str,
    mut assignments: watch::Receiver<Vec<Instruction>>,
    answers: &mpsc::Sender<(String, Answer)>,
) {
    loop {
        let current = assignments.borrow_and_update().clone();
        let round = async {
            let Ok(Some(images)) = timeout(RESPONSE_TIMEOUT, exchange(nodes, node, &current)).await
            else {
                return sleep(HEALTH_INTERVAL).await;
            };
            let is_idle = images.is_empty() && current.is_empty();
            let answer = Answer::Images(images, Instant::now());
            answers.send((node.into(), answer)).await.ok();
            sleep(if is_idle { IDLE_INTERVAL } else { POLL_PAUSE }).await;
        };
        tokio::select! {
            () = round => {}
            changed = assignments.changed() => if changed.is_err() { return },
        }
    }
}

async fn exchange(
    nodes: &Nodes,
    node: &str,
    assignments: &[Instruction],
) -> Option<BTreeMap<String, Report>> {
    let body = stream::iter([Ok(Bytes::from(serde_json::to_vec(assignments).ok()?))]);
    let response = nodes.post(node, "/replication", body).await.ok()?;
    let body = response.status().is_success().then(|| response.into_body())?;
    serde_json::from_slice(&to_bytes(body, RESPONSE_BYTES_MAX).await.ok()?).ok()
}

async fn measure(nodes: &Nodes, node: &str, answers: &mpsc::Sender<(String, Answer)>) {
    loop {
        let stats = nodes.stats(node, Caller::Server).await.ok();
        if let Some(disk) = stats.and_then(|stats| stats.file_system) {
            let answer = Answer::FreeBytes(disk.available_bytes);
            answers.send((node.into(), answer)).await.ok();
        }
        sleep(IDLE_INTERVAL).await;
    }
}

/// Deletes an image, if its placement still has the reported `version`.
async fn remove(transfer: Transfer, (node, image): (String, String), version: u64) {
    let operation = format!("remove-at-{version}");
    if let Err(error) = transfer.walk(&DataLocation::new(&node, &image), &operation).await {
        tracing::warn!(%error, node, image, "cannot delete the image of a replicated volume; will retry");
    }
    sleep(REMOVAL_RETRY).await;
}
