//! Volumes of Docker's volume drivers. Docker creates a volume with the first container that mounts it.

use bollard::Docker;
use bollard::models::{MountVolumeOptions, MountVolumeOptionsDriverConfig};
use bollard::query_parameters::RemoveVolumeOptions;

use super::END_TIMEOUT;
use super::error::{Subject, optional, within};
use crate::runtime::{ContainerId, Driver, RuntimeError, RuntimeOperation};

/// Directories of the host, by their paths in a container.
pub(super) type Paths = std::collections::BTreeMap<String, std::path::PathBuf>;

/// The volumes of a container that Docker has named itself, with 64 hexadecimal digits.
pub(super) async fn anonymous(docker: &Docker, id: &ContainerId) -> Result<Paths, RuntimeError> {
    let is_generated =
        |name: &String| name.len() == 64 && name.bytes().all(|digit| digit.is_ascii_hexdigit());
    let container = super::list::inspect(docker, &id.0).await?;
    let mounts = container.and_then(|container| container.mounts).into_iter().flatten();
    let found = mounts.filter_map(|mount| {
        mount.name.filter(is_generated)?;
        Some((mount.destination?, mount.source?.into()))
    });
    Ok(found.collect())
}

pub(super) fn options(driver: &Driver) -> MountVolumeOptions {
    MountVolumeOptions {
        // As in Kubernetes, a new volume is not populated from the image.
        no_copy: Some(true),
        driver_config: Some(MountVolumeOptionsDriverConfig {
            name: Some(driver.name.clone()),
            options: Some(driver.options.iter().cloned().collect()),
        }),
        ..MountVolumeOptions::default()
    }
}

/// Removes a volume. Docker refuses while a container uses it.
pub(super) async fn remove(docker: &Docker, name: &str) -> Result<(), RuntimeError> {
    let options = None::<RemoveVolumeOptions>;
    let remove = async { optional(docker.remove_volume(name, options).await).map(drop) };
    within(RuntimeOperation::RemoveVolume, Subject::Daemon, END_TIMEOUT, remove).await
}
