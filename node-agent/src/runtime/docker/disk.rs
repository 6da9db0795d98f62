//! Measures a container's disk usage.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::Docker;
use bollard::query_parameters::InspectContainerOptions;

use super::error::{Subject, within};
use crate::host::disk_usage::DiskUsageScan;
use crate::runtime::{ContainerId, RuntimeError, Step};

/// Timeout for the size query. Docker visits every file that the container has written.
const TIME_MAX: Duration = Duration::from_secs(120);

/// Number of files visited per step of a directory walk.
const FILES: usize = 2000;

/// A container's disk usage in bytes: its writable layer, the volumes that its image declares, its logs, and the files
/// that Docker keeps for it (such as `/etc/hosts`).
pub(super) async fn used(docker: &Docker, id: &ContainerId) -> Result<i64, RuntimeError> {
    let options = InspectContainerOptions { size: true };
    let call = docker.inspect_container(&id.0, Some(options));
    let found = within(Step::List, Subject::Existing(&id.0), TIME_MAX, call).await?;
    let log = found.log_path.map(PathBuf::from);
    let home = log.as_deref().and_then(Path::parent).map(Path::to_owned);
    let mounts = found.mounts.into_iter().flatten();
    let volumes = mounts.filter(|mount| mount.typ.as_deref() == Some("volume"));
    let volumes = volumes.filter_map(|volume| Some(PathBuf::from(volume.source?)));
    let directories: Vec<PathBuf> = home.into_iter().chain(volumes).collect();
    let others = tokio::task::spawn_blocking(move || directories.iter().map(|dir| size(dir)).sum());
    let written = found.size_rw.unwrap_or_default();
    Ok(written.saturating_add(others.await.unwrap_or_default()))
}

fn size(directory: &Path) -> i64 {
    let Ok(mut walk) = DiskUsageScan::new(directory) else {
        return 0;
    };
    while walk.step(FILES) {}
    walk.bytes()
}
