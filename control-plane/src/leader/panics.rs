//! Catches panics in the leader's loops, and remembers them for back-off and for the diagnosis. The engine itself never
//! catches one, so a panic still fails the simulator and the unit tests.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use skiff_api::Key;
use skiff_engine::controllers::Panicked;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::util::{lock, now};

/// The delay after a first panic; it doubles with each further one. Far shorter than a fencing lease.
const BACK_OFF_FIRST: Duration = Duration::from_millis(250);
/// The longest delay, and so the longest wait after an object was corrected.
const BACK_OFF_MAX: Duration = Duration::from_secs(30);
/// A restarted loop works again if it has run for this long.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// The most objects that are listed for one [`Scope`]. A bug may affect all objects of a kind.
const LISTED_MAX: usize = 32;
/// A panic's message may quote a whole object.
const MESSAGE_CHARS_MAX: usize = 300;

/// A panic that was caught.
#[derive(Clone, Debug)]
pub(super) struct Panic(String);

impl Panic {
    fn of(payload: Box<dyn Any + Send>) -> Self {
        let formatted = payload.downcast_ref::<String>().map(String::as_str);
        let message = formatted.or_else(|| payload.downcast_ref::<&str>().copied());
        Self(message.unwrap_or("no message").chars().take(MESSAGE_CHARS_MAX).collect())
    }

    /// Passes the panic on to the loop's supervisor.
    pub(super) fn resume(self) -> ! {
        std::panic::resume_unwind(Box::new(self.0))
    }
}

/// Runs `work`. After a panic, the caller must discard whatever `work` may have left half changed.
pub(super) fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Panic> {
    catch_unwind(AssertUnwindSafe(work)).map_err(Panic::of)
}

/// Like [`catch`], for a future.
pub(super) fn catch_async<T>(
    work: impl Future<Output = T>,
) -> impl Future<Output = Result<T, Panic>> {
    AssertUnwindSafe(work).catch_unwind().map(|result| result.map_err(Panic::of))
}

/// The panics by object, each with the time of its next attempt.
type Entries = Mutex<BTreeMap<Option<Key>, (Panicked, Instant)>>;

/// The current panics of all loops of this server. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Panics(Arc<Mutex<Vec<Weak<Entries>>>>);

impl Panics {
    /// The current panics, sorted by controller and key.
    #[must_use]
    pub fn list(&self) -> Vec<Panicked> {
        let mut all = BTreeMap::new();
        for entries in lock(&self.0).iter().filter_map(Weak::upgrade) {
            for (panicked, _) in lock(&entries).values().take(LISTED_MAX) {
                all.insert((panicked.controller, panicked.key.clone()), panicked.clone());
            }
        }
        all.into_values().collect()
    }

    pub(super) fn scope(&self, controller: &'static str) -> Scope {
        let entries = Arc::default();
        let mut scopes = lock(&self.0);
        scopes.retain(|scope| scope.strong_count() > 0);
        scopes.push(Arc::downgrade(&entries));
        Scope { controller, entries }
    }

    /// Runs a loop until `stop` is cancelled. If it panics or ends before that, starts it again after a back-off.
    pub(crate) fn supervise<F: Future<Output = ()>, S: Fn() -> F>(
        &self,
        name: &'static str,
        stop: &CancellationToken,
        start: S,
    ) -> impl Future<Output = ()> + use<F, S> {
        let scope = self.scope(name);
        let stop = stop.clone();
        async move {
            while !stop.is_cancelled() {
                let running = scope.until_failure(Box::pin(start()));
                let failure = stop.run_until_cancelled(running).await;
                if let Some(panic) = failure
                    && !stop.is_cancelled()
                {
                    stop.run_until_cancelled(sleep(scope.record(None, panic))).await;
                }
            }
        }
    }
}

/// The panics of one part of a loop. They are listed until this is dropped.
pub(super) struct Scope {
    controller: &'static str,
    entries: Arc<Entries>,
}

impl Scope {
    /// Records a panic, and returns the delay before the next attempt.
    pub(super) fn record(&self, key: Option<&Key>, Panic(message): Panic) -> Duration {
        let controller = self.controller;
        let object = key.map(tracing::field::display);
        tracing::error!(
            controller,
            object,
            panic = message,
            "a control loop has panicked; will retry"
        );
        let key = key.cloned();
        let mut entries = lock(&self.entries);
        let before = entries.get(&key).map(|(before, _)| before);
        let repeats = before.map_or(0, |before| before.count);
        let panicked = Panicked {
            controller,
            key: key.clone(),
            since: before.map_or_else(now, |before| before.since),
            count: repeats.saturating_add(1),
            message,
        };
        let delay = BACK_OFF_FIRST.saturating_mul(2_u32.saturating_pow(repeats)).min(BACK_OFF_MAX);
        entries.insert(key, (panicked, Instant::now() + delay));
        delay
    }

    /// What remains of a key's back-off, if anything.
    pub(super) fn back_off(&self, key: Option<&Key>) -> Option<Duration> {
        let (_, due) = *lock(&self.entries).get(&key.cloned())?;
        Some(due - Instant::now()).filter(|rest| !rest.is_zero())
    }

    pub(super) fn clear(&self, key: Option<&Key>) {
        lock(&self.entries).remove(&key.cloned());
    }

    async fn until_failure(&self, work: impl Future<Output = ()>) -> Panic {
        let mut work = pin!(catch_async(work));
        loop {
            match timeout(STABLE_AFTER, &mut work).await {
                Ok(Ok(())) => return Panic("the loop has ended unexpectedly".into()),
                Ok(Err(panic)) => return panic,
                Err(_) => self.clear(None),
            }
        }
    }
}

#[cfg(test)]
mod tests;
