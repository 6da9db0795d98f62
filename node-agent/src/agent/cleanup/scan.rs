//! Scans this machine for resources that agents have created.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::agent;
use crate::host::resources::{
    AgentResources, DataDirOwner, DockerObject, DockerObjectKind, MachineScan, group_by_agent,
};
use crate::host::{process, record};
use crate::runtime::docker::DockerLeftovers;
use crate::runtime::{RuntimeError, RuntimeOperation};

/// Why the scan cannot determine which resources exist or which agent owns them.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    /// A Docker daemon cannot be queried.
    #[error("cannot query Docker at {host}")]
    Engine {
        /// The daemon's address.
        host: String,
        /// The underlying error.
        #[source]
        source: RuntimeError,
    },
    /// The nftables tables cannot be listed.
    #[error("cannot list the nftables rules")]
    Rules(#[source] skiff_network::rules::NftError),
    /// A running agent has no record, so its resources would look abandoned.
    #[error(
        "a running agent (process {0}) has not recorded which resources it uses: it is an older version, \
             is still starting, or does not run as root; stop it, or restart it with this version"
    )]
    UnrecordedAgent(u32),
}

/// Checks that every agent running on this machine has a record.
///
/// # Errors
/// [`ScanError::UnrecordedAgent`].
pub fn check_all_agents_recorded() -> Result<(), ScanError> {
    let known: BTreeSet<u32> = record::all().iter().map(|note| note.process.pid).collect();
    let unrecorded = process::agents().into_iter().find(|pid| !known.contains(pid));
    unrecorded.map_or(Ok(()), |pid| Err(ScanError::UnrecordedAgent(pid)))
}

/// Lists the resources of all agents on this machine. Queries the Docker daemon at `docker_host` and every daemon named
/// in an agent's record.
///
/// # Errors
/// [`ScanError`] if the result could be incomplete.
pub async fn scan(docker_host: &str) -> Result<Vec<AgentResources>, ScanError> {
    let notes: Vec<_> = record::all()
        .into_iter()
        .map(|note| (note.process.runs(), note))
        .map(|(runs, note)| (note, runs))
        .collect();
    let hosts: BTreeSet<&str> =
        notes.iter().map(|(note, _)| note.docker_host.as_str()).chain([docker_host]).collect();
    let mut objects = Vec::new();
    for host in hosts {
        objects.extend(objects_of(host, host == docker_host).await?);
    }
    let networks = objects.iter().filter_map(|objects| match &objects.what {
        DockerObjectKind::Network(home) => home.clone(),
        DockerObjectKind::Container(_) => None,
    });
    let dirs = notes.iter().map(|(note, _)| note.data_dir.clone());
    let data_dirs: BTreeMap<PathBuf, DataDirOwner> =
        networks.chain(dirs).map(|dir| (dir.clone(), data_dir_owner(&dir))).collect();
    let tables = skiff_network::rules::tables().await.map_err(ScanError::Rules)?;
    Ok(group_by_agent(&MachineScan { notes, objects, tables, data_dirs }))
}

/// The objects of one Docker daemon. Skips a daemon without a socket, and an unreachable one unless it `is_required`:
/// another agent's daemon must not prevent all cleaning. A later scan finds its objects by their labels.
async fn objects_of(host: &str, is_required: bool) -> Result<Vec<DockerObject>, ScanError> {
    let listed = async { DockerLeftovers::connect(host)?.list_all().await };
    match listed.await {
        Ok(objects) => Ok(objects),
        Err(RuntimeError::Unreachable { step, .. })
            if step == RuntimeOperation::Connect || !is_required =>
        {
            tracing::warn!(host, "Docker is not running; skipping its containers");
            Ok(Vec::new())
        }
        Err(source) => Err(ScanError::Engine { host: host.to_owned(), source }),
    }
}

fn data_dir_owner(dir: &Path) -> DataDirOwner {
    match agent::owner(dir) {
        Ok(Some(whose)) => DataDirOwner::Of(whose),
        Ok(None) => DataDirOwner::Nobody,
        Err(_) => DataDirOwner::Unreadable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_socket_of_a_killed_daemon_fails_only_a_scan_that_names_it() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("docker.sock");
        drop(std::os::unix::net::UnixListener::bind(&socket).unwrap());
        let host = format!("unix://{}", socket.display());
        assert_eq!(objects_of(&host, false).await.unwrap(), []);
        objects_of(&host, true).await.unwrap_err();
    }
}
