//! The scheduler loop: keeps a columnar view of the cluster up to date through watches, and binds whole batches of
//! pending pods in one command. After a panic, it leaves out the pods that cause it, and schedules the others.

mod culprits;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::future::select_all;
use skiff_api::Key;
use skiff_engine::controllers::driver;
use skiff_engine::schedule::{Cluster, KINDS};
use skiff_engine::{Stamper, State, Write};
use skiff_store::Store;
use skiff_store::watch::{Interest, Watch, WatchHub};

use super::panics::catch_async;
use super::{Inputs, RETRY, propose};
use crate::util::{scan, stamper};

pub(super) const NAME: &str = "scheduler";

/// One pass of the scheduler; replaceable in tests.
type Schedule = fn(&mut Cluster, &State, &mut Stamper) -> Option<Vec<Write>>;

/// Runs the loop until the future is dropped.
pub(super) async fn run(Inputs { store, hub, reports }: Inputs, schedule: Schedule) {
    let panics = reports.panics.scope(NAME);
    let mut ignored = BTreeSet::new();
    let mut retry_after = Duration::MAX;
    loop {
        let scheduling = async {
            let state = store.state();
            let scheduler = scan(&state, || Scheduler::without(&hub, &state, ignored.clone()));
            drop(state);
            if let Some(scheduler) = scheduler {
                scheduler.run(&store, schedule, retry_after).await;
            }
        };
        let panic = catch_async(scheduling).await.err();
        tokio::time::sleep(RETRY).await;
        let mut culprits = BTreeMap::new();
        if panic.is_some() || !ignored.is_empty() {
            let state = store.state();
            culprits = scan(&state, || culprits::find(&state, schedule));
        }
        if let Some(panic) = panic
            && culprits.keys().all(|key| ignored.contains(key))
        {
            // No pending pod explains it.
            panic.resume();
        }
        for key in ignored.iter().filter(|key| !culprits.contains_key(key)) {
            panics.clear(Some(key));
        }
        ignored = culprits.keys().cloned().collect();
        let delays = culprits.into_iter().map(|(key, panic)| panics.record(Some(&key), panic));
        retry_after = delays.max().unwrap_or(Duration::MAX);
    }
}

/// The scheduler's view of the cluster, and the watches that keep it up to date.
#[derive(Debug)]
pub struct Scheduler {
    /// The scheduler's view of the cluster. It must be rebuilt if the outcome of the scheduler's writes is unknown.
    pub cluster: Cluster,
    watches: Vec<Watch>,
}

impl Scheduler {
    /// Builds the view from `state`; `None` if the hub no longer has the changes since that revision.
    #[must_use]
    pub fn begin(hub: &WatchHub, state: &State) -> Option<Self> {
        Self::without(hub, state, BTreeSet::new())
    }

    fn without(hub: &WatchHub, state: &State, ignored: BTreeSet<Key>) -> Option<Self> {
        let watch = |kind| hub.follow(Interest::Kind(kind), state.revision()).ok();
        Some(Self {
            watches: KINDS.into_iter().map(watch).collect::<Option<_>>()?,
            cluster: Cluster::without(state, ignored),
        })
    }

    /// Applies all queued changes to the view.
    pub fn catch_up(&mut self) {
        for watch in &mut self.watches {
            while let Some(change) = watch.try_next() {
                self.cluster.observe(&change);
            }
        }
    }

    /// Whether all watches are still live, so that no change was missed.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.watches.iter().all(Watch::is_live)
    }

    /// Schedules a batch of pending pods and returns the writes, which may be empty. `None` if no pod needs an attempt.
    pub fn schedule_batch(&mut self, state: &State, stamper: &mut Stamper) -> Option<Vec<Write>> {
        driver::schedule(&mut self.cluster, state, stamper)
    }

    /// Schedules pods until the view becomes unreliable and must be rebuilt, or for the time `limit`.
    async fn run(mut self, store: &Store, schedule: Schedule, limit: Duration) {
        let began = Instant::now();
        while self.is_live()
            && let Some(rest) = limit.checked_sub(began.elapsed())
        {
            let writes = schedule(&mut self.cluster, &store.state(), &mut stamper());
            match writes {
                None => self.wait(rest).await,
                Some(writes) if writes.is_empty() => tokio::task::yield_now().await,
                Some(writes) => {
                    tracing::debug!(writes = writes.len(), "scheduled a batch of pods");
                    if propose(store, writes).await.is_err() {
                        return;
                    }
                }
            }
            self.catch_up();
        }
    }

    async fn wait(&mut self, limit: Duration) {
        let next = self.watches.iter_mut().map(|watch| Box::pin(watch.next()));
        let limit =
            self.cluster.next_due().map_or(limit, |due| due.since(stamper().at()).min(limit));
        if let Ok((Some(change), ..)) = tokio::time::timeout(limit, select_all(next)).await {
            self.cluster.observe(&change);
        }
    }
}
