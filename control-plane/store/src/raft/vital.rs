//! Essential threads, whose failure must stop the server.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;

/// Called when the store cannot continue safely: its disk failed or one of its threads panicked.
pub type OnFatal = Arc<dyn Fn(&str) + Send + Sync>;

/// A handler that aborts the process immediately. The restart recovers from the log alone.
pub(crate) fn abort_on_fatal() -> OnFatal {
    Arc::new(|why: &str| {
        tracing::error!(why, "fatal store error; aborting the server");
        std::process::abort();
    })
}

/// Starts a thread whose panic is fatal.
pub(crate) fn spawn_vital(
    name: &'static str,
    fatal: &OnFatal,
    body: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let fatal = fatal.clone();
    std::thread::Builder::new().name(name.into()).spawn(move || {
        if catch_unwind(AssertUnwindSafe(body)).is_err() {
            fatal(&format!("the store's {name} thread panicked"));
        }
    })
}
