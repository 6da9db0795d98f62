//! Start steps specific to ephemeral containers. These containers are added after the pod was validated, so they are
//! validated separately. Rejecting one must not stop the pod.

use skiff_api::k8s_openapi::api::core::v1::{Container, PodSpec};

use super::{ActionError, PodWorker};
use crate::pod::DesiredPod;
use crate::pod::observed::is_running;
use crate::pod::transient::FailureKind;
use crate::runtime::{ContainerSpec, Shared};

/// The field path of a pod's ephemeral containers.
pub(super) const FIELD: &str = "spec.ephemeralContainers";

impl PodWorker {
    /// Validates an ephemeral container and joins it to its target's PID namespace. Does nothing for other containers.
    pub(super) fn complete_ephemeral(
        &self,
        pod: &DesiredPod,
        wire: &Container,
        spec: &mut ContainerSpec,
    ) -> Result<(), ActionError> {
        let whole = pod.spec();
        let Some((index, own)) = whole
            .ephemeral_containers
            .iter()
            .flatten()
            .enumerate()
            .find(|(_, container)| container.name == wire.name)
        else {
            return Ok(());
        };
        let alone = PodSpec { containers: vec![wire.clone()], ..PodSpec::default() };
        let unmet = pod
            .unmet
            .iter()
            .map(ToString::to_string)
            .find(|why| why.starts_with(&format!("{FIELD}[{index}]")));
        let refusal = self.tools.policy.refusal(&alone).map(|(_, why)| why);
        if let Some(why) = unmet.or(refusal) {
            return Err(ActionError::failed(FailureKind::Config, why));
        }
        if let (Some(name), Shared::Nothing) = (&own.target_container_name, &spec.processes) {
            let Some(target) = self.observed.latest(name).filter(|container| is_running(container))
            else {
                let why = format!("the target container {name:?} is not running");
                return Err(ActionError::failed(FailureKind::Config, why));
            };
            spec.processes = Shared::Container(target.id.clone());
        }
        Ok(())
    }
}
