//! The hidden commands that the server and the agent start as processes of their own.

use std::fs;

use skiff_commands::output::error::CliError;
use skiff_commands::process::until_stopped;
use skiff_repository::volume::archive::{self, Consistency};

use crate::args::LogArgs;
use crate::log;

/// Detaches a helper process from the agent that started it, and sets its process name.
pub(super) fn detach(name: &str) {
    // Start a new session, so that signals to the agent or its terminal do not reach this process. The call fails
    // harmlessly if a shell has already made this process a process group leader.
    rustix::process::setsid().ok();
    // Set the process name. The agent starts this program through `/proc/self/exe`, so `top` and `ss` would otherwise
    // show `exe`.
    std::fs::write("/proc/self/comm", name).ok();
}

/// Runs `skiff backup-worker`.
pub(super) fn backup_worker() -> Result<(), CliError> {
    detach("skiff-backup");
    skiff_repository::worker::run()
        .map_err(|source| CliError::process("the backup worker cannot reach its server", source))
}

/// Runs `skiff pack-volume`.
pub(super) fn pack_volume(dir: &std::path::Path) -> Result<(), CliError> {
    let output = std::io::BufWriter::with_capacity(1 << 16, std::io::stdout().lock());
    let now = skiff_api::Millis(0).after(std::time::UNIX_EPOCH.elapsed().unwrap_or_default());
    archive::pack(dir, now, output, || Consistency::NotRequested)
        .map_err(|source| CliError::process("cannot read the volume", source))
}

/// Runs `skiff watchdog`.
pub(super) async fn watchdog() -> Result<(), CliError> {
    detach("skiff-watchdog");
    // Exempt the watchdog from the OOM killer. This works only as root.
    fs::write("/proc/self/oom_score_adj", "-1000").ok();
    let watched = skiff_node_agent::sync::fence::watchdog::run(until_stopped()).await;
    watched.map_err(|source| CliError::process("cannot watch fenced pods", source))
}

/// Runs `skiff volume-process`. It has its own async runtime, which needs a thread outside this one.
pub(super) fn volume(dir: &std::path::Path) -> Result<(), CliError> {
    detach("skiff-volume");
    log::start(&LogArgs::from_env(), "info");
    let ended = std::thread::scope(|scope| scope.spawn(|| skiff_replication::run(dir)).join());
    let ended = ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    ended.map_err(|source| {
        CliError::process(format!("cannot serve the volume in {}", dir.display()), source)
    })
}

/// Runs `skiff flush-volume`.
pub(super) fn flush_volume() -> Result<(), CliError> {
    detach("skiff-flush");
    skiff_node_agent::volumes::replicated::run_flusher()
        .map_err(|source| CliError::process("the volume's flusher cannot reach its agent", source))
}

/// Runs `skiff resume-containers`.
pub(super) async fn resume(docker: &str, millis: u64, ids: Vec<String>) -> Result<(), CliError> {
    detach("skiff-resume");
    let limit = std::time::Duration::from_millis(millis);
    let resumed =
        skiff_node_agent::runtime::docker::resume_containers(docker, limit, ids, until_stopped());
    resumed.await.map_err(|source| CliError::process("cannot resume containers", source))
}
