//! Small helpers for all modules of the server. Imports none of those modules.

use std::sync::{Mutex, MutexGuard, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use skiff_api::Millis;
use skiff_engine::{Stamper, State};
pub(crate) use skiff_util::ticks::ticker;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The current wall-clock time.
pub(crate) fn now() -> Millis {
    jiff::Timestamp::now().into()
}

/// The timestamp and randomness for one decision of the engine.
pub(crate) fn stamper() -> Stamper {
    Stamper::new(now(), rand::random())
}

/// Locks a mutex. Poisoning is ignored, because the data behind the server's locks is always consistent.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The base64-decoded value of a key in a Secret's data.
pub(crate) fn secret_bytes(secret: &Value, key: &str) -> Option<Vec<u8>> {
    STANDARD.decode(secret.get("data")?.get(key)?.as_str()?).ok()
}

/// Like [`secret_bytes`], for a value that must be UTF-8.
pub(crate) fn secret_text(secret: &Value, key: &str) -> Option<String> {
    String::from_utf8(secret_bytes(secret, key)?).ok()
}

/// Runs work whose time grows with the cluster. In a large one, another thread takes over this thread's other tasks,
/// so that heartbeats and Raft messages do not wait.
pub(crate) fn scan<T>(state: &State, work: impl FnOnce() -> T) -> T {
    /// Reading this many objects takes some milliseconds.
    const LARGE: usize = 10_000;
    if state.len() < LARGE || Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return work();
    }
    tokio::task::block_in_place(work)
}

/// Runs `lead` during each of this server's terms as leader, until `stop` is cancelled.
pub(crate) async fn while_leading<F: Future<Output = ()>>(
    store: &skiff_store::Store,
    stop: &tokio_util::sync::CancellationToken,
    lead: impl Fn() -> F,
) {
    let mut leadership = store.leadership();
    let terms = async {
        while leadership.wait_for(|leads| *leads).await.is_ok() {
            let deposed = async { leadership.wait_for(|leads| !*leads).await.is_ok() };
            tokio::select! {
                () = Box::pin(lead()) => {}
                is_open = deposed => if !is_open { return },
            }
        }
    };
    stop.run_until_cancelled(terms).await;
}
