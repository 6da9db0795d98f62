//! Docker's own volumes. It creates that of a volume driver with the first container that mounts it.

use std::collections::HashMap;

use bollard::Docker;
use bollard::models::{
    ContainerSummaryStateEnum, MountVolumeOptions, MountVolumeOptionsDriverConfig,
};
use bollard::query_parameters::{
    ListContainersOptionsBuilder, ListVolumesOptionsBuilder, RemoveVolumeOptions,
};
use skiff_node_contract::inspection::{DockerMount, DockerProject, PROJECT_LABEL, SERVICE_LABEL};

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

/// The volumes and mounts of a project of Docker Compose.
pub(super) async fn compose_project(
    docker: &Docker,
    name: &str,
) -> Result<DockerProject, RuntimeError> {
    let filters = HashMap::from([("label", vec![format!("{PROJECT_LABEL}={name}")])]);
    let list = async {
        let volumes = docker
            .list_volumes(Some(ListVolumesOptionsBuilder::default().filters(&filters).build()))
            .await?;
        let all = ListContainersOptionsBuilder::default().all(true).filters(&filters).build();
        Ok((volumes.volumes.unwrap_or_default(), docker.list_containers(Some(all)).await?))
    };
    let (volumes, containers) =
        within(RuntimeOperation::List, Subject::Daemon, END_TIMEOUT, list).await?;
    let mut mounts = Vec::new();
    for container in containers {
        let service = container
            .labels
            .and_then(|mut labels| labels.remove(SERVICE_LABEL))
            .unwrap_or_default();
        let is_running = container.state == Some(ContainerSummaryStateEnum::RUNNING);
        let targets = container.mounts.into_iter().flatten().filter_map(|mount| mount.destination);
        mounts.extend(targets.map(|target| DockerMount {
            service: service.clone(),
            target,
            is_running,
        }));
    }
    Ok(DockerProject { volumes: volumes.into_iter().map(|volume| volume.name).collect(), mounts })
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
