//! The thread that keeps spare segments ready, so that the log writer never waits for preallocation.

use std::io;
use std::thread::JoinHandle;
use std::time::Duration;

use super::{LogView, is_no_space};

/// Delay before retrying after a failure, such as a full disk.
const RETRY: Duration = Duration::from_millis(500);

/// Delay before the thread starts working, so that the syncs during startup do not queue behind preallocation.
const STARTUP_DELAY: Duration = Duration::from_millis(30);

/// Creates, recycles and removes segments in the background.
#[derive(Debug)]
pub struct Preparer {
    view: LogView,
    thread: JoinHandle<()>,
}

impl Preparer {
    /// Starts the thread. `changed` is called after every attempt to prepare a segment, so that proposals that wait for
    /// log space can be checked against [`LogView::space`] again.
    ///
    /// # Errors
    /// The thread could not be spawned.
    pub fn start(view: &LogView, changed: impl Fn() + Send + 'static) -> io::Result<Self> {
        let work = view.clone();
        let body = move || run(&work, &changed);
        let thread = std::thread::Builder::new().name("log-prepare".into()).spawn(body)?;
        Ok(Self { view: view.clone(), thread })
    }

    /// Stops the thread and waits for it to exit.
    pub fn stop(self) {
        self.view.pool().close();
        if self.thread.join().is_err() {
            tracing::error!("the thread that prepares log segments panicked");
        }
    }
}

/// Recycles, removes or creates one log segment. Can also be called without the preparer thread. Returns whether any
/// work was completed.
pub(crate) fn prepare(view: &LogView, changed: &impl Fn()) -> bool {
    let pool = view.pool();
    match pool.prepare() {
        Ok(worked) => {
            changed();
            worked
        }
        Err(err) => {
            if is_no_space(&err) {
                pool.set_no_space();
            }
            tracing::warn!(%err, "cannot prepare a segment of the raft log; will retry");
            changed();
            false
        }
    }
}

fn run(view: &LogView, changed: &impl Fn()) {
    let pool = view.pool();
    pool.pause(STARTUP_DELAY);
    while pool.wait_for_work() {
        if !prepare(view, changed) && !pool.pause(RETRY) {
            return;
        }
    }
}
