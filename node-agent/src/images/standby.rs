//! Pulls the images of the services that this node could take over, while their registries still have them. It runs beside
//! the keeper, so that a slow registry delays no copy of a loaded image.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use skiff_api::image::record::MARK_PREFIX;
use skiff_api::k8s_openapi::api::core::v1::Secret;
use skiff_node_contract::images::Standby;
use skiff_util::Chain;
use tokio::time::{Instant, timeout};

use super::{Copies, Refusal, Thresholds, with_logins};
use crate::runtime::{Credentials, ImageInfo, Progress, RuntimeError};

/// The interval for noticing that an image was removed.
const INTERVAL: Duration = Duration::from_secs(30);
/// The pause after a failed pull. It doubles up to [`PAUSE_MAX`], because registries count pulls.
const PAUSE_FIRST: Duration = Duration::from_secs(15);
const PAUSE_MAX: Duration = Duration::from_secs(1800);

/// Why this node lacks an image.
#[derive(Debug, thiserror::Error)]
enum Lack {
    #[error("the disk is too full")]
    NoRoom,
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Docker(#[from] RuntimeError),
}

/// The last failed pull of an image.
struct Failure {
    at: Instant,
    pause: Duration,
    /// With other logins, the pull is repeated at once.
    logins: Vec<Secret>,
}

struct Prefetcher {
    copies: Arc<Copies>,
    limits: Thresholds,
    failures: BTreeMap<String, Failure>,
    /// The images that Docker has had. An older one is not pulled again, since garbage collection may need its room.
    seen: BTreeSet<String>,
}

/// Runs until dropped.
pub(crate) async fn prefetch(copies: Arc<Copies>, limits: Thresholds) {
    let mut assigned = copies.standby.subscribe();
    let mut own = Prefetcher { copies, limits, failures: BTreeMap::new(), seen: BTreeSet::new() };
    loop {
        let services = assigned.borrow_and_update().clone();
        if let Err(error) = Box::pin(own.pass(&services)).await {
            tracing::debug!(error = %Chain(&error), "cannot look for the images of releases; will retry");
        }
        timeout(INTERVAL, assigned.changed()).await.ok();
    }
}

impl Prefetcher {
    async fn pass(&mut self, services: &[Standby]) -> Result<(), RuntimeError> {
        let is_wanted = |image: &String| {
            services.iter().any(|own| own.recent.contains(image) || own.older.contains(image))
        };
        self.failures.retain(|image, _| is_wanted(image));
        self.seen.retain(is_wanted);
        let mut unpulled = BTreeSet::new();
        for service in services {
            for image in &service.recent {
                self.keep(image, service).await?;
                // One failure may pass by itself.
                if self.failures.get(image).is_some_and(|failure| failure.pause > PAUSE_FIRST) {
                    unpulled.insert(image.clone());
                }
            }
        }
        if *self.copies.unpulled.borrow() != unpulled {
            self.copies.unpulled.send_replace(unpulled);
            self.copies.changed.notify_one();
        }
        for service in services {
            for image in &service.older {
                self.keep(image, service).await?;
            }
        }
        Ok(())
    }

    async fn keep(&mut self, image: &str, service: &Standby) -> Result<(), RuntimeError> {
        let mut found = match self.copies.runtime.image(image).await {
            Err(RuntimeError::ImageName { .. }) => return Ok(()),
            found => found?,
        };
        if found.is_none() && self.is_due(image, service) {
            match self.pull(image, service).await {
                Ok(pulled) => found = Some(pulled),
                Err(lack) => self.note_failure(image, service, &lack),
            }
        }
        let Some(found) = found else {
            return Ok(());
        };
        self.failures.remove(image);
        self.seen.insert(image.to_owned());
        if found.summary.names.iter().any(|name| name.starts_with(MARK_PREFIX)) {
            return Ok(());
        }
        self.copies.runtime.mark_pulled(&found).await
    }

    fn is_due(&self, image: &str, service: &Standby) -> bool {
        let is_pausing =
            |last: &Failure| last.at.elapsed() < last.pause && last.logins == service.logins;
        (service.recent.contains(image) || !self.seen.contains(image))
            && !self.failures.get(image).is_some_and(is_pausing)
    }

    async fn pull(&self, image: &str, service: &Standby) -> Result<ImageInfo, Lack> {
        let mut used_max = self.limits.low;
        if service.recent.contains(image) {
            self.copies.reclaimer.reclaim_for(image).await;
            used_max = self.limits.high;
        }
        if self.copies.runtime.disk().await?.used_percent() > used_max {
            return Err(Lack::NoRoom);
        }
        let pulled = self.copies.pull(image, &service.logins).await?;
        let pulled = pulled.map_err(|refusal| Lack::Refused(refusal.message))?;
        tracing::info!(image, "pulled an image for a failover or a rollback");
        self.copies.changed.notify_one();
        Ok(pulled)
    }

    fn note_failure(&mut self, image: &str, service: &Standby, lack: &Lack) {
        let last = self.failures.get(image);
        let pause = last.map_or(PAUSE_FIRST, |last| (last.pause * 2).min(PAUSE_MAX));
        if last.is_none() || service.recent.contains(image) {
            tracing::warn!(image, error = %Chain(lack), "cannot pull an image for a failover or a rollback; will retry");
        }
        let failure = Failure { at: Instant::now(), pause, logins: service.logins.clone() };
        self.failures.insert(image.to_owned(), failure);
    }
}

impl Copies {
    /// Pulls an image that no pod waits for.
    pub(crate) async fn pull(
        &self,
        image: &str,
        secrets: &[Secret],
    ) -> Result<Result<ImageInfo, Refusal>, RuntimeError> {
        let pull = |login: Option<Credentials>| async move {
            self.runtime.pull(image, login.as_ref(), &Progress::default()).await
        };
        with_logins(image, secrets, pull).await
    }
}
