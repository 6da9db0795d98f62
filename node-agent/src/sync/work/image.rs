//! Pulls a container's image if necessary, and reports the progress in Events.

use std::pin::pin;
use std::time::{Duration, Instant};

use skiff_api::fault::{Fault, PullFault};
use skiff_api::k8s_openapi::api::core::v1::Container;

use super::start::classify_error;
use super::{ActionError, PodWorker};
use crate::images::{Login, PullPolicy, attempts, logins, policy, pull_error_message};
use crate::pod::DesiredPod;
use crate::pod::refs::{Ref, RefKind};
use crate::pod::transient::FailureKind;
use crate::runtime::{ImageInfo, Progress, RuntimeError};
use crate::servers::events::EventType;

/// Delay before a pull's first progress Event. The delay doubles each time, so even the slowest pull creates only a few
/// Events.
const PROGRESS_EVENT_AFTER: Duration = Duration::from_secs(15);

/// The pod and container name that an Event is about.
type EventSubject<'a> = (&'a DesiredPod, &'a str);

impl PodWorker {
    pub(super) async fn ensure_image(
        &self,
        pod: &DesiredPod,
        wire: &Container,
    ) -> Result<ImageInfo, ActionError> {
        let image = wire.image.as_deref().unwrap_or("");
        let subject = (pod, wire.name.as_str());
        let events = &self.tools.events;
        let policy = policy(wire);
        if policy != PullPolicy::Always {
            self.provide_loaded(subject, image).await?;
            let found = self.tools.runtime.image(image).await;
            if let Some(found) = found.map_err(|error| classify_error(error, FailureKind::Image))? {
                let message = format!("Container image {image:?} already present on machine");
                events.container(subject, EventType::Normal, "Pulled", message);
                return Ok(found);
            }
        }
        if policy == PullPolicy::Never {
            let message =
                format!("Container image {image:?} is not present with pull policy of Never");
            return Err(ActionError::failed(FailureKind::ImageNever, message));
        }
        let logins = self.logins(pod, image).await?;
        let message = format!("Pulling image {image:?}");
        events.container(subject, EventType::Normal, "Pulling", message);
        let requested = Instant::now();
        let slot = self.tools.pulls.acquire(image).await;
        self.tools.reclaimer.reclaim_for(image).await;
        let began = Instant::now();
        let info = self.pull(subject, image, &logins).await?;
        drop(slot);
        let message = format!(
            "Successfully pulled image {image:?} in {:?} ({:?} including waiting). Image size: {} \
             bytes.",
            since(began),
            since(requested),
            info.summary.size_bytes
        );
        events.container(subject, EventType::Normal, "Pulled", message);
        Ok(info)
    }

    /// Makes a name that the cluster has recorded mean that image in Docker.
    async fn provide_loaded(
        &self,
        subject: EventSubject<'_>,
        image: &str,
    ) -> Result<(), ActionError> {
        let Some(copies) = &self.tools.copies else {
            return Ok(());
        };
        let lacking = Box::pin(copies.lacking(image)).await;
        let Some(record) = lacking.map_err(|error| classify_error(error, FailureKind::Image))?
        else {
            return Ok(());
        };
        let message = format!("Loading image {image:?} from the cluster's copies");
        self.tools.events.container(subject, EventType::Normal, "Pulling", message);
        Box::pin(copies.install(&record)).await.map_err(|error| {
            let message =
                format!("cannot get the loaded image {image:?}: {}", skiff_util::Chain(&error));
            ActionError::failed(FailureKind::Image, message)
        })
    }

    /// The logins for an image, from the pod's pull secrets.
    async fn logins(&self, pod: &DesiredPod, image: &str) -> Result<Vec<Login>, ActionError> {
        let secrets = pod.spec().image_pull_secrets.clone().unwrap_or_default();
        let names = secrets.iter().map(|secret| secret.name.as_str());
        let wanted = names.clone().map(|name| Ref::new(RefKind::Secret, name)).collect();
        let refs = self.tools.fetch(&pod.pod.namespace, wanted).await?;
        let find = |name: &str| refs.get(RefKind::Secret, name);
        let missing: Vec<&str> = names.clone().filter(|name| find(name).is_none()).collect();
        if !missing.is_empty() {
            let message = format!(
                "Unable to retrieve some image pull secrets ({}); attempting to pull the image may \
                 not succeed.",
                missing.join(", ")
            );
            let reason = "FailedToRetrieveImagePullSecret";
            self.tools.events.warn(&pod.pod, reason, message);
        }
        let found = names.filter_map(|name| Some((name, find(name)?)));
        Ok(logins(image, found))
    }

    /// Tries each login until a pull succeeds. Pulls anonymously if there are none.
    async fn pull(
        &self,
        subject: EventSubject<'_>,
        image: &str,
        logins: &[Login],
    ) -> Result<ImageInfo, ActionError> {
        let mut refused = Vec::new();
        let mut fault = None;
        for login in attempts(logins) {
            match self.try_pull(subject, image, login).await {
                Ok(info) => return Ok(info),
                Err(error @ RuntimeError::Pull { .. }) => {
                    // A rejected login matters only if no other one got further.
                    if matches!(fault, None | Some(Fault::Pull(PullFault::Denied))) {
                        fault = error.fault();
                    }
                    refused.push((login, error.to_string()));
                }
                Err(error) => return Err(classify_error(error, FailureKind::Image)),
            }
        }
        let has_secrets = subject.0.spec().image_pull_secrets.is_some();
        let mut message = pull_error_message(image, &refused, has_secrets);
        // Add a hint: a user who loaded the image manually may not expect a pull from a registry.
        let here = self.tools.runtime.image(image).await;
        if here.is_ok_and(|found| found.is_some()) {
            message +=
                "; this node has the image, and `imagePullPolicy: IfNotPresent` would use it";
        }
        Err(ActionError::Failed(FailureKind::Image, fault, message))
    }

    async fn try_pull(
        &self,
        subject: EventSubject<'_>,
        image: &str,
        login: Option<&Login>,
    ) -> Result<ImageInfo, RuntimeError> {
        let progress = Progress::default();
        let credentials = login.map(|login| &login.credentials);
        let mut pulled = pin!(self.tools.runtime.pull(image, credentials, &progress));
        let mut delay = PROGRESS_EVENT_AFTER;
        loop {
            tokio::select! {
                ended = &mut pulled => return ended,
                () = tokio::time::sleep(delay) => {}
            }
            delay *= 2;
            let message = format!("Pulling image {image:?}: {}", describe_progress(&progress));
            self.tools.events.container(subject, EventType::Normal, "Pulling", message);
        }
    }
}

/// The time since `begin`, truncated to milliseconds for display.
fn since(begin: Instant) -> Duration {
    let millis = begin.elapsed().as_millis();
    Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX))
}

/// Describes the progress of a slow pull.
fn describe_progress(progress: &Progress) -> String {
    const MB: u64 = 1_000_000;
    match progress.get() {
        (_, 0) => "the registry has not sent anything yet".to_owned(),
        (done, total) if done >= total => format!("downloaded all {} MB, unpacking", total / MB),
        (done, total) => format!("downloaded {} MB of {} MB", done / MB, total / MB),
    }
}
