//! Logging and signal handling shared by the long-running commands.

use std::fs;
use std::sync::LazyLock;

use tokio::signal::unix::{SignalKind, signal};

use crate::output::error::CliError;

/// Sets up logging to standard error, as text or JSON.
#[cfg(feature = "node")]
pub(crate) fn start_log(args: &crate::args::LogArgs, default: &str) {
    let wanted = args.log.as_deref().filter(|filter| !filter.is_empty());
    let filter = tracing_subscriber::EnvFilter::new(wanted.unwrap_or(default));
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(crate::output::print::stderr_is_terminal())
        // Reporting a failed write would panic, and helper processes may outlive the reader of their log.
        .log_internal_errors(false)
        .with_writer(std::io::stderr);
    // If logging is already set up in this process, the first setup stays.
    let started = if args.log_json {
        log.json().try_init()
    } else {
        log.compact().try_init()
    };
    started.ok();
}

/// Waits for Ctrl-C, SIGTERM, or SIGHUP (unless it is ignored).
pub(crate) async fn until_stopped() -> Result<(), CliError> {
    let failed = |source| CliError::process("cannot listen for signals", source);
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let terminal = async {
        if outlives_terminal() {
            return std::future::pending().await;
        }
        let mut hangup = signal(SignalKind::hangup()).map_err(failed)?;
        hangup.recv().await;
        Ok(())
    };
    tokio::select! {
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
        gone = terminal => gone,
    }
}

/// Whether this process was started with SIGHUP ignored, as by `nohup`.
fn outlives_terminal() -> bool {
    static IGNORED: LazyLock<bool> = LazyLock::new(|| {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let signals = ignored.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok());
        signals.is_some_and(|signals| signals & 1 != 0)
    });
    *IGNORED
}
