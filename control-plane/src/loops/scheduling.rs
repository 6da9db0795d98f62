//! The scheduler's loop: it keeps the columnar view of the cluster up to date by the watch, and
//! places whole batches of waiting pods in one command.

use futures_util::future::select_all;
use skiff_engine::schedule::{Cluster, KINDS};
use skiff_engine::{Stamper, State, Write};
use skiff_store::Store;
use skiff_store::watch::{Interest, Watch, WatchHub};

use super::{RETRY, propose, stamper};

/// Pods placed by one command: some MB of log at most, and other writes get their turn between.
const BATCH: usize = 1024;

/// Runs until it is dropped.
pub(super) async fn run(store: Store, hub: WatchHub) {
    loop {
        if let Some(scheduler) = Scheduler::begin(&hub, &store.state()) {
            scheduler.run(&store).await;
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// The scheduler's view of the cluster, and the watches that keep it up to date.
#[derive(Debug)]
pub struct Scheduler {
    /// To be read anew if the fate of its writes is unknown.
    pub cluster: Cluster,
    watches: Vec<Watch>,
}

impl Scheduler {
    /// Begins at a state; `None` if the hub has forgotten the changes since.
    #[must_use]
    pub fn begin(hub: &WatchHub, state: &State) -> Option<Self> {
        let watch = |kind| hub.watch(Interest::Kind(kind), state.revision()).ok();
        Some(Self {
            watches: KINDS.into_iter().map(watch).collect::<Option<_>>()?,
            cluster: Cluster::read(state),
        })
    }

    /// Takes in the changes that have come.
    pub fn catch_up(&mut self) {
        for watch in &mut self.watches {
            while let Some(change) = watch.try_next() {
                self.cluster.observe(&change);
            }
        }
    }

    /// Whether no change was missed.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.watches.iter().all(Watch::is_live)
    }

    /// Places a batch of the pods that wait; the writes may be none. `None` if no pod is worth a try.
    pub fn place(&mut self, state: &State, stamper: &mut Stamper) -> Option<Vec<Write>> {
        let decisions = self.cluster.schedule(state, BATCH, stamper)?;
        Some(decisions.writes(state, stamper))
    }

    /// Returns when the view can no longer be trusted and has to be read anew.
    async fn run(mut self, store: &Store) {
        while self.is_live() {
            let writes = self.place(&store.state(), &mut stamper());
            match writes {
                None => self.wait().await,
                Some(writes) if writes.is_empty() => tokio::task::yield_now().await,
                Some(writes) => {
                    tracing::debug!(writes = writes.len(), "scheduled");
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
        if let (Some(change), ..) = select_all(next).await {
            self.cluster.observe(&change);
        }
    }
}
