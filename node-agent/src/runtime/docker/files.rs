//! Exports the files of an image. Docker can export only a container's file system, so this creates a container that is
//! never started.

use std::io;

use bollard::Docker;
use bollard::models::{ContainerCreateBody, HostConfig};
use bollard::query_parameters::CreateContainerOptionsBuilder;
use futures_util::{StreamExt as _, TryStreamExt as _};

use super::CREATE_TIMEOUT;
use super::error::{Subject, classify, within};
use super::names::Owner;
use crate::runtime::{Archive, Container, ContainerId, RuntimeError, SandboxId, Step};

/// Creates a container from `image`, without starting it, and returns its ID and a tar stream of its files.
pub(super) async fn of_image(
    docker: &Docker,
    owner: &Owner,
    container: &Container,
    image: &str,
) -> Result<(ContainerId, Archive), RuntimeError> {
    let name = owner.container_name(container);
    let options = CreateContainerOptionsBuilder::default().name(&name).build();
    let body = ContainerCreateBody {
        image: Some(image.to_owned()),
        // Docker requires a command, and a data-only image has none.
        entrypoint: Some(vec!["/".to_owned()]),
        labels: Some(owner.container_labels(container, &SandboxId("".into()), "")),
        host_config: Some(HostConfig {
            network_mode: Some("none".to_owned()),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    };
    let subject = Subject::New { name: &name, image };
    let create = docker.create_container(Some(options), body);
    let created = within(Step::CreateContainer, subject, CREATE_TIMEOUT, create).await?;
    let failed = |error| io::Error::other(classify(Step::InspectImage, Subject::Daemon, error));
    let archive = docker.export_container(&created.id).map_err(failed);
    Ok((ContainerId(created.id.into()), archive.boxed()))
}
