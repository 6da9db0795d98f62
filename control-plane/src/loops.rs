//! The leader's loops: a wake-up → a snapshot → a pure plan of the engine → guarded writes
//! (steps 9 and 10 of the walk).
//!
//! A wake-up carries no data; a key that changes while its plan runs is planned again; every key
//! is planned again on a slow resync. A stale leader is harmless, since each write is guarded by
//! the revision that its plan saw. No loop remembers anything across passes but which keys to
//! look at.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::{Key, Millis};
use skiff_engine::plan::{Controller, controllers};
use skiff_engine::{Outcome, Stamper, Write};
use skiff_store::watch::{Interest, WatchHub};
use skiff_store::{ProposeError, Store};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::acme;
use crate::authn::issuer;
use crate::network::canary::Canaries;
use crate::network::gateways::Gateways;
use crate::nodes::Nodes;
use crate::pki::Pki;
use crate::webhooks::Webhooks;

mod autoscaling;
mod canary;
mod defects;
mod fencing;
mod grace;
mod health;
mod ingresses;
mod keys;
mod pass;
mod queue;
mod reviews;
mod scheduling;

pub use health::{PACE as HEALTH_PACE, RECONNECT, heard_since};
pub use keys::Keys;
pub use pass::Pass;
pub use scheduling::Scheduler;

use queue::Queue;

/// Every key is looked at again after this time: the bound on the harm of a lost wake-up.
pub const RESYNC: Duration = Duration::from_secs(60);
/// Keys planned on one snapshot, whose writes go into one command.
pub const BATCH: usize = 256;
/// After a refused or failed write: long enough for whoever won the race to be seen.
pub const RETRY: Duration = Duration::from_millis(50);

/// What the loops look at that is not in the state: it is heard again and again, and kept in memory.
#[derive(Clone, Debug, Default)]
pub struct Heard {
    /// The agents' heartbeats.
    pub nodes: Nodes,
    /// What gateways tell of themselves.
    pub gateways: Gateways,
    /// What they count of canaries.
    pub canaries: Canaries,
}

/// Runs the loops whenever this server leads, until `stop`.
pub async fn run(
    store: Store,
    hub: WatchHub,
    heard: Heard,
    pki: Arc<Pki>,
    stop: CancellationToken,
) {
    let attentive = tokio::spawn({
        let nodes = heard.nodes.clone();
        async move { nodes.attend().await }
    });
    let _ended_with_this_call = tokio_util::task::AbortOnDropHandle::new(attentive);
    let mut leadership = store.leadership();
    loop {
        let leads = async { leadership.wait_for(|leads| *leads).await.is_ok() };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            leads = leads => if !leads { return },
        }
        tracing::info!("leading: the loops start");
        let term = stop.child_token();
        let mut loops = start(&store, &hub, &heard, &pki, &term);
        let deposed = async { leadership.wait_for(|leads| !*leads).await.is_ok() };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            _ = deposed => tracing::info!("no longer leading: the loops stop"),
            Some(ended) = loops.join_next() => {
                tracing::error!(?ended, "a loop ended by itself; starting all of them again");
            }
        }
        term.cancel();
        while loops.join_next().await.is_some() {}
    }
}

fn start(
    store: &Store,
    hub: &WatchHub,
    heard: &Heard,
    pki: &Arc<Pki>,
    stop: &CancellationToken,
) -> JoinSet<()> {
    let mut loops = JoinSet::new();
    let mut queues = Vec::new();
    let webhooks = Arc::new(Webhooks::new(heard.nodes.clone()));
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
        };
        let stop = stop.clone();
        loops.spawn(async move { stop.run_until_cancelled(runner.run()).await.unwrap_or(()) });
    }
    let parts: [std::pin::Pin<Box<dyn Future<Output = ()> + Send>>; _] = [
        Box::pin(issuer::run(store.clone(), hub.clone(), Arc::clone(pki))),
        Box::pin(wake(store.clone(), hub.clone(), queues)),
        Box::pin(scheduling::run(store.clone(), hub.clone())),
        Box::pin(defects::run(store.clone())),
        Box::pin(fencing::run(store.clone(), heard.nodes.clone())),
        Box::pin(health::run(store.clone(), heard.nodes.clone())),
        Box::pin(grace::run(store.clone(), heard.nodes.clone())),
        Box::pin(canary::run(store.clone(), heard.canaries.clone())),
        Box::pin(ingresses::run(store.clone(), heard.gateways.clone())),
        Box::pin(autoscaling::run(store.clone(), heard.clone())),
        Box::pin(acme::run(store.clone(), heard.gateways.clone())),
    ];
    let chores = crate::volumes::chores::run(store.clone(), heard.nodes.clone());
    for part in parts.into_iter().chain([Box::pin(chores) as _]) {
        let stop = stop.clone();
        loops.spawn(async move { stop.run_until_cancelled(part).await.unwrap_or(()) });
    }
    loops
}

