//! Applies a pod's network policies before the first container of its sandbox starts.

use std::net::IpAddr;

use super::{ActionError, PodWorker};
use crate::pod::DesiredPod;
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

    /// Waits, with a timeout, until the pod's network policies are enforced. Skipped once a container has started in
    /// the sandbox.
    pub(super) async fn isolate(&mut self, pod: &DesiredPod) -> Result<(), ActionError> {
        if pod.host_network() || self.isolated || self.has_begun() {
            return Ok(());
        }
        let late = match self.tools.isolation.known(pod).await {
            Ok(false) => None,
            Ok(true) => self.enforced(pod).await?,
            Err(why) => Some(why),
        };
        self.isolated = true;
        let Some(why) = late else { return Ok(()) };
        tracing::warn!(pod = %self.pod, why, "starting a pod before its network policies are in effect");
        let message = format!("the pod started before its network policies are in effect: {why}");
        let events = &self.tools.events;
        events.warn(&self.pod, "NetworkPolicyNotReady", message);
        Ok(())
    }

    /// Waits until the pod's network policy rules are installed. Returns the reason if the wait timed out.
    async fn enforced(&self, pod: &DesiredPod) -> Result<Option<String>, ActionError> {
        let Some(IpAddr::V4(address)) = self.pod_ip(pod).await? else {
            return Err(ActionError::Retry("the pod has no IP address yet".into()));
        };
        let isolation = &self.tools.isolation;
        isolation.register(pod, address);
        Ok(isolation.enforced(pod, address).await.err())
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
