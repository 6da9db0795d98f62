//! Garbage-collects unused images, and reports disk pressure when the disk is nearly full anyway.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::Millis;
use skiff_api::image::ImageName;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::collect::{Occasion, Stored, Thresholds, Uses, next};
use crate::chain::Chain;
use crate::desired::Desired;
use crate::runtime::{Disk, Runtime, RuntimeError, Stock};
use crate::servers::Servers;
use crate::work::Clock;

/// Interval between checks of disk usage and image use.
const LOOK: Duration = Duration::from_secs(30);

/// Capacity of the queue of requests for disk space. Further pulls wait to enqueue.
const ASKS: usize = 64;

/// Maximum number of in-progress pulls to remember; more than a node has pods.
const FETCHED_MAX: usize = 1024;

/// How long a pull waits for space to be freed. It then proceeds, since it may fit anyway.
const ROOM_MAX: Duration = Duration::from_secs(60);

/// How long disk pressure persists after space is available again, as in Kubernetes. Prevents flapping with each image.
const RELIEF: Duration = Duration::from_secs(300);

/// Lets a pull request disk space. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Room(mpsc::Sender<Ask>);

/// A request to free disk space before a pull.
#[derive(Debug)]
struct Ask {
    /// The canonical name of the image to be pulled.
    image: String,
    /// Signalled when garbage collection has finished.
    reply: oneshot::Sender<()>,
}

impl Room {
    /// Waits until enough unused images have been removed to fit `image`, or no more can be removed.
    pub async fn make(&self, image: &str) {
        let (reply, made) = oneshot::channel();
        let image = ImageName::parse(image).canonical();
        let ask = async {
            if self.0.send(Ask { image, reply }).await.is_ok() {
                // Proceed even without a reply: the pull reports a full disk itself.
                made.await.ok();
            }
        };
        tokio::time::timeout(ROOM_MAX, ask).await.ok();
    }
}

/// The dependencies of [`ImageKeeper`].
pub struct Means {
    /// The runtime that stores the images.
    pub runtime: Arc<dyn Runtime>,
    /// Reports which images workloads may roll back to.
    pub servers: Arc<dyn Servers>,
    /// The node's pods.
    pub desired: watch::Receiver<Desired>,
    /// The disk usage thresholds.
    pub limits: Thresholds,
    /// The directory of the volumes, which may be on a different disk than the images.
    pub data_dir: PathBuf,
    /// The wall clock.
    pub clock: Clock,
}

/// When an image was first seen, and when it was last seen in use by a container.
#[derive(Clone, Copy, Debug)]
struct Memory {
    seen: Millis,
    used: Millis,
}

/// The task that garbage-collects images and detects disk pressure.
pub struct ImageKeeper {
    means: Means,
    asks: mpsc::Receiver<Ask>,
    pressure: watch::Sender<bool>,
    known: BTreeMap<Arc<str>, Memory>,
    /// Canonical names of the images being pulled for pods, until they appear locally.
    fetched: BTreeSet<String>,
    /// Whether images have been listed before. Those in the first listing are assumed to be old.
    began: bool,
    /// When free space was last below the minimum.
    short: Option<Instant>,
}

impl ImageKeeper {
    /// Returns the task, a handle for requesting disk space, and the disk pressure state.
    #[must_use]
    pub fn new(means: Means) -> (Self, Room, watch::Receiver<bool>) {
        let (room, asks) = mpsc::channel(ASKS);
        let (pressure, shown) = watch::channel(false);
        let keeper = Self {
            means,
            asks,
            pressure,
            known: BTreeMap::new(),
            fetched: BTreeSet::new(),
            began: false,
            short: None,
        };
        (keeper, Room(room), shown)
    }

