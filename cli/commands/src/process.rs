//! Signal handling shared by the long-running commands.

use std::fs;
use std::sync::LazyLock;

use tokio::signal::unix::{SignalKind, signal};

use crate::output::error::CliError;

/// Waits for Ctrl-C, SIGTERM, or SIGHUP (unless it is ignored).
pub async fn until_stopped() -> Result<(), CliError> {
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
