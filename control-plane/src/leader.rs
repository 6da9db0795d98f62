//! The leader's control loops. When woken, a loop takes a state snapshot, runs one of the engine's pure controllers on
//! it and proposes the resulting writes.
//!
//! A wake-up only queues an object's key. An object that changes while it is being reconciled is reconciled again, and
//! a periodic resync reconciles all objects. A stale leader is harmless, because each write applies only if the object
//! still has the revision that its controller saw. Between passes, a controller's loop remembers only which keys are
//! queued.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use skiff_api::Key;
use skiff_engine::controllers::network::addresses::Problems;
use skiff_engine::controllers::{Controller, controllers};
use skiff_engine::{Outcome, Write};
use skiff_store::watch::{Interest, WatchHub};
use skiff_store::{ProposeError, Store};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::api::webhooks::Webhooks;
use crate::identity::pki::Pki;
use crate::nodes::Nodes;
use crate::nodes::network::canary::Canaries;
use crate::nodes::network::gateways::Gateways;
use crate::telemetry;
use crate::util::{scan, stamper};

pub(crate) mod acme;
mod adapters;
mod addresses;
mod autoscaling;
mod canary;
mod defects;
mod extensions;
mod fencing;
mod grace;
mod health;
mod ingresses;
pub(crate) mod issuer;
mod queue;
mod replication;
mod reviews;
mod scheduling;
pub(crate) mod signing;
mod usage_history;
pub(crate) mod volume_inventory;
mod volume_tasks;

pub use health::{INTERVAL as HEALTH_INTERVAL, RECONNECT_GRACE, heartbeats_since};
pub use scheduling::Scheduler;

use queue::Queue;
use skiff_engine::controllers::driver::{BATCH, Keys, Pass, RESYNC, RETRY};

/// Inputs of the loops that are not in the replicated state. Agents and gateways report them periodically, and they are
/// kept in memory.
#[derive(Clone, Debug, Default)]
pub struct LiveReports {
    /// The agents' heartbeats.
    pub nodes: Nodes,
    /// The gateways' status reports.
    pub gateways: Gateways,
    /// The gateways' canary statistics.
    pub canaries: Canaries,
    /// What keeps addresses from working, according to the agents' reports.
    pub address_problems: tokio::sync::watch::Sender<Problems>,
    /// Recent resource usage and traffic, for charts.
    pub usage: usage_history::UsageHistory,
}

/// Runs the loops whenever this server is the leader, until `stop` is cancelled.
pub async fn run(
    store: Store,
    hub: WatchHub,
    reports: LiveReports,
    pki: Arc<Pki>,
    stop: CancellationToken,
) {
    let stall_monitor = tokio::spawn({
        let nodes = reports.nodes.clone();
        async move { nodes.detect_pauses().await }
    });
    let _ended_with_this_call = tokio_util::task::AbortOnDropHandle::new(stall_monitor);
    let mut leadership = store.leadership();
    loop {
        let leads = async { leadership.wait_for(|leads| *leads).await.is_ok() };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            leads = leads => if !leads { return },
        }
        tracing::info!("became leader; starting the control loops");
        let term = stop.child_token();
        let mut loops = start(&store, &hub, &reports, &pki, &term);
        let deposed = async { leadership.wait_for(|leads| !*leads).await.is_ok() };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            _ = deposed => tracing::info!("lost leadership; stopping the control loops"),
            Some(ended) = loops.join_next() => {
                tracing::error!(?ended, "a control loop exited unexpectedly; restarting all loops");
            }
        }
        term.cancel();
        while loops.join_next().await.is_some() {}
    }
}

fn start(
    store: &Store,
    hub: &WatchHub,
    reports: &LiveReports,
    pki: &Arc<Pki>,
    stop: &CancellationToken,
) -> JoinSet<()> {
    let mut loops = JoinSet::new();
    let mut queues = Vec::new();
    let webhooks = Arc::new(Webhooks::new(reports.nodes.clone()));
    for controller in controllers() {
        let queue = Arc::new(Queue::default());
        queues.push((controller, queue.clone()));
        let runner = Runner {
            store: store.clone(),
            controller,
            queue,
            webhooks: Arc::clone(&webhooks),
            reviews: JoinSet::new(),
            under_review: BTreeSet::new(),
            rest: None,
        };
        let stop = stop.clone();
        loops.spawn(async move { stop.run_until_cancelled(runner.run()).await.unwrap_or(()) });
    }
    let extensions = extensions::Extensions {
        store: store.clone(),
        nodes: reports.nodes.clone(),
        pki: Arc::clone(pki),
    };
    let parts: [std::pin::Pin<Box<dyn Future<Output = ()> + Send>>; _] = [
        Box::pin(issuer::run(store.clone(), hub.clone(), Arc::clone(pki))),
        Box::pin(wake(store.clone(), hub.clone(), queues)),
        Box::pin(scheduling::run(store.clone(), hub.clone())),
        Box::pin(usage_history::run(store.clone(), reports.clone())),
        Box::pin(defects::run(store.clone())),
        Box::pin(fencing::run(store.clone(), reports.nodes.clone())),
        Box::pin(health::run(store.clone(), reports.nodes.clone())),
        Box::pin(grace::run(store.clone(), reports.nodes.clone())),
        Box::pin(addresses::run(
            store.clone(),
            hub.clone(),
            reports.nodes.clone(),
            reports.address_problems.clone(),
        )),
        Box::pin(replication::run(
            store.clone(),
            hub.clone(),
            reports.nodes.clone(),
        )),
        Box::pin(canary::run(store.clone(), reports.canaries.clone())),
        Box::pin(ingresses::run(store.clone(), reports.gateways.clone())),
        Box::pin(extensions.clone().run(hub.clone())),
        Box::pin(autoscaling::run(store.clone(), reports.clone(), extensions)),
        Box::pin(acme::run(store.clone(), reports.gateways.clone())),
        Box::pin(volume_inventory::run(store.clone(), reports.nodes.clone())),
        Box::pin(volume_tasks::run(store.clone(), reports.nodes.clone())),
    ];
    for part in parts {
        let stop = stop.clone();
        loops.spawn(async move { stop.run_until_cancelled(part).await.unwrap_or(()) });
    }
    loops
}

