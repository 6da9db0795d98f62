//! Exports the files of an image. Docker can export only a container's file system, so this creates a container that is
//! never started.

use std::io;

use bollard::Docker;
use bollard::models::{
    ContainerCreateBody, HostConfig, Mount as DockerMount, MountType, MountVolumeOptions,
};
use futures_util::{StreamExt as _, TryStreamExt as _};

use super::error::{Subject, classify};
use super::names::Owner;
use super::{create_named, force_remove, volume};
use crate::runtime::{
    Archive, Container, ContainerId, Driver, Mount, RuntimeError, RuntimeOperation, SandboxId,
};

/// Creates a container from `image`, without starting it, and returns its ID and a tar stream of its files.
pub(super) async fn of_image(
    docker: &Docker,
    owner: &Owner,
    container: &Container,
    image: &str,
) -> Result<(ContainerId, Archive), RuntimeError> {
    let id = create(docker, owner, container, never_started(image)).await?;
    let failed =
        |error| io::Error::other(classify(RuntimeOperation::InspectImage, Subject::Daemon, error));
    let archive = docker.export_container(&id).map_err(failed);
    Ok((ContainerId(id.into()), archive.boxed()))
}

/// Copies a directory of an image to the host. Docker does that itself when it creates a container with an empty
/// volume, so this uses an anonymous volume that is bound to the destination.
pub(super) async fn copy(
    docker: &Docker,
    owner: &Owner,
    container: &Container,
    image: &str,
    to: &Mount,
) -> Result<(), RuntimeError> {
    let device = to.source.to_string_lossy();
    let options = [("type", "none"), ("o", "bind"), ("device", &*device)];
    let driver = Driver {
        name: "local".to_owned(),
        options: options.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
    };
    let mut body = never_started(image);
    body.host_config.get_or_insert_default().mounts = Some(vec![DockerMount {
        typ: Some(MountType::VOLUME),
        target: Some(to.target.clone()),
        volume_options: Some(MountVolumeOptions {
            no_copy: Some(false),
            ..volume::options(&driver)
        }),
        ..DockerMount::default()
    }]);
    let id = create(docker, owner, container, body).await?;
    force_remove(docker, RuntimeOperation::RemoveContainer, &id).await
}

/// Creates a temporary container of a pod, replacing one that an interrupted attempt has left.
async fn create(
    docker: &Docker,
    owner: &Owner,
    container: &Container,
    mut body: ContainerCreateBody,
) -> Result<String, RuntimeError> {
    let name = owner.container_name(container);
    force_remove(docker, RuntimeOperation::RemoveContainer, &name).await?;
    body.labels = Some(owner.container_labels(container, &SandboxId("".into()), ""));
    create_named(docker, RuntimeOperation::CreateContainer, &name, body).await
}

/// The request body for a container that exists only to read from its image.
pub(super) fn never_started(image: &str) -> ContainerCreateBody {
    ContainerCreateBody {
        image: Some(image.to_owned()),
        // Docker requires a command, and a data-only image has none.
        entrypoint: Some(vec!["/".to_owned()]),
        host_config: Some(HostConfig {
            network_mode: Some("none".to_owned()),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    }
}