/// Turns changes into wake-ups: one reader of the watch for all loops.
async fn wake(store: Store, hub: WatchHub, queues: Vec<(Controller, Arc<Queue>)>) {
    loop {
        let state = store.state();
        for (controller, queue) in &queues {
            queue.add((controller.resync)(&state));
        }
        let Ok(mut watch) = hub.watch(Interest::All, state.revision()) else {
            continue;
        };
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

/// Runs one controller over its queue of keys.
struct Runner {
    store: Store,
    controller: Controller,
    queue: Arc<Queue>,
    webhooks: Arc<Webhooks>,
    /// Plans that wait for webhooks. Each ends with its key.
    reviews: JoinSet<Key>,
    /// The keys of those plans: they are planned again when their review has ended.
    under_review: BTreeSet<Key>,
}

impl Runner {
    async fn run(mut self) {
        loop {
            tokio::select! {
                mut keys = self.queue.take(BATCH) => {
                    keys.retain(|key| !self.under_review.contains(key));
                    self.pass(keys).await;
                }
                Some(ended) = self.reviews.join_next() => {
                    // After a panic all loops start anew.
                    let Ok(key) = ended else { return };
                    self.under_review.remove(&key);
                    self.queue.add(vec![key]);
                }
            }
        }
    }

    #[tracing::instrument(level = "debug", skip_all, fields(controller = self.controller.name))]
    async fn pass(&mut self, keys: Vec<Key>) {
        // What a plan gives must not have been given by another leader since it looked.
        let Some(term) = self.store.leads_in() else {
            return keys
                .into_iter()
                .for_each(|key| self.queue.add_in(key, RETRY));
        };
        let state = self.store.state();
        let mut pass = Pass::plan(&self.controller, &state, keys, &mut stamper());
        for (set, writes) in
            pass.take_plans(|write| reviews::is_reviewed(&self.webhooks, &state, write))
        {
            self.under_review.insert(set.clone());
            let pending = reviews::Pending {
                store: self.store.clone(),
                webhooks: Arc::clone(&self.webhooks),
                term,
                state: state.clone(),
                set,
            };
            self.reviews.spawn(pending.finish(writes));
        }
        pass.charge(&state, &mut stamper());
        for (key, delay) in pass.again.drain(..) {
            self.queue.add_in(key, delay);
        }
        let writes = std::mem::take(&mut pass.writes);
        if writes.is_empty() {
            return;
        }
        let outcomes = told(self.store.propose_in(term, writes).await);
        let outcomes = outcomes.unwrap_or_default();
        for key in pass.refused(&outcomes) {
            self.queue.add_in(key, RETRY);
        }
    }
}

/// Time and chance for one pass.
pub(crate) fn stamper() -> Stamper {
    Stamper::new(Millis::from(jiff::Timestamp::now()), rand::random())
}

/// Proposes a loop's writes; a failure is logged here, and the next pass is the retry.
pub(crate) async fn propose(
    store: &Store,
    writes: Vec<Write>,
) -> Result<Vec<Outcome>, ProposeError> {
    told(store.propose(writes).await)
}

fn told(outcomes: Result<Vec<Outcome>, ProposeError>) -> Result<Vec<Outcome>, ProposeError> {
    if let Err(err) = &outcomes {
        tracing::warn!(error = %err, "a loop's writes were not taken; will plan again");
    }
    outcomes
}
