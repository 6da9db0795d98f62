//! A stream of small writes with kubectl, like a user's script. It uses one server until a write fails, then switches
//! to the next server's kubeconfig.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::clients;
use crate::shell::{self, Done, TaskError, read};

/// Interval between writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// kubectl's timeout for one write, after which the next server is tried.
const ATTEMPT_MAX: Duration = Duration::from_secs(1);
/// Name of the ConfigMap that is written.
const OBJECT: &str = "beat";
/// The manifest of the initial ConfigMap.
const MANIFEST: &str =
    "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: beat}\ndata: {beat: \"0\"}\n";
/// Output format that selects the written counter.
const FIELD: &str = "jsonpath={.data.beat}";

/// A running stream of writes.
pub(super) struct Writes {
    thread: JoinHandle<WriteStats>,
    stop: Arc<AtomicBool>,
}

/// Statistics of a stream of writes.
#[derive(Default)]
pub(super) struct WriteStats {
    /// Number of acknowledged writes.
    pub(super) succeeded: u32,
    /// Number of failed attempts.
    pub(super) failed: u32,
    /// The longest time between two consecutive acknowledged writes.
    pub(super) longest_gap: Duration,
    /// The counter value of the last acknowledged write.
    last: u32,
}

impl Writes {
    /// Writes the manifest to `dir`, creates the ConfigMap with the first kubeconfig, and starts writing.
    ///
    /// # Errors
    /// If the ConfigMap cannot be created.
    pub(super) fn start(dir: &Path, kubeconfigs: Vec<PathBuf>) -> Done<Self> {
        let first = kubeconfigs
            .first()
            .ok_or_else(|| TaskError::Broken("no server to write to".to_owned()))?;
        let path = dir.join("beat.yaml");
        fs::write(&path, MANIFEST).map_err(TaskError::file(&path))?;
        read(kubectl(first).args(["apply", "-f"]).arg(&path))?;
        let stop = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&stop);
        let thread = std::thread::spawn(move || write(&kubeconfigs, &flag));
        Ok(Self { thread, stop })
    }

    /// Stops the writes and verifies that the last acknowledged write is stored.
    ///
    /// # Errors
    /// If an acknowledged write was lost.
    pub(super) fn stop(self, kubeconfig: &Path) -> Done<WriteStats> {
        self.stop.store(true, Ordering::Relaxed);
        let stats = self
            .thread
            .join()
            .map_err(|_| TaskError::Broken("the writer thread panicked".to_owned()))?;
        let stored = read(kubectl(kubeconfig).args(["get", "configmap", OBJECT, "-o", FIELD]))?;
        read(kubectl(kubeconfig).args(["delete", "configmap", OBJECT]))?;
        // The stored value can be higher, because an unacknowledged write may still have been committed.
        let kept = stored.parse::<u32>().is_ok_and(|stored| stored >= stats.last);
        if kept {
            return Ok(stats);
        }
        let last = stats.last;
        Err(TaskError::Broken(format!(
            "write {last} was acknowledged, but the server has {stored:?}"
        )))
    }
}

fn write(kubeconfigs: &[PathBuf], stop: &AtomicBool) -> WriteStats {
    let mut stats = WriteStats::default();
    let mut last_success = Instant::now();
    let mut servers = kubeconfigs.iter().cycle().peekable();
    for number in 1.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let Some(kubeconfig) = servers.peek() else {
            break;
        };
        let patch = format!("{{\"data\":{{\"beat\":\"{number}\"}}}}");
        let line = ["patch", "configmap", OBJECT, "--patch", &patch];
        if shell::works(kubectl(kubeconfig).args(line)) {
            stats.succeeded += 1;
            stats.last = number;
            stats.longest_gap = stats.longest_gap.max(last_success.elapsed());
            last_success = Instant::now();
        } else {
            stats.failed += 1;
            servers.next();
        }
        shell::pause(WRITE_INTERVAL);
    }
    // Include the time since the last success, in case the writes never recovered.
    stats.longest_gap = stats.longest_gap.max(last_success.elapsed());
    stats
}

fn kubectl(kubeconfig: &Path) -> Command {
    let timeout = format!("--request-timeout={}s", shell::scaled(ATTEMPT_MAX).as_secs());
    let mut kubectl = clients::kubectl();
    kubectl.args([&timeout, "--namespace=default"]);
    kubectl.env("KUBECONFIG", kubeconfig);
    kubectl
}
