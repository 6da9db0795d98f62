//! Scans this machine for resources that agents have created.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::traces::{Home, Seen, Traces, What, sort};
use super::{note, process};
use crate::agent;
use crate::runtime::docker::Left;
use crate::runtime::{RuntimeError, Step};

/// Why the scan cannot determine which resources exist or which agent owns them.
#[derive(Debug, thiserror::Error)]
pub enum LookError {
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
    Rules(#[source] skiff_network::rules::Failed),
    /// A running agent has no record, so its resources would look abandoned.
    #[error(
        "a running agent (process {0}) has not recorded which resources it uses: it is an older version, \
             is still starting, or does not run as root; stop it, or restart it with this version"
    )]
    Silent(u32),
}

/// Checks that every agent running on this machine has a record.
///
/// # Errors
/// [`LookError::Silent`].
pub fn all_are_known() -> Result<(), LookError> {
    let known: BTreeSet<u32> = note::all().iter().map(|note| note.process.pid).collect();
    let silent = process::agents()
        .into_iter()
        .find(|pid| !known.contains(pid));
    silent.map_or(Ok(()), |pid| Err(LookError::Silent(pid)))
}

/// Lists the resources of all agents on this machine. Queries the Docker daemon at `docker_host` and every daemon named
/// in an agent's record.
///
/// # Errors
/// [`LookError`] if the result could be incomplete.
pub async fn look(docker_host: &str) -> Result<Vec<Traces>, LookError> {
    let notes: Vec<_> = note::all()
        .into_iter()
        .map(|note| (note.process.runs(), note))
        .map(|(runs, note)| (note, runs))
        .collect();
    let hosts = notes.iter().map(|(note, _)| note.docker_host.as_str());
    let hosts: BTreeSet<&str> = hosts.chain([docker_host]).collect();
    let mut made = Vec::new();
    for host in hosts {
        let failed = |source| LookError::Engine {
            host: host.to_owned(),
            source,
        };
        match Left::connect(host) {
            Ok(engine) => made.extend(engine.made().await.map_err(failed)?),
            // No socket means that Docker is not running. A later scan finds its resources by their labels.
            Err(RuntimeError::Unreachable {
                step: Step::Connect,
                ..
            }) => {
                tracing::warn!(host, "Docker is not running; skipping its containers");
            }
            Err(error) => return Err(failed(error)),
        }
    }
    let networks = made.iter().filter_map(|made| match &made.what {
        What::Network(home) => home.clone(),
        What::Container(_) => None,
    });
    let dirs = notes.iter().map(|(note, _)| note.data_dir.clone());
    let homes: BTreeMap<PathBuf, Home> = networks
        .chain(dirs)
        .map(|dir| (dir.clone(), home(&dir)))
        .collect();
    let tables = skiff_network::rules::tables()
        .await
        .map_err(LookError::Rules)?;
    Ok(sort(&Seen {
        notes,
        made,
        tables,
        homes,
    }))
}

fn home(dir: &Path) -> Home {
    match agent::owner(dir) {
        Ok(Some(whose)) => Home::Of(whose),
        Ok(None) => Home::Nobody,
        Err(_) => Home::Closed,
    }
}
