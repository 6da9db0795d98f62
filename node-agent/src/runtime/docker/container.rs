//! Creates and starts the containers of pods.

use skiff_streams::Stdio;

use super::{DockerRuntime, create, create_named, list, process};
use crate::runtime::{ContainerId, ContainerSpec, Runtime as _, RuntimeError, RuntimeOperation};

impl DockerRuntime {
    pub(super) async fn create(&self, spec: &ContainerSpec) -> Result<ContainerId, RuntimeError> {
        let name = self.owner.container_name(&spec.container);
        let mut body = create::container(&self.owner, spec)?;
        Box::pin(self.assign_namespaces(&spec.sandbox, &name, &mut body)).await?;
        if let Some(host) = &mut body.host_config {
            host.oom_score_adj.take_if(|score| *score < 0 && !create::can_lower_oom_scores());
        }
        // Prepend the image's user: given only a group, Docker would run the container as root.
        if let Some(user) = body.user.as_mut().filter(|user| user.starts_with(':'))
            && let Some(image) = self.image(&spec.image).await?
        {
            user.insert_str(0, image.user.split(':').next().unwrap_or_default());
        }
        let id = create_named(&self.docker, RuntimeOperation::CreateContainer, &name, body).await?;
        let id = ContainerId(id.into());
        if spec.is_attached {
            let stdio = Stdio { stdin: true, stdout: true, stderr: true, tty: spec.tty };
            let streams = process::open(&self.docker, &self.socket, &id, None, stdio);
            self.attached.keep(id.clone(), Box::pin(streams).await?);
        }
        Ok(id)
    }

    pub(super) async fn start_created(&self, id: &ContainerId) -> Result<(), RuntimeError> {
        let _starting = self.details.starting.begin(&id.0);
        let started = self.start(RuntimeOperation::StartContainer, &id.0).await;
        if let Err(RuntimeError::Refused { .. } | RuntimeError::Gone { .. }) = started {
            Box::pin(self.end_deferral(id)).await?;
        }
        // The container may exit before the next listing.
        if started.is_ok()
            && let Ok(Some(found)) = list::inspect(&self.docker, &id.0).await
        {
            self.details.namespaces.hold(&found);
        }
        started
    }
}
