//! Prepares a pod's image volumes. They are pulled like container images and unpacked before the first container
//! starts. Also fills the empty volumes of a Compose service from its image.

use std::sync::Arc;

use skiff_api::k8s_openapi::api::core::v1::{Container as Wire, Volume};
use skiff_node_contract::compose::Options;

use super::start::classify_error;
use super::{ActionError, PodWorker, on_disk};
use crate::pod::DesiredPod;
use crate::pod::transient::FailureKind;
use crate::runtime::{BlockingArchiveReader, Container, Mount};

impl PodWorker {
    /// Copies the image's files into the container's empty volumes, if the pod asks for that.
    pub(super) async fn populate_volumes(
        &self,
        pod: &Arc<DesiredPod>,
        wire: &Wire,
    ) -> Result<(), ActionError> {
        let options = Options::of_container(&pod.wire, &wire.name);
        let mounts = wire.volume_mounts.as_deref().unwrap_or_default();
        for mount in mounts {
            let volume = pod.volumes().find(|volume| volume.name == mount.name);
            let Some(volume) = volume.filter(|_| options.volume(&mount.name).populate) else {
                continue;
            };
            let (volumes, of, volume) =
                (self.tools.volumes.clone(), Arc::clone(pod), volume.clone());
            let Some(draft) = on_disk(move || volumes.draft(&of, &volume)).await? else {
                continue;
            };
            let container = Container {
                pod: self.pod.clone(),
                name: format!("{}.files", mount.name).into(),
                attempt: 0,
            };
            let mut source = wire.clone();
            if let Some(other) = options.files_from.clone() {
                (source.image, source.image_pull_policy) =
                    (Some(other.image), other.image_pull_policy);
                if let Err(error) = self.ensure_image(pod, &source).await {
                    on_disk(move || draft.finish(false)).await?;
                    return Err(error);
                }
            }
            let image = source.image.as_deref().unwrap_or_default();
            let to = Mount::new(draft.path.clone(), &mount.mount_path);
            let copied = self.tools.runtime.copy_image_files(&container, image, &to).await;
            let is_complete = copied.is_ok();
            on_disk(move || draft.finish(is_complete)).await?;
            copied.map_err(|error| classify_error(error, FailureKind::Create))?;
        }
        Ok(())
    }

    /// Creates the image volumes that do not exist yet. They never change during the pod's lifetime.
    pub(super) async fn image_volumes(&self, pod: &Arc<DesiredPod>) -> Result<(), ActionError> {
        for volume in pod.volumes() {
            if volume.image.is_some() && !self.tools.volumes.dir(pod, volume).exists() {
                self.image_volume(pod, volume).await?;
            }
        }
        Ok(())
    }

    async fn image_volume(
        &self,
        pod: &Arc<DesiredPod>,
        volume: &Volume,
    ) -> Result<(), ActionError> {
        let source = volume.image.clone().unwrap_or_default();
        let image = source.reference.clone().unwrap_or_default();
        let wire = Wire {
            name: volume.name.clone(),
            image: source.reference,
            image_pull_policy: source.pull_policy,
            ..Wire::default()
        };
        let fetched = self.ensure_image(pod, &wire).await;
        fetched.map_err(|stopped| match stopped {
            ActionError::Failed(FailureKind::Image, fault, why) => {
                let message = format!("Failed to pull image {image:?}: {why}");
                ActionError::Failed(FailureKind::Image, fault, message)
            }
            other @ (ActionError::Failed(..) | ActionError::Runtime(_) | ActionError::Retry(_)) => {
                other
            }
        })?;
        // The temporary container belongs to the pod, so it is removed with the pod even if the agent crashes first.
        // The dot in its name prevents collisions with the pod's containers.
        let container = Container {
            pod: self.pod.clone(),
            name: format!("{}.files", volume.name).into(),
            attempt: 0,
        };
        let runtime = &self.tools.runtime;
        let made = runtime.image_files(&container, &image).await;
        let (id, archive) = made.map_err(|error| classify_error(error, FailureKind::Volume))?;
        let (volumes, pod, volume) = (self.tools.volumes.clone(), Arc::clone(pod), volume.clone());
        let archive = BlockingArchiveReader::new(archive);
        let unpacked = on_disk(move || volumes.unpack(&pod, &volume, archive)).await;
        let removed = runtime.remove_container(&id).await;
        unpacked.and(removed.map_err(ActionError::Runtime))
    }
}
