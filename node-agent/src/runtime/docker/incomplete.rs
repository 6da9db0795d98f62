//! Inspects an image that Docker can run, but whose inspection result is incomplete.
//!
//! The containerd image store skips downloading a layer if it has already unpacked a differently compressed copy.
//! Before Docker 29.1.2, inspecting such an image returns an empty `RootFS` and an empty configuration. With the
//! image's user missing, a pod that sets only `runAsGroup` would run as root. A release would not know its `VOLUME`.
//! Both are therefore read from a container that is created but never started.

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{ImageConfig, ImageInspect};
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, ListImagesOptionsBuilder, RemoveContainerOptionsBuilder,
};
use tokio::sync::Mutex;

use super::error::optional;
use super::files::never_started;

/// The name of the temporary container. The name is fixed, so that the next inspection can remove a container left by
/// an interrupted one.
const NAME: &str = "skiff-image-inspection";

/// Serializes inspections, because they share the container name.
static IN_USE: Mutex<()> = Mutex::const_new(());

/// The image's id, names, size, user, volumes and health check.
pub(super) async fn inspect(docker: &Docker, image: &str) -> Result<ImageInspect, Error> {
    let _in_use = IN_USE.lock().await;
    remove(docker, NAME).await?;
    let options = CreateContainerOptionsBuilder::default().name(NAME).build();
    let body = never_started(image);
    let id = docker.create_container(Some(options), body).await?.id;
    let container = docker.inspect_container(&id, None).await;
    remove(docker, &id).await?;
    let container = container?;
    let options = ListImagesOptionsBuilder::default().digests(true).build();
    let listed = docker
        .list_images(Some(options))
        .await?
        .into_iter()
        .find(|image| Some(&image.id) == container.image.as_ref());
    let listed = listed.unwrap_or_default();
    let config = container.config.unwrap_or_default();
    Ok(ImageInspect {
        id: container.image,
        repo_tags: Some(listed.repo_tags),
        repo_digests: Some(listed.repo_digests),
        size: Some(listed.size),
        config: Some(ImageConfig {
            user: config.user,
            volumes: config.volumes,
            healthcheck: config.healthcheck,
            shell: config.shell,
            ..ImageConfig::default()
        }),
        ..ImageInspect::default()
    })
}

async fn remove(docker: &Docker, container: &str) -> Result<(), Error> {
    let options = RemoveContainerOptionsBuilder::default().v(true).build();
    optional(docker.remove_container(container, Some(options)).await).map(drop)
}
