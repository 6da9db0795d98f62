//! Imports image archives that users upload to the node, and retries the pods that were waiting for an image.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::Notify;

use crate::pod::transient::Failures;
use crate::runtime::{Archive, Runtime, RuntimeError};

/// Imports image archives.
#[derive(Clone)]
pub struct Loader {
    /// The runtime that stores the images.
    pub runtime: Arc<dyn Runtime>,
    /// Failed container starts. An import clears those caused by a missing image, so that they are retried.
    pub failures: Arc<Mutex<Failures>>,
    /// Wakes the reconciler.
    pub wake: Arc<Notify>,
    /// The node's copies of loaded images. A simulated node has none.
    pub copies: Option<Arc<super::Copies>>,
}

impl Loader {
    /// Imports an archive and returns the names of its images.
    ///
    /// # Errors
    /// [`RuntimeError`] if the archive is truncated, contains no image, or is rejected by Docker.
    pub async fn load(&self, archive: Archive) -> Result<Vec<String>, RuntimeError> {
        let names = self.runtime.load_images(archive).await?;
        tracing::info!(images = names.join(", "), "loaded images from an archive");
        self.retry_pods();
        Ok(names)
    }

    /// Retries the pods that wait for an image.
    pub fn retry_pods(&self) {
        let failures = self.failures.lock();
        failures.unwrap_or_else(PoisonError::into_inner).clear_image_failures();
        self.wake.notify_one();
    }
}
