//! Keeps answers that are too slow or too costly for every rendering. They are fetched in the background, and only while
//! a page asks for them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde_json::Value;
use skiff_util::Chain;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How long a rendering waits for a first answer.
const WAIT: Duration = Duration::from_millis(250);
/// An answer that no page has asked for this long is dropped, so that a page never opens with an old one.
const UNUSED_MAX: Duration = Duration::from_secs(10);

/// What is known so far.
#[derive(Clone)]
pub(crate) enum Slow<T> {
    Pending,
    /// The reason, for the user.
    Failed(String),
    Ready(T),
}

impl<T> Slow<T> {
    pub(crate) fn ready(self) -> Option<T> {
        match self {
            Self::Ready(answer) => Some(answer),
            Self::Pending | Self::Failed(_) => None,
        }
    }
}

#[derive(Clone)]
struct Slot {
    used: Instant,
    /// Held while the answer is being fetched, or is fresh.
    turn: Arc<tokio::sync::Mutex<()>>,
    answer: watch::Sender<Slow<Value>>,
}

#[derive(Default)]
pub(crate) struct Memo(Mutex<BTreeMap<String, Slot>>);

impl Memo {
    fn slots(&self) -> MutexGuard<'_, BTreeMap<String, Slot>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn slot(&self, name: String) -> Slot {
        let mut slots = self.slots();
        slots.retain(|_, slot| slot.used.elapsed() < UNUSED_MAX);
        let slot = slots.entry(name).or_insert_with(|| Slot {
            used: Instant::now(),
            turn: Arc::default(),
            answer: watch::Sender::new(Slow::Pending),
        });
        slot.used = Instant::now();
        slot.clone()
    }

    /// The latest answer of this name. Runs `fetch` if the last one ended more than `fresh_for` ago.
    pub(crate) async fn get<T: DeserializeOwned, E: std::error::Error + 'static>(
        &self,
        name: String,
        fresh_for: Duration,
        fetch: impl Future<Output = Result<Value, E>> + Send + 'static,
    ) -> Slow<T> {
        let slot = self.slot(name);
        let mut answer = slot.answer.subscribe();
        if let Ok(turn) = slot.turn.try_lock_owned() {
            tokio::spawn(async move {
                let _turn = turn;
                let fetched = fetch
                    .await
                    .map_or_else(|error| Slow::Failed(Chain(&error).to_string()), Slow::Ready);
                slot.answer.send_replace(fetched);
                sleep(fresh_for).await;
            });
        }
        match timeout(WAIT, answer.wait_for(|now| !matches!(now, Slow::Pending))).await {
            Ok(Ok(known)) => match &*known {
                Slow::Ready(value) => T::deserialize(value)
                    .map_or_else(|error| Slow::Failed(error.to_string()), Slow::Ready),
                Slow::Failed(why) => Slow::Failed(why.clone()),
                Slow::Pending => Slow::Pending,
            },
            Ok(Err(_)) | Err(_) => Slow::Pending,
        }
    }

    /// Forgets everything, because the user has changed something.
    pub(crate) fn clear(&self) {
        self.slots().clear();
    }
}
