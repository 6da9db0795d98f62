//! Applies a pod's network policies before the first container of its sandbox starts.

use std::net::IpAddr;

use super::{ActionError, PodWorker};
use crate::network::isolation::Unenforced;
use crate::pod::DesiredPod;
use crate::pod::transient::FailureKind;
use crate::runtime::ContainerState;

impl PodWorker {
    /// Looks up a new sandbox's IP address and passes it to the nftables syncer, so that the pod's network policy rules
    /// are installed while images are pulled. If this step fails, it is repeated before a container starts.
    pub(super) async fn register_address(&mut self, pod: &DesiredPod) -> Result<(), ActionError> {
        if pod.host_network() {
            return Ok(());
        }
        let found = self.pod_ip(pod).await?;
        match found {
            Some(IpAddr::V4(address)) if self.tools.isolation.selects(pod) => {
                self.tools.isolation.register(pod, address);
            }
            Some(_) | None => {}
        }
        let newest = self.observed.sandboxes.last_mut();
        if let Some(sandbox) = newest.filter(|sandbox| sandbox.running) {
            sandbox.ip = found;
        }
        Ok(())
    }

    /// Fails unless the pod's network policies are enforced soon. Skipped once a container has started in the sandbox.
    pub(super) async fn isolate(&mut self, pod: &DesiredPod) -> Result<(), ActionError> {
        if pod.host_network() || self.isolated || self.has_begun() {
            return Ok(());
        }
        let isolation = &self.tools.isolation;
        let late = |why: Unenforced| ActionError::failed(FailureKind::Network, why.to_string());
        if isolation.known(pod).await.map_err(late)? {
            let Some(IpAddr::V4(address)) = self.pod_ip(pod).await? else {
                return Err(ActionError::Retry("the pod has no IP address yet".into()));
            };
            isolation.register(pod, address);
            isolation.enforced(pod, address).await.map_err(late)?;
        }
        self.isolated = true;
        Ok(())
    }

    /// Whether a container was started in the pod's sandbox.
    fn has_begun(&self) -> bool {
        let sandbox = self.observed.sandbox().map(|sandbox| &sandbox.id);
        let mut all = self.observed.all();
        all.any(|container| {
            Some(&container.sandbox) == sandbox && container.state != ContainerState::Created
        })
    }
}
