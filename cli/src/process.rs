//! Logging and signal handling shared by the long-running commands.

use std::fs;
use std::sync::LazyLock;

use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::args::LogArgs;
use crate::output::error::CliError;
use crate::output::print;

/// Sets up logging to standard error, as text or JSON.
pub(crate) fn start_log(args: &LogArgs, default: &str) {
    let wanted = args.log.as_deref().filter(|filter| !filter.is_empty());
    let filter = EnvFilter::new(wanted.unwrap_or(default));
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(print::stderr_is_terminal())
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

/// Detaches a helper process from the agent that started it, and sets its process name.
pub(crate) fn detach(name: &str) {
    // Start a new session, so that signals to the agent or its terminal do not reach this process. The call fails
    // harmlessly if a shell has already made this process a process group leader.
    rustix::process::setsid().ok();
    // Set the process name. The agent starts this program through `/proc/self/exe`, so `top` and `ss` would otherwise
    // show `exe`.
    std::fs::write("/proc/self/comm", name).ok();
}

/// Runs `skiff backup-worker`.
pub(crate) fn backup_worker() -> Result<(), CliError> {
    detach("skiff-backup");
    skiff_repository::worker::run()
        .map_err(|source| CliError::process("the backup worker cannot reach its server", source))
}

/// Runs `skiff watchdog`.
pub(crate) async fn watchdog() -> Result<(), CliError> {
    detach("skiff-watchdog");
    // Exempt the watchdog from the OOM killer. This works only as root.
    fs::write("/proc/self/oom_score_adj", "-1000").ok();
    let watched = skiff_node_agent::sync::fence::watchdog::run(until_stopped()).await;
    watched.map_err(|source| CliError::process("cannot watch fenced pods", source))
}

/// Runs `skiff volume-process`. It has its own async runtime, which needs a thread outside this one.
pub(crate) fn volume(dir: &std::path::Path) -> Result<(), CliError> {
    detach("skiff-volume");
    start_log(&LogArgs::from_env(), "info");
    let ended = std::thread::scope(|scope| scope.spawn(|| skiff_replication::run(dir)).join());
    let ended = ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    ended.map_err(|source| {
        CliError::process(
            format!("cannot serve the volume in {}", dir.display()),
            source,
        )
    })
}

/// Runs `skiff resume-containers`.
pub(crate) async fn resume(docker: &str, millis: u64, ids: Vec<String>) -> Result<(), CliError> {
    detach("skiff-resume");
    let limit = std::time::Duration::from_millis(millis);
    let resumed =
        skiff_node_agent::runtime::docker::resume_containers(docker, limit, ids, until_stopped());
    resumed
        .await
        .map_err(|source| CliError::process("cannot resume containers", source))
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