/// Queues the keys that each change affects. One watch serves all controllers.
async fn wake(store: Store, hub: WatchHub, queues: Vec<(Controller, Arc<Queue>)>) {
    loop {
        let state = store.state();
        let Ok(mut watch) = hub.follow(Interest::All, state.revision()) else {
            continue;
        };
        scan(&state, || {
            for (controller, queue) in &queues {
                queue.add((controller.resync)(&state));
            }
        });
        // The snapshot would keep replaced objects in memory until the next resync.
        drop(state);
        let resync = tokio::time::sleep(RESYNC);
        tokio::pin!(resync);
        loop {
            let change = tokio::select! {
                change = watch.next() => change,
                () = &mut resync => None,
            };
            let Some(change) = change else { break };
            let state = store.state();
            for (controller, queue) in &queues {
                queue.add((controller.wakes)(&state, &change));
            }
        }
    }
}

/// After a pass this slow, a controller without a backlog pauses for as long as the pass took. Otherwise it would read
/// all pods of a large workload again for each one that changes.
const SLOW_PASS: Duration = Duration::from_millis(1);

/// Runs one controller over its queue of keys.
struct Runner {
    store: Store,
    controller: Controller,
    queue: Arc<Queue>,
    webhooks: Arc<Webhooks>,
    /// Reconciliations that are waiting for webhooks. Each task returns its key.
    reviews: JoinSet<Key>,
    /// The keys in `reviews`. Each is reconciled again when its review finishes.
    under_review: BTreeSet<Key>,
    /// The pause before the next pass.
    rest: Option<Duration>,
}

impl Runner {
    async fn run(mut self) {
        loop {
            tokio::select! {
                mut keys = self.queue.take(BATCH) => {
                    keys.retain(|key| !self.under_review.contains(key));
                    let (began, objects) = (Instant::now(), keys.len());
                    self.pass(keys).await;
                    telemetry::record_pass(self.controller.name, objects, began.elapsed());
                    if let Some(rest) = self.rest.take() {
                        tokio::time::sleep(rest).await;
                    }
                }
                Some(ended) = self.reviews.join_next() => {
                    // The review task panicked: exit, so that all loops restart.
                    let Ok(key) = ended else { return };
                    self.under_review.remove(&key);
                    self.queue.add(vec![key]);
                }
            }
        }
    }

    #[tracing::instrument(level = "debug", skip_all, fields(controller = self.controller.name))]
    async fn pass(&mut self, keys: Vec<Key>) {
        // Propose the writes only in the Raft term in which the state snapshot was taken. Otherwise another leader may
        // have allocated the same resources in the meantime.
        let Some(term) = self.store.leads_in() else {
            return keys
                .into_iter()
                .for_each(|key| self.queue.add_in(key, RETRY));
        };
        let state = self.store.state();
        let (began, is_full) = (Instant::now(), keys.len() == BATCH);
        let mut pass = scan(&state, || {
            Pass::run(&self.controller, &state, keys, &mut stamper())
        });
        self.rest = Some(began.elapsed()).filter(|took| !is_full && *took >= SLOW_PASS);
        for (set, writes) in std::mem::take(&mut pass.for_review) {
            self.under_review.insert(set.clone());
            let pending = reviews::PendingReview {
                store: self.store.clone(),
                webhooks: Arc::clone(&self.webhooks),
                term,
                state: state.clone(),
                set,
            };
            self.reviews.spawn(pending.finish(writes));
        }
        for (key, delay) in pass.requeues.drain(..) {
            self.queue.add_in(key, delay);
        }
        let writes = std::mem::take(&mut pass.writes);
        if writes.is_empty() {
            return;
        }
        let outcomes = log_failure(self.store.propose_in(term, writes).await);
        let outcomes = outcomes.unwrap_or_default();
        for key in pass.refused(&outcomes) {
            self.queue.add_in(key, RETRY);
        }
    }
}

/// Proposes a loop's writes and logs any failure. The next pass is the retry.
pub(crate) async fn propose(
    store: &Store,
    writes: Vec<Write>,
) -> Result<Vec<Outcome>, ProposeError> {
    log_failure(store.propose(writes).await)
}

fn log_failure(outcomes: Result<Vec<Outcome>, ProposeError>) -> Result<Vec<Outcome>, ProposeError> {
    if let Err(err) = &outcomes {
        tracing::warn!(error = %err, "cannot commit a control loop's writes; will retry");
    }
    outcomes
}
