//! Garbage-collects unused images.

use std::collections::{BTreeMap, BTreeSet};

use std::sync::Arc;
use std::time::Duration;

use skiff_api::Millis;
use skiff_api::image::ImageName;
use skiff_node_contract::images::Standby;
use skiff_util::Chain;
use tokio::sync::{mpsc, oneshot, watch};

use super::collect::{GcTrigger, ImageReferences, LocalImage, next};
use crate::config::Thresholds;
use crate::runtime::{Disk, ImageInventory, Runtime, RuntimeError};
use crate::servers::desired::Desired;
use crate::servers::{Clock, Servers};

/// Interval between checks of disk usage and image use.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Capacity of the queue of requests for disk space. Further pulls wait to enqueue.
const REQUESTS_MAX: usize = 64;

/// Maximum number of in-progress pulls to remember; more than a node has pods.
const FETCHED_MAX: usize = 1024;

/// How long a pull waits for disk space to be freed. The pull then proceeds, since the image may fit anyway.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(60);

/// Lets a pull request disk space. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SpaceReclaimer(mpsc::Sender<ReclaimRequest>);

/// A request to free disk space before a pull.
#[derive(Debug)]
struct ReclaimRequest {
    /// The canonical name of the image to be pulled.
    image: String,
    /// Signalled when garbage collection has finished.
    reply: oneshot::Sender<()>,
}

impl SpaceReclaimer {
    /// Waits until enough unused images have been removed to fit `image`, or no more can be removed.
    pub async fn reclaim_for(&self, image: &str) {
        let (reply, done) = oneshot::channel();
        let image = ImageName::parse(image).canonical();
        let request = async {
            if self.0.send(ReclaimRequest { image, reply }).await.is_ok() {
                // Proceed even without a reply: the pull reports a full disk itself.
                done.await.ok();
            }
        };
        tokio::time::timeout(RECLAIM_TIMEOUT, request).await.ok();
    }
}

/// The dependencies of [`ImageManager`].
pub struct ImageManagerDeps {
    /// The runtime that stores the images.
    pub runtime: Arc<dyn Runtime>,
    /// Reports which images workloads may roll back to.
    pub servers: Arc<dyn Servers>,
    /// The node's pods.
    pub desired: watch::Receiver<Desired>,
    /// The services that it could take over.
    pub standby: watch::Receiver<Vec<Standby>>,
    /// The disk usage thresholds.
    pub limits: Thresholds,

    /// The wall clock.
    pub clock: Clock,
}

/// When an image was first seen, and when it was last seen in use by a container.
#[derive(Clone, Copy, Debug)]
struct ImageTimes {
    seen: Millis,
    used: Millis,
}

/// The task that garbage-collects images.
pub struct ImageManager {
    deps: ImageManagerDeps,
    requests: mpsc::Receiver<ReclaimRequest>,

    known: BTreeMap<Arc<str>, ImageTimes>,
    /// Canonical names of the images being pulled for pods, until they appear locally.
    fetched: BTreeSet<String>,
    /// Whether the local images have been listed before. Images in the first listing are assumed to be old.
    began: bool,
}

impl ImageManager {
    /// Returns the task, and a handle for requesting disk space.
    #[must_use]
    pub fn new(deps: ImageManagerDeps) -> (Self, SpaceReclaimer) {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);

