//! Provides the node resources that a container needs before it is created: its seccomp profile and its devices.

use std::sync::Arc;

use skiff_api::k8s_openapi::api::core::v1::Container;
use tokio::sync::OwnedMutexGuard;

use super::{ActionError, PodWorker};
use crate::host::devices::{self, Device};
use crate::pod::DesiredPod;
use crate::pod::container_config::seccomp_file;
use crate::pod::transient::FailureKind;
use crate::runtime::ContainerState;

/// The devices allocated to a container. This value holds the allocation lock, so drop it only after the container is
/// created.
#[derive(Default)]
pub(super) struct DeviceAllocation {
    pub(super) devices: Vec<Device>,
    _lock: Option<OwnedMutexGuard<()>>,
}

impl PodWorker {
    /// Reads the container's `Localhost` seccomp profile, if it uses one.
    pub(super) async fn seccomp(
        &self,
        pod: &DesiredPod,
        wire: &Container,
    ) -> Result<Option<String>, ActionError> {
        let spec = pod.spec();
        let Some(name) = seccomp_file(&spec, wire) else {
            return Ok(None);
        };
        let policy = &self.tools.policy;
        let text = policy.profile(name).await.map_err(|error| {
            let path = policy.profiles.join(name);
            let message = format!("cannot load seccomp profile {path:?}: {error}");
            ActionError::failed(FailureKind::Create, message)
        })?;
        Ok(Some(text))
    }

    /// Allocates the devices that a container requests.
    pub(super) async fn devices(&self, wire: &Container) -> Result<DeviceAllocation, ActionError> {
        let mut wanted = devices::wanted(wire);
        // An extended resource without devices is only counted, by the scheduler.
        let offered = devices::count(&self.tools.policy.grants.devices);
        wanted.retain(|resource, _| offered.contains_key(resource));
        if wanted.is_empty() {
            return Ok(DeviceAllocation::default());
        }
        let policy = &self.tools.policy;
        let lock = Arc::clone(&policy.device_lock).lock_owned().await;
        let holders = self
            .tools
            .runtime
            .list()
            .await?
            .containers
            .into_iter()
            .filter(|container| !matches!(container.state, ContainerState::Exited { .. }));
        let taken: Vec<Device> = holders.flat_map(|container| container.devices).collect();
        let devices = devices::choose(&policy.grants.devices, &taken, &wanted)
            .map_err(|why| ActionError::failed(FailureKind::Create, why))?;
        Ok(DeviceAllocation { devices, _lock: Some(lock) })
    }
}