    /// Runs until all [`Room`] handles are dropped.
    pub async fn run(mut self) {
        let mut look = tokio::time::interval(LOOK);
        look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let (occasion, reply) = tokio::select! {
                _ = look.tick() => (Occasion::Routine, None),
                asked = self.asks.recv() => match asked {
                    Some(Ask { image, reply }) => {
                        self.note(image);
                        (Occasion::Pull, Some(reply))
                    }
                    None => return,
                },
            };
            if self.means.limits != Thresholds::OFF
                && let Err(error) = self.look(occasion).await
            {
                tracing::debug!(error = %Chain(&error), "image garbage collection failed; will retry");
            }
            // The requester may have timed out.
            reply.map(|reply| reply.send(()).ok());
        }
    }

    fn note(&mut self, image: String) {
        // Failed pulls leave their names behind, so cap the set.
        if self.fetched.len() >= FETCHED_MAX {
            self.fetched.clear();
        }
        self.fetched.insert(image);
    }

    async fn look(&mut self, occasion: Occasion) -> Result<(), RuntimeError> {
        let mut disk = self.means.runtime.disk().await?;
        let stock = self.means.runtime.images().await?;
        self.remember(&stock);
        let limits = match occasion {
            Occasion::Routine => self.means.limits,
            Occasion::Pull => self.means.limits.for_one_more(&disk, &stock.images),
        };
        if limits.is_due(&disk, occasion) {
            disk = self.collect(stock, disk, &limits).await?;
        }
        self.judge(&disk);
        Ok(())
    }

    /// Updates the first-seen and last-used times of the local images.
    fn remember(&mut self, stock: &Stock) {
        let now = (self.means.clock)();
        let seen = if self.began { now } else { Millis(0) };
        self.began = true;
        let ids: BTreeSet<&Arc<str>> = stock.images.iter().map(|image| &image.id).collect();
        self.known.retain(|id, _| ids.contains(id));
        for image in &stock.images {
            let id = &image.id;
            let mut names = image.names.iter();
            let is_fetched =
                names.any(|name| self.fetched.remove(&ImageName::parse(name).canonical()));
            let known = self.known.entry(Arc::clone(id)).or_insert(Memory {
                seen,
                used: Millis(0),
            });
            if is_fetched {
                // The pod protects the image while it needs it, so the minimum age does not apply.
                known.seen = Millis(0);
            }
            if is_fetched || stock.used.contains(id) {
                known.used = now;
            }
        }
    }

    /// Removes images one at a time until usage is low enough or no more can be removed.
    async fn collect(
        &self,
        stock: Stock,
        mut disk: Disk,
        limits: &Thresholds,
    ) -> Result<Disk, RuntimeError> {
        let Means { runtime, clock, .. } = &self.means;
        let desired = self.means.desired.borrow().clone();
        if !desired.synced {
            // The pod list has not arrived yet, so it is unknown which images are needed.
            return Ok(disk);
        }
        let uses = self.uses(&stock, &desired).await;
        let stored = stock.images.into_iter().filter_map(|image| {
            let Memory { seen, used } = *self.known.get(&image.id)?;
            let need = uses.need(&image);
            Some(Stored {
                image,
                seen,
                used,
                need,
            })
        });
        let mut stored: Vec<Stored> = stored.collect();
        while let Some(chosen) = next(&stored, &disk, limits, clock()) {
            let image = chosen.image.clone();
            match runtime.remove_image(&image).await {
                Ok(()) => {
                    let (names, bytes) = (image.names.join(", "), image.size_bytes);
                    tracing::info!(names, bytes, "removed an unused image to free disk space");
                }
                // A container was just created from the image.
                Err(RuntimeError::Refused { message, .. }) => {
                    tracing::debug!(id = %image.id, message, "Docker refused to remove an image");
                }
                Err(error) => return Err(error),
            }
            stored.retain(|one| one.image.id != image.id);
            disk = runtime.disk().await?;
        }
        Ok(disk)
    }

    async fn uses(&self, stock: &Stock, desired: &Desired) -> Uses {
        let pods = desired.pods.values();
        let images = pods.filter(|pod| !pod.terminal).flat_map(|pod| {
            let (spec, all) = (pod.spec(), pod.containers());
            let volumes = spec.volumes.iter().flatten();
            let volumes = volumes.filter_map(|volume| volume.image.as_ref()?.reference.as_deref());
            let names = all.filter_map(|container| container.image.as_deref());
            let names = names.chain(volumes);
            let names = names.map(|image| ImageName::parse(image).canonical());
            names.collect::<Vec<_>>()
        });
        let by_pods = images.collect();
        let unused = stock.images.iter();
        let unused = unused.filter(|image| !stock.used.contains(&image.id));
        let names: Vec<String> = unused.flat_map(|image| image.names.clone()).collect();
        let by_workloads = match self.means.servers.needed_images(&names).await {
            Ok(needed) => needed,
            // Without a response, assume that all of them are needed.
            Err(error) => {
                tracing::debug!(error = %Chain(&error), "cannot fetch the list of images that workloads need");
                names.into_iter().collect()
            }
        };
        Uses {
            by_containers: stock.used.clone(),
            by_pods,
            by_workloads,
        }
    }

    /// Updates the disk pressure state: on if either disk is nearly full, or was within `RELIEF`.
    fn judge(&mut self, images: &Disk) {
        let volumes = Disk::of(&self.means.data_dir).unwrap_or_default();
        let free = images.free_percent().min(volumes.free_percent());
        let now = Instant::now();
        if free < self.means.limits.free_min {
            self.short = Some(now);
        }
        let is_short = self.short.is_some_and(|at| now - at < RELIEF);
        self.pressure.send_if_modified(|known| {
            if is_short && !*known {
                tracing::warn!(
                    free_percent = free,
                    "the disk is nearly full; no new pods are scheduled on this node"
                );
            }
            std::mem::replace(known, is_short) != is_short
        });
    }
}
