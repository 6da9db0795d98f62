//! Starts the node's image garbage collection and sets up the image loader.

use std::sync::{Arc, Mutex};

use tokio::sync::{Notify, watch};

use super::tasks::Agent;
use crate::identity::wall_clock;
use crate::images::{ImageManager, ImageManagerDeps, Loader, SpaceReclaimer};
use crate::pod::transient::Failures;
use crate::servers::desired::Desired;

/// Handles to the node's image management.
pub(super) struct ImageHandles {
    /// Frees disk space before a pull.
    pub(super) reclaimer: SpaceReclaimer,
    /// Imports image archives that users upload.
    pub(super) loader: Loader,
    /// Whether the node is under disk pressure.
    pub(super) pressure: watch::Receiver<bool>,
}

impl Agent {
    /// Starts image garbage collection, which keeps the images of the `desired` pods. The loader notifies `wake` after
    /// an import.
    pub(super) fn start_image_manager(
        &mut self,
        desired: watch::Receiver<Desired>,
        wake: &Arc<Notify>,
    ) -> ImageHandles {
        let (manager, reclaimer, pressure) = ImageManager::new(ImageManagerDeps {
            runtime: Arc::clone(&self.runtime),
            servers: Arc::new(self.client.clone()),
            desired,
            limits: self.config.disk,
            data_dir: self.config.data_dir.clone(),
            clock: Arc::new(wall_clock),
        });
        self.tasks.spawn(manager.run());
        let loader = Loader {
            runtime: Arc::clone(&self.runtime),
            failures: Arc::new(Mutex::new(Failures::default())),
            wake: Arc::clone(wake),
        };
        ImageHandles {
            reclaimer,
            loader,
            pressure,
        }
    }
}
