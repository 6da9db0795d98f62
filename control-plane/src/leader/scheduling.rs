//! The scheduler loop: keeps a columnar view of the cluster up to date through watches, and binds whole batches of
//! pending pods in one command.

use std::time::Duration;

use futures_util::future::select_all;
use skiff_engine::controllers::driver;
use skiff_engine::schedule::{Cluster, KINDS};
use skiff_engine::{Stamper, State, Write};
use skiff_store::Store;
use skiff_store::watch::{Interest, Watch, WatchHub};

use super::{RETRY, propose};
use crate::util::{scan, stamper};

/// Runs the loop until the future is dropped.
pub(super) async fn run(store: Store, hub: WatchHub) {
    loop {
        let state = store.state();
        let scheduler = scan(&state, || Scheduler::begin(&hub, &state));
        drop(state);
        if let Some(scheduler) = scheduler {
            scheduler.run(&store).await;
        }
        tokio::time::sleep(RETRY).await;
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
        let watch = |kind| hub.follow(Interest::Kind(kind), state.revision()).ok();
        Some(Self {
            watches: KINDS.into_iter().map(watch).collect::<Option<_>>()?,
            cluster: Cluster::read(state),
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

    /// Schedules pods until the view becomes unreliable and must be rebuilt.
    async fn run(mut self, store: &Store) {
        while self.is_live() {
            let writes = self.schedule_batch(&store.state(), &mut stamper());
            match writes {
                None => self.wait().await,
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

    async fn wait(&mut self) {
        let next = self.watches.iter_mut().map(|watch| Box::pin(watch.next()));
        let limit = self
            .cluster
            .next_due()
            .map_or(Duration::MAX, |due| due.since(stamper().at()));
        if let Ok((Some(change), ..)) = tokio::time::timeout(limit, select_all(next)).await {
            self.cluster.observe(&change);
        }
    }
}
