//! Queues the keys that each change affects, and periodically all keys. One watch serves all controllers, so a panic in
//! one of them must never end this loop.

use std::collections::BTreeMap;
use std::sync::Arc;

use skiff_api::Key;
use skiff_engine::controllers::Controller;
use skiff_engine::controllers::driver::RESYNC;
use skiff_engine::{Change, State};
use skiff_store::watch::Interest;
use skiff_util::clock::ClockReading;

use super::panics::{Scope, catch};
use super::{Inputs, Queue};
use crate::util::scan;

/// The most changes that are handled at once, which takes about a millisecond.
const CHANGES_MAX: usize = 128;

/// Runs the loop until the future is dropped.
pub(super) async fn run(inputs: Inputs, queues: Vec<(Controller, Arc<Queue>)>) {
    let mut wakers: Vec<_> = queues
        .into_iter()
        .map(|(controller, queue)| Waker {
            controller,
            queue,
            panics: inputs.reports.panics.scope(controller.name),
            failed: BTreeMap::new(),
        })
        .collect();
    loop {
        let clock = ClockReading::now();
        let state = inputs.store.state();
        let Ok(mut watch) = inputs.hub.follow(Interest::All, state.revision()) else {
            continue;
        };
        scan(&state, || wakers.iter_mut().for_each(|waker| waker.resync(&state)));
        // The snapshot would keep replaced objects in memory until the next resync.
        drop(state);
        // A step of the clock invalidates the delays of all requeued keys.
        let resync = tokio::time::timeout(RESYNC, clock.stepped());
        tokio::pin!(resync);
        loop {
            let change = tokio::select! {
                change = watch.next() => change,
                _ = &mut resync => None,
            };
            let Some(first) = change else { break };
            let more = std::iter::from_fn(|| watch.try_next());
            let changes: Vec<_> = std::iter::once(first).chain(more).take(CHANGES_MAX).collect();
            let state = inputs.store.state();
            for waker in &mut wakers {
                waker.wake_all(&state, &changes);
            }
            // A backlog would otherwise keep this thread from all other tasks.
            tokio::task::yield_now().await;
        }
    }
}

/// Fills one controller's queue. What has panicked is retried at the next resync.
struct Waker {
    controller: Controller,
    queue: Arc<Queue>,
    panics: Scope,
    /// The latest change of each object on which `wakes` has panicked.
    failed: BTreeMap<Key, Change>,
}

impl Waker {
    fn resync(&mut self, state: &State) {
        match catch(|| self.queue.add((self.controller.resync)(state))) {
            Ok(()) => self.panics.clear(None),
            Err(panic) => drop(self.panics.record(None, panic)),
        }
        self.wake_all(state, &self.failed.values().cloned().collect::<Vec<_>>());
    }

    /// Queues the keys together, so that the controller handles them in one pass.
    fn wake_all(&mut self, state: &State, changes: &[Change]) {
        let mut keys = Vec::new();
        for change in changes {
            self.add_affected(state, change, &mut keys);
        }
        keys.dedup();
        self.queue.add(keys);
    }

    fn add_affected(&mut self, state: &State, change: &Change, keys: &mut Vec<Key>) {
        let key = change.key();
        let exists = || state.get(key).is_some();
        let has_failed = self.failed.remove(key).is_some();
        if has_failed && exists() && self.panics.back_off(Some(key)).is_some() {
            self.failed.insert(key.clone(), change.clone());
            return;
        }
        match catch(|| keys.extend((self.controller.wakes)(state, change))) {
            Err(panic) if exists() => {
                self.panics.record(Some(key), panic);
                self.failed.insert(key.clone(), change.clone());
            }
            _ if has_failed => self.panics.clear(Some(key)),
            _ => {}
        }
    }
}
