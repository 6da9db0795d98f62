//! Measures a container's disk usage.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::Docker;
use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::InspectContainerOptions;

use super::error::{Subject, within};
use crate::host::disk_usage::DiskUsage;
use crate::runtime::{ContainerId, RuntimeError, RuntimeOperation};

/// Timeout for the size query. Docker visits every file that the container has written.
const TIME_MAX: Duration = Duration::from_secs(120);

/// A container's disk usage: its writable layer, the volumes that its image declares, its logs, the files
/// that Docker keeps for it (such as `/etc/hosts`), and the deleted files that it holds open.
pub(super) async fn used(docker: &Docker, id: &ContainerId) -> Result<DiskUsage, RuntimeError> {
    let inspect = |size: bool| {
        let call = docker.inspect_container(&id.0, Some(InspectContainerOptions { size }));
        within(RuntimeOperation::List, Subject::Existing(&id.0), TIME_MAX, call)
    };
    let found = inspect(false).await?;
    let upper = upper_directory(&found);
    let unscanned = match upper {
        Some(_) => 0,
        None => inspect(true).await?.size_rw.unwrap_or_default(),
    };
    let log = found.log_path.map(PathBuf::from);
    let home = log.as_deref().and_then(Path::parent).map(Path::to_owned);
    let mounts = found.mounts.into_iter().flatten();
    let volumes = mounts
        .filter(|mount| mount.typ.as_deref() == Some("volume"))
        .filter_map(|volume| Some(PathBuf::from(volume.source?)));
    let deleted = DiskUsage::deleted_by(id.0.to_string(), home.clone()).await;
    let mut used = DiskUsage::of(home.into_iter().chain(upper).chain(volumes).collect()).await;
    used.bytes = used.bytes.saturating_add(unscanned).saturating_add(deleted.bytes);
    used.inodes += deleted.inodes;
    Ok(used)
}

/// The directory of a container's writable layer. The containerd image store shows it only in the mount table.
fn upper_directory(found: &ContainerInspectResponse) -> Option<PathBuf> {
    let named = found.graph_driver.as_ref().and_then(|driver| driver.data.get("UpperDir"));
    let mounted = || {
        let mounts =
            std::fs::read_to_string(format!("/proc/{}/mounts", found.state.as_ref()?.pid?)).ok()?;
        let mut options = mounts.lines().next()?.split([',', ' ']);
        options.find_map(|option| option.strip_prefix("upperdir=")).map(PathBuf::from)
    };
    named.map(PathBuf::from).or_else(mounted).filter(|path| path.is_absolute() && path.is_dir())
}