        let manager =
            Self { deps, requests, known: BTreeMap::new(), fetched: BTreeSet::new(), began: false };
        (manager, SpaceReclaimer(sender))
    }

    /// Runs until all [`SpaceReclaimer`] handles are dropped.
    pub async fn run(mut self) {
        let mut ticker = tokio::time::interval(CHECK_INTERVAL);
        ticker.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let (trigger, reply) = tokio::select! {
                _ = ticker.tick() => (GcTrigger::Routine, None),
                asked = self.requests.recv() => match asked {
                    Some(ReclaimRequest { image, reply }) => {
                        self.track_pull(image);
                        (GcTrigger::Pull, Some(reply))
                    }
                    None => return,
                },
            };
            if self.deps.limits != Thresholds::OFF
                && let Err(error) = self.check(trigger).await
            {
                tracing::debug!(error = %Chain(&error), "image garbage collection failed; will retry");
            }
            // The requester may have timed out.
            reply.map(|reply| reply.send(()).ok());
        }
    }

    fn track_pull(&mut self, image: String) {
        // Failed pulls leave their names behind, so cap the set.
        if self.fetched.len() >= FETCHED_MAX {
            self.fetched.clear();
        }
        self.fetched.insert(image);
    }

    async fn check(&mut self, trigger: GcTrigger) -> Result<(), RuntimeError> {
        let disk = self.deps.runtime.disk().await?;
        let inventory = self.deps.runtime.images().await?;
        self.remember(&inventory);
        let limits = match trigger {
            GcTrigger::Routine => self.deps.limits,
            GcTrigger::Pull => self.deps.limits.for_one_more(&disk, &inventory.images),
        };
        if limits.is_due(&disk, trigger) {
            self.collect(inventory, disk, &limits).await?;
        }

        Ok(())
    }

    /// Updates the first-seen and last-used times of the local images.
    fn remember(&mut self, inventory: &ImageInventory) {
        let now = (self.deps.clock)();
        let seen = if self.began { now } else { Millis(0) };
        self.began = true;
        let ids: BTreeSet<&Arc<str>> = inventory.images.iter().map(|image| &image.id).collect();
        self.known.retain(|id, _| ids.contains(id));
        for image in &inventory.images {
            let id = &image.id;
            let is_fetched = image
                .names
                .iter()
                .any(|name| self.fetched.remove(&ImageName::parse(name).canonical()));
            let known =
                self.known.entry(Arc::clone(id)).or_insert(ImageTimes { seen, used: Millis(0) });
            if is_fetched {
                // The minimum age protects images that other programs have just pulled. This agent pulled this image,
                // and keeps it for as long as a pod needs it, so treat it as old.
                known.seen = Millis(0);
            }
            if is_fetched || inventory.used.contains(id) {
                known.used = now;
            }
        }
    }

    /// Removes images one at a time until usage is low enough or no more can be removed.
    async fn collect(
        &self,
        inventory: ImageInventory,
        mut disk: Disk,
        limits: &Thresholds,
    ) -> Result<(), RuntimeError> {
        let ImageManagerDeps { runtime, clock, .. } = &self.deps;
        let desired = self.deps.desired.borrow().clone();
        if !desired.synced {
            // The pod list has not arrived yet, so it is unknown which images are needed.
            return Ok(());
        }
        let uses = self.uses(&inventory, &desired).await;
        let mut stored: Vec<LocalImage> = inventory
            .images
            .into_iter()
            .filter_map(|image| {
                let ImageTimes { seen, used } = *self.known.get(&image.id)?;
                Some(LocalImage { retention: uses.retention(&image), image, seen, used })
            })
            .collect();
        while let Some(chosen) = next(&stored, &disk, limits, clock()) {
            let image = chosen.image.clone();
            match runtime.remove_image(&image).await {
                Ok(()) => {
                    let (names, bytes) = (image.names.join(", "), image.size_bytes);
                    tracing::info!(names, bytes, "removed an unused image to free disk space");
                }
                // Docker refuses if a container was just created from the image.
                Err(RuntimeError::Refused { message, .. }) => {
                    tracing::debug!(id = %image.id, message, "Docker refused to remove an image");
                }
                Err(error) => return Err(error),
            }
            stored.retain(|local_image| local_image.image.id != image.id);
            disk = runtime.disk().await?;
        }
        Ok(())
    }

    async fn uses(&self, inventory: &ImageInventory, desired: &Desired) -> ImageReferences {
        let mut by_pods = of_pods(desired);
        by_pods.extend(
            self.deps
                .standby
                .borrow()
                .iter()
                .flat_map(|own| own.recent.union(&own.loaded))
                .cloned(),
        );
        let unused = inventory.images.iter().filter(|image| !inventory.used.contains(&image.id));
        let names: Vec<String> = unused.flat_map(|image| image.names.clone()).collect();
        let by_workloads = match self.deps.servers.needed_images(&names).await {
            Ok(needed) => needed,
            // Without a response from the servers, assume that workloads need every unused image.
            Err(error) => {
                tracing::debug!(error = %Chain(&error), "cannot fetch the list of images that workloads need");
                names.into_iter().collect()
            }
        };
        ImageReferences { by_containers: inventory.used.clone(), by_pods, by_workloads }
    }
}

/// The canonical names of the images of the node's pods.
pub(super) fn of_pods(desired: &Desired) -> BTreeSet<String> {
    let images = desired.pods.values().filter(|pod| !pod.terminal).flat_map(|pod| {
        let (volumes, all) = (pod.volumes(), pod.containers());
        let volumes = volumes.filter_map(|volume| volume.image.as_ref()?.reference.as_deref());
        let names = all.filter_map(|container| container.image.as_deref()).chain(volumes);
        names.map(|image| ImageName::parse(image).canonical())
    });
    images.collect()
}
