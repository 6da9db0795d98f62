//! Runs one controller over its queue of keys. A key on which it panics never holds up the others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use skiff_api::Key;
use skiff_engine::controllers::Controller;
use skiff_engine::controllers::driver::{BATCH, Pass, RETRY};
use skiff_store::Store;
use tokio::task::JoinSet;

use super::panics::{Panic, Scope, catch, catch_async};
use super::{Inputs, Queue, log_failure, reviews};
use crate::api::webhooks::Webhooks;
use crate::telemetry;
use crate::util::{scan, stamper};

/// After a pass this slow, a controller without a backlog pauses for as long as the pass took. Otherwise it would read
/// all pods of a large workload again for each one that changes.
const SLOW_PASS: Duration = Duration::from_millis(1);

/// Runs the loop until the future is dropped.
pub(super) async fn run(
    inputs: Inputs,
    controller: Controller,
    queue: Arc<Queue>,
    webhooks: Arc<Webhooks>,
) {
    let runner = Runner {
        store: inputs.store,
        controller,
        queue,
        webhooks,
        reviews: JoinSet::new(),
        under_review: BTreeSet::new(),
        rest: None,
        panics: inputs.reports.panics.scope(controller.name),
    };
    runner.run().await;
}

/// The object that a key names. A controller of the whole cluster has one key that names none.
fn object(key: &Key) -> Option<&Key> {
    (!key.name.is_empty()).then_some(key)
}

struct Runner {
    store: Store,
    controller: Controller,
    queue: Arc<Queue>,
    webhooks: Arc<Webhooks>,
    /// Reconciliations that are waiting for webhooks. Each task returns its key.
    reviews: JoinSet<(Key, Result<(), Panic>)>,
    /// The keys in `reviews`. Each is reconciled again when its review finishes.
    under_review: BTreeSet<Key>,
    /// The pause before the next pass.
    rest: Option<Duration>,
    panics: Scope,
}

impl Runner {
    async fn run(mut self) {
        loop {
            tokio::select! {
                mut keys = self.queue.take(BATCH) => {
                    keys.retain(|key| !self.under_review.contains(key) && !self.postpone(key));
                    let (began, objects) = (Instant::now(), keys.len());
                    self.reconcile(keys).await;
                    telemetry::record_pass(self.controller.name, objects, began.elapsed());
                    if let Some(rest) = self.rest.take() {
                        tokio::time::sleep(rest).await;
                    }
                }
                Some(Ok((key, result))) = self.reviews.join_next() => {
                    self.under_review.remove(&key);
                    match result {
                        Ok(()) => self.panics.clear(object(&key)),
                        Err(panic) => self.back_off(&key, panic),
                    }
                    self.queue.add(vec![key]);
                }
            }
        }
    }

    /// Reconciles the keys in one pass. If that panics, halves them until it has found the keys that cause it.
    async fn reconcile(&mut self, keys: Vec<Key>) {
        let mut batches = vec![keys.as_slice()];
        while let Some(keys) = batches.pop() {
            match (self.pass(keys).await, keys) {
                (Ok(()), _) | (_, []) => {}
                (Err(panic), [key]) => self.back_off(key, panic),
                (Err(_), _) => batches.extend(keys.chunks(keys.len().div_ceil(2))),
            }
        }
    }

    fn back_off(&self, key: &Key, panic: Panic) {
        let delay = self.panics.record(object(key), panic);
        if self.is_gone(key) {
            // A resync queues the key again if it still has work.
            self.panics.clear(object(key));
        } else {
            self.queue.add_in(key.clone(), delay);
        }
    }

    /// Queues a key for the end of its back-off, if it has one. Returns whether it did.
    fn postpone(&self, key: &Key) -> bool {
        let rest = self.panics.back_off(object(key)).filter(|_| !self.is_gone(key));
        rest.inspect(|rest| self.queue.add_in(key.clone(), *rest)).is_some()
    }

    fn is_gone(&self, key: &Key) -> bool {
        object(key).is_some_and(|key| self.store.state().get(key).is_none())
    }

    #[tracing::instrument(level = "debug", skip_all, fields(controller = self.controller.name))]
    async fn pass(&mut self, keys: &[Key]) -> Result<(), Panic> {
        // Propose the writes only in the Raft term in which the state snapshot was taken. Otherwise another leader may
        // have allocated the same resources in the meantime.
        let Some(term) = self.store.leads_in() else {
            for key in keys {
                self.queue.add_in(key.clone(), RETRY);
            }
            return Ok(());
        };
        let state = self.store.state();
        let (began, is_full) = (Instant::now(), keys.len() == BATCH);
        let mut pass = scan(&state, || {
            catch(|| Pass::run(&self.controller, &state, keys.to_vec(), &mut stamper()))
        })?;
        for key in keys.iter().filter(|key| !pass.for_review.contains_key(key)) {
            self.panics.clear(object(key));
        }
        self.rest = Some(began.elapsed()).filter(|took| !is_full && *took >= SLOW_PASS);
        for (set, writes) in std::mem::take(&mut pass.for_review) {
            self.under_review.insert(set.clone());
            let pending = reviews::PendingReview {
                store: self.store.clone(),
                webhooks: Arc::clone(&self.webhooks),
                term,
                state: state.clone(),
                set: set.clone(),
            };
            self.reviews.spawn(async move { (set, catch_async(pending.finish(writes)).await) });
        }
        for (key, delay) in pass.requeues.drain(..) {
            self.queue.add_in(key, delay);
        }
        let writes = std::mem::take(&mut pass.writes);
        if writes.is_empty() {
            return Ok(());
        }
        let outcomes = log_failure(self.store.propose_in(term, writes).await);
        let outcomes = outcomes.unwrap_or_default();
        for key in pass.refused(&outcomes) {
            self.queue.add_in(key, RETRY);
        }
        Ok(())
    }
}
