//! Completes the readiness probe of a Compose service: with its image's `HEALTHCHECK`, or with its hidden words.

use std::time::Duration;

use skiff_api::k8s_openapi::api::core::v1::{ExecAction, Probe};
use skiff_node_contract::compose::{
    HEALTH_CHECK, HealthTiming, ImageHealth, NO_HEALTH_CHECK, Options,
};

use super::Prober;

/// The delay before an image is inspected again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The variable that a word of a health check stands for.
fn hidden_in(word: &str) -> Option<&str> {
    let name = word.strip_prefix("$(")?.strip_suffix(')')?;
    name.starts_with(HEALTH_CHECK).then_some(name)
}

impl Prober {
    /// Fills in the words of the health check that have a password, from the container's variables.
    pub(super) async fn reveal_words(&mut self) {
        let probe = self.container.readiness_probe.as_mut();
        let Some(words) = probe.and_then(|probe| probe.exec.as_mut()?.command.as_mut()) else {
            return;
        };
        if words.iter().all(|word| hidden_in(word).is_none()) {
            return;
        }
        let variables = loop {
            match self.target.runtime.facts(&self.target.id).await {
                Ok(facts) => break facts.unwrap_or_default().env,
                Err(error) => {
                    tracing::warn!(%error, "cannot read the variables of a health check; will retry")
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        for word in words {
            if let Some(value) = hidden_in(word).and_then(|name| variables.get(name)) {
                value.clone_into(word);
            }
        }
    }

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
