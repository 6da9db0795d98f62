//! Creates sandboxes, and finds the Docker container that holds a pod's namespaces.
//!
//! A *deferred* sandbox is created with a fixed address, but not started. The first run of the pod's only container
//! takes that address and host name, and holds the namespaces itself. The sandbox starts when another container needs
//! them and that run does not provide them, usually for a restart. Callers see a running sandbox throughout.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use bollard::models::{ContainerCreateBody, ContainerInspectResponse, ContainerStateStatusEnum};
use skiff_util::Chain;

use super::names::{self, Deferral, Identity};
use super::{DockerRuntime, create, create_named, force_remove, list};
use crate::runtime::{
    ContainerId, PortMapping, RuntimeError, RuntimeOperation, SandboxId, SandboxSpec,
};

/// The time for the relay to close the host ports of a pod's predecessor, and the interval between checks.
const RELEASE_MAX: Duration = Duration::from_secs(3);
const RELEASE_POLL: Duration = Duration::from_millis(100);
/// How long the unsent data of a container's first run may delay its restart, which needs the address.
const RESTART_LINGER_MAX: Duration = Duration::from_secs(10);

impl DockerRuntime {
    /// Creates a sandbox, and starts it unless it can be deferred.
    pub(super) async fn create_sandbox(
        &self,
        spec: &SandboxSpec,
    ) -> Result<SandboxId, RuntimeError> {
        await_free(&spec.ports).await?;
        let ready = if spec.host_network {
            self.prerequisites.image(&self.docker).await?;
            None
        } else {
            Some(self.prerequisites.network(&self.docker, &self.owner).await?)
        };
        let network = ready.as_ref().map(|ready| ready.network_id.as_str());
        let mut body = create::sandbox(&self.owner, spec, network);
        let mut reservation = None;
        if !self.eager_sandboxes
            && let (Some(sole), Some(ready)) = (&spec.sole_container, &ready)
            && let Some(boot) = names::boot_id()
            && let Some(reserved) = self.addresses.reserve(ready.network.subnet)
        {
            let deferral = Deferral {
                address: reserved.address,
                container: self.owner.container_name(sole),
                boot: boot.to_owned(),
            };
            create::defer(&mut body, &ready.network_id, &deferral);
            reservation = Some(reserved);
        }
        let name = self.owner.sandbox_name(&spec.pod, spec.attempt);
        let id = create_named(&self.docker, RuntimeOperation::CreateSandbox, &name, body).await?;
        if reservation.is_none() {
            self.start(RuntimeOperation::StartSandbox, &id).await?;
        }
        Ok(SandboxId(id.into()))
    }

    /// The address of a sandbox on the pod network.
    pub(super) async fn address_of(&self, id: &SandboxId) -> Result<Option<IpAddr>, RuntimeError> {
        let Some(found) = list::inspect(&self.docker, &id.0).await? else {
            return Ok(None);
        };
        let deferred = deferral(&found).map(|deferral| deferral.address.into());
        Ok(deferred.or_else(|| list::ip(found.network_settings?.networks.as_ref())))
    }

    /// Gives the pod's namespaces to the new container `name`, whose `body` joins the sandbox `id` so far.
    pub(super) async fn assign_namespaces(
        &self,
        id: &SandboxId,
        name: &str,
        body: &mut ContainerCreateBody,
    ) -> Result<(), RuntimeError> {
        let found = list::inspect(&self.docker, &id.0).await?;
        let deferral = found.as_ref().and_then(deferral);
        match (found, &deferral) {
            (Some(_), None) => {}
            (Some(found), Some(deferral)) if deferral.container == name => {
                let ready = self.prerequisites.network(&self.docker, &self.owner).await?;
                body.hostname = found.config.and_then(|config| config.hostname);
                create::hold_namespaces(body, &ready.network_id, deferral.address);
            }
            (Some(_), Some(_)) | (None, _) => {
                match list::holder(&self.docker, &self.owner, id).await? {
                    Some(holder) => create::join(body, &holder),
                    None if deferral.is_some() => self.start_deferred(id).await?,
                    // The sandbox was removed, which Docker reports when the container starts.
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Starts the deferred sandbox of a container that Docker refused to start. If the address or the network was the
    /// cause, every retry would otherwise fail in the same way.
    pub(super) async fn end_deferral(&self, id: &ContainerId) -> Result<(), RuntimeError> {
        let found = list::inspect(&self.docker, &id.0).await?;
        let identity = found.and_then(|found| Identity::parse(&found.config?.labels?));
        if let Some(Identity::Container { sandbox, container, .. }) = identity
            && let Some(found) = list::inspect(&self.docker, &sandbox.0).await?
            && let Some(deferral) = deferral(&found)
            && deferral.container == self.owner.container_name(&container)
        {
            self.start_deferred(&sandbox).await?;
        }
        Ok(())
    }

    /// Starts a deferred sandbox. If Docker refuses, removes it, because it would still be listed as running.
    async fn start_deferred(&self, id: &SandboxId) -> Result<(), RuntimeError> {
        self.send_remaining(id, RESTART_LINGER_MAX).await;
        // After a restart of Docker, this recreates an outdated network before a pod uses it again.
        self.prerequisites.network(&self.docker, &self.owner).await?;
        match self.start(RuntimeOperation::StartSandbox, &id.0).await {
            Err(error @ (RuntimeError::Refused { .. } | RuntimeError::Gone { .. })) => {
                self.prerequisites.invalidate();
                force_remove(&self.docker, RuntimeOperation::RemoveSandbox, &id.0).await?;
                Err(RuntimeError::Gone {
                    step: RuntimeOperation::StartSandbox,
                    id: id.to_string(),
                    message: Chain(&error).to_string(),
                })
            }
            started => started,
        }
    }
}

/// Checks that nothing else has a pod's host ports. The nftables rules would take that program's clients.
async fn await_free(ports: &[PortMapping]) -> Result<(), RuntimeError> {
    let began = Instant::now();
    for port in ports {
        while let Err(source) = port.check_free() {
            if began.elapsed() > RELEASE_MAX {
                return Err(RuntimeError::HostPort { port: port.host_port, source });
            }
            tokio::time::sleep(RELEASE_POLL).await;
        }
    }
    Ok(())
}

/// The deferral of a sandbox, unless it has been started.
fn deferral(found: &ContainerInspectResponse) -> Option<Deferral> {
    let is_created = found.state.as_ref()?.status == Some(ContainerStateStatusEnum::CREATED);
    Deferral::parse(found.config.as_ref()?.labels.as_ref()?).filter(|_| is_created)
}
