//! Provides the node resources that a container needs before it is created: its seccomp profile and its devices.

use std::sync::Arc;

use skiff_api::k8s_openapi::api::core::v1::Container;
use tokio::sync::OwnedMutexGuard;

use super::{Stopped, Work};
use crate::blueprint::seccomp_file;
use crate::devices::{self, Device};
use crate::memory::FailureKind;
use crate::pod::DesiredPod;
use crate::runtime::ContainerState;

/// The devices allocated to a container. Holds the allocation lock, so drop it only after the container is created.
#[derive(Default)]
pub(super) struct Chosen {
    pub(super) devices: Vec<Device>,
    _turn: Option<OwnedMutexGuard<()>>,
}

impl Work {
    /// Reads the container's `Localhost` seccomp profile, if it uses one.
    pub(super) async fn seccomp(
        &self,
        pod: &DesiredPod,
        wire: &Container,
    ) -> Result<Option<String>, Stopped> {
        let spec = pod.spec();
        let Some(name) = seccomp_file(&spec, wire) else {
            return Ok(None);
        };
        let allowance = &self.tools.allowance;
        let text = allowance.profile(name).await.map_err(|error| {
            let path = allowance.profiles.join(name);
            let message = format!("cannot load seccomp profile {path:?}: {error}");
            Stopped::Failed(FailureKind::Create, message)
        })?;
        Ok(Some(text))
    }

    /// Allocates the devices that a container requests.
    pub(super) async fn devices(&self, wire: &Container) -> Result<Chosen, Stopped> {
        let wanted = devices::wanted(wire);
        if wanted.is_empty() {
            return Ok(Chosen::default());
        }
        let allowance = &self.tools.allowance;
        let turn = Arc::clone(&allowance.choosing).lock_owned().await;
        let all = self.tools.runtime.list().await.map_err(Stopped::Runtime)?;
        let has_ended = |state: &ContainerState| matches!(state, ContainerState::Exited { .. });
        let holders = all
            .containers
            .into_iter()
            .filter(|one| !has_ended(&one.state));
        let taken: Vec<Device> = holders.flat_map(|one| one.devices).collect();
        let devices = devices::choose(&allowance.grants.devices, &taken, &wanted)
            .map_err(|why| Stopped::Failed(FailureKind::Create, why))?;
        Ok(Chosen {
            devices,
            _turn: Some(turn),
        })
    }
}
