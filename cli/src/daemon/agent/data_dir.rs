//! Locks an agent's data directory against a second agent, and rejects a server's data directory.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use skiff_commands::output::error::CliError;
use skiff_node_agent::identity::IdentityStore;
use tokio::time::{Instant, sleep};

/// Name of the lock file, which contains the agent's process ID.
const LOCK: &str = "agent.lock";
/// How long to wait for a previous agent that is still shutting down.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(100);

/// Locks a data directory until the returned file is dropped or the process exits.
pub(super) async fn lock(dir: &Path) -> Result<File, CliError> {
    reject_server_dir(dir)?;
    let doing = format!("cannot use the data directory {}", dir.display());
    IdentityStore::open(dir).map_err(|error| CliError::process(&doing, error))?;
    let failed = |error: std::io::Error| CliError::process(&doing, error);
    let (path, mut options) = (dir.join(LOCK), OpenOptions::new());
    options.write(true).create(true).truncate(false).mode(0o600);
    let mut file = options.open(&path).map_err(failed)?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => break,
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => sleep(RETRY).await,
            Err(TryLockError::WouldBlock) => {
                let pid = fs::read_to_string(&path).unwrap_or_default();
                return Err(CliError::Usage(format!(
                    "another skiff agent (process {}) is running on {}; stop it first (its pods keep running), \
                     or use another --data-dir",
                    pid.trim(),
                    dir.display()
                )));
            }
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
    }
    // The PID is only used in an error message, so a failed write (full disk) must not prevent startup.
    let pid = std::process::id();
    drop(file.set_len(0).and_then(|()| writeln!(file, "{pid}")));
    Ok(file)
}

/// Fails if `dir` is a server's data directory. Users delete the agent's directory when they remove a node. If a server
/// shared that directory, the cluster's state would be deleted with it.
fn reject_server_dir(dir: &Path) -> Result<(), CliError> {
    let has = |name: &&str| dir.join(name).exists();
    if !["member.json", "pki/ca.crt", "db/log"].iter().any(has) {
        return Ok(());
    }
    let shown = dir.display();
    if !has(&"agent.pem") {
        return Err(CliError::Usage(format!(
            "{shown} is a server's data directory; give the agent its own --data-dir, such as /var/lib/skiff-agent"
        )));
    }
    // Only warn if an agent already shares this directory with a server. Older versions allowed that, and an upgrade
    // must not stop the node.
    tracing::warn!(
        "{shown} is also a server's data directory: do not delete it when you remove this node"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_directory_that_an_older_version_shared_is_still_taken() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("member.json"), "").unwrap();
        assert!(lock(dir.path()).await.is_err());
        fs::write(dir.path().join("agent.pem"), "").unwrap();
        assert!(lock(dir.path()).await.is_ok());
    }
}
