//! Runs an image's `HEALTHCHECK` as the readiness probe of a Compose service.

use std::time::Duration;

use skiff_api::k8s_openapi::api::core::v1::{ExecAction, Probe};
use skiff_node_contract::compose::{HealthTiming, ImageHealth, NO_HEALTH_CHECK, Options};

use super::Prober;

/// The delay before an image is inspected again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);

impl Prober {
    /// Applies the pod's Compose settings to the probes. Returns whether the container may become ready.
    pub(super) async fn apply_compose_options(&mut self) -> bool {
        let options = Options::of_container(&self.pod.wire, &self.container.name);
        let (Some(wanted), None) = (options.image_health, &self.container.readiness_probe) else {
            return true;
        };
        let check = loop {
            // The containerd image store forgets an image's ID when its last tag moves to another image.
            let found = match self.target.runtime.image(&self.image_id).await {
                Ok(None) => {
                    let name = self.container.image.as_deref().unwrap_or_default();
                    self.target.runtime.image(name).await
                }
                found => found,
            };
            match found {
                Ok(image) => break image.and_then(|image| image.health_check),
                Err(error) => tracing::debug!(%error, "cannot read an image's health check"),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        let Some(check) = check else {
            if wanted == ImageHealth::Required {
                let message = "another service waits for this one to be healthy, but its image has no HEALTHCHECK; \
                    add a healthcheck to the Compose file";
                self.events.warn(&self.pod.pod, NO_HEALTH_CHECK, message.to_owned());
            }
            return wanted == ImageHealth::Optional;
        };
        let of_image = HealthTiming {
            interval: check.interval_seconds,
            timeout: check.timeout_seconds,
            retries: check.retries,
        };
        let timing = options.health.or(of_image).or(HealthTiming::DOCKER);
        self.container.readiness_probe = Some(Probe {
            exec: Some(ExecAction { command: Some(check.command) }),
            period_seconds: timing.interval,
            timeout_seconds: timing.timeout,
            failure_threshold: timing.retries,
            ..Probe::default()
        });
        true
    }
}
