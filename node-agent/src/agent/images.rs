//! Starts the node's image garbage collection and sets up the image loader.

use std::sync::{Arc, Mutex};

use skiff_node_contract::images::Standby;
use tokio::sync::{Notify, watch};

use super::tasks::Agent;
use crate::identity::wall_clock;
use crate::images::{Copies, ImageManager, ImageManagerDeps, Keeper, Loader, SpaceReclaimer};
use crate::pod::transient::Failures;
use crate::servers::desired::Desired;

/// Handles to the node's image management.
pub(super) struct ImageHandles {
    /// Frees disk space before a pull.
    pub(super) reclaimer: SpaceReclaimer,
    /// Imports image archives that users upload.
    pub(super) loader: Loader,
    /// The node's `status.images`, once it is known.
    pub(super) status: watch::Receiver<Option<serde_json::Value>>,
}

impl Agent {
    /// Starts image garbage collection, which keeps the images of the `desired` pods. The loader notifies `wake` after
    /// an import.
    pub(super) fn start_image_manager(
        &mut self,
        desired: watch::Receiver<Desired>,
        wake: &Arc<Notify>,
    ) -> ImageHandles {
        let standby = watch::Sender::default();
        let (manager, reclaimer) = ImageManager::new(ImageManagerDeps {
            runtime: Arc::clone(&self.runtime),
            servers: Arc::new(self.client.clone()),
            desired: desired.clone(),
            standby: standby.subscribe(),
            limits: self.config.disk,

            clock: Arc::new(wall_clock),
        });
        self.tasks.spawn(manager.run());
        let (reported, status) = watch::channel(None);
        let has_docker = self.facts.docker.runtime_name == "docker";
        let loader = Loader {
            copies: has_docker
                .then(|| self.start_copies(desired, standby, reclaimer.clone(), reported)),
            runtime: Arc::clone(&self.runtime),
            failures: Arc::new(Mutex::new(Failures::default())),
            wake: Arc::clone(wake),
        };
        ImageHandles { reclaimer, loader, status }
    }

    fn start_copies(
        &mut self,
        desired: watch::Receiver<Desired>,
        standby: watch::Sender<Vec<Standby>>,
        reclaimer: SpaceReclaimer,
        status: watch::Sender<Option<serde_json::Value>>,
    ) -> Arc<Copies> {
        let copies = Arc::new(Copies {
            store: skiff_image::Store(
                self.config.data_dir.join(crate::sync::pressure::disks::LOADED_IMAGES),
            ),
            runtime: Arc::clone(&self.runtime),
            client: self.client.clone(),
            reclaimer,
            platform: format!("{}/{}", self.facts.docker.os, self.facts.docker.arch),
            assigned: watch::Sender::default(),
            standby,
            unpulled: watch::Sender::default(),
            verified: Default::default(),
            locks: Default::default(),
            changed: Notify::new(),
        });
        let keeper = Keeper {
            copies: Arc::clone(&copies),
            desired,
            limits: self.config.disk,
            unused: Default::default(),
            failing: Default::default(),
        };
        self.spawn_once_accepted(keeper.run());
        self.tasks.spawn(crate::images::prefetch(Arc::clone(&copies), self.config.disk));
        self.tasks.spawn(crate::images::report(Arc::clone(&copies), status));
        copies
    }
}
