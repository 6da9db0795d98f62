//! Cleanup for `skiff dev`: removes what its nodes created on this machine. If the process was killed, the next `skiff
//! dev` cleans up instead.

use std::path::{Path, PathBuf, absolute};

use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_node_agent::agent::cleanup::{self, AgentResources, AgentStatus};
use skiff_node_agent::host::record;

/// Removes the leftovers of killed `skiff dev` processes. Containers that were created from `data_dir` for the same
/// cluster are kept, so that this run can adopt them.
pub(super) async fn remove_abandoned(data_dir: &Path, docker_host: &str) {
    if !record::all().iter().any(|record| record.is_abandoned()) {
        return;
    }
    let own = own(data_dir);
    let is_left = |resources: &AgentResources| {
        let dir = resources.data_dir.as_ref();
        let is_ours = dir.is_some_and(|dir| dir.starts_with(&own));
        resources.is_abandoned() && !(is_ours && resources.can_restart)
    };
    match cleanup::scan(docker_host).await {
        Ok(all) => {
            let (gone, others): (Vec<_>, Vec<_>) = all.into_iter().partition(is_left);
            if gone.is_empty() {
                return;
            }
            print::note("Removing the leftovers of a `skiff dev` that was killed.");
            if let Err(left) = cleanup::remove(&gone, &others).await {
                print::warning(&format!(
                    "some leftovers could not be removed: {}",
                    left.join("; ")
                ));
            }
        }
        Err(error) => {
            tracing::warn!(%error, "cannot remove the leftovers of an earlier `skiff dev`")
        }
    }
}

/// Removes everything that the nodes of `data_dir` created on this machine. The nodes must be stopped.
pub(super) async fn remove_own(data_dir: &Path, docker_host: &str) -> Result<(), CliError> {
    let own = own(data_dir);
    let all = cleanup::scan(docker_host).await;
    let all = all.map_err(|source| CliError::process("cannot remove the containers", source))?;
    let is_ours = |resources: &AgentResources| {
        let runs_elsewhere =
            matches!(resources.status, AgentStatus::Running(pid) if pid != std::process::id());
        let dir = resources.data_dir.as_ref();
        !runs_elsewhere && dir.is_some_and(|dir| dir.starts_with(&own))
    };
    let (gone, others): (Vec<_>, Vec<_>) = all.into_iter().partition(is_ours);
    cleanup::remove(&gone, &others).await.map_err(|left| {
        let left = left.join("; ");
        CliError::Failed(format!(
            "cleanup is incomplete: {left}; run `skiff node clean` to remove the rest"
        ))
    })
}

/// The data directory as an absolute path, for comparison with the paths in the agents' state files.
fn own(data_dir: &Path) -> PathBuf {
    absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned())
}
