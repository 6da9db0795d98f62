//! Keeps the disk from filling with images that nobody uses, and knows when it is full all the same.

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

/// Between two looks at the disk and at who uses which image.
const LOOK: Duration = Duration::from_secs(30);

/// Pulls that ask for room at once; further ones wait to ask.
const ASKS: usize = 64;

/// Names of images under way that are remembered: more than a node has pods.
const FETCHED_MAX: usize = 1024;

/// A pull waits no longer for room: the Engine may have some after all.
const ROOM_MAX: Duration = Duration::from_secs(60);

/// For how long a node stays under pressure when its disk has room again. Kubernetes': pods would come
/// and go with each image.
const RELIEF: Duration = Duration::from_secs(300);

/// Where pulls ask for room. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Room(mpsc::Sender<Ask>);

/// A pull asks for room.
#[derive(Debug)]
struct Ask {
    /// The canonical name of the image that comes.
    image: String,
    /// Told when there is room.
    reply: oneshot::Sender<()>,
}

impl Room {
    /// Waits until unused images have made room for this one, or there are no more of them.
    pub async fn make(&self, image: &str) {
        let (reply, made) = oneshot::channel();
        let image = ImageName::parse(image).canonical();
        let ask = async {
            if self.0.send(Ask { image, reply }).await.is_ok() {
                // An answer that never comes is as good as one: the pull will tell.
                made.await.ok();
            }
        };
        tokio::time::timeout(ROOM_MAX, ask).await.ok();
    }
}

/// What the keeper works with.
pub struct Means {
    /// Where the images are.
    pub runtime: Arc<dyn Runtime>,
    /// Who knows what workloads may go back to.
    pub servers: Arc<dyn Servers>,
    /// The node's pods.
    pub desired: watch::Receiver<Desired>,
    /// How full the disk may be.
    pub limits: Thresholds,
    /// Where volumes are, which may be another disk.
    pub data_dir: PathBuf,
    /// The machine's clock.
    pub clock: Clock,
}

/// When an image was noticed, and when a container was last seen that is made of it.
#[derive(Clone, Copy, Debug)]
struct Memory {
    seen: Millis,
    used: Millis,
}

/// The one who removes images.
pub struct ImageKeeper {
    means: Means,
    asks: mpsc::Receiver<Ask>,
    pressure: watch::Sender<bool>,
    known: BTreeMap<Arc<str>, Memory>,
    /// The canonical names of images that pods fetch, until they are here.
    fetched: BTreeSet<String>,
    /// Whether it has looked at the images before: those of the first look may be old.
    began: bool,
    /// When the disk was last too full.
    short: Option<Instant>,
}

impl ImageKeeper {
    /// The keeper, where to ask it for room, and whether the disk is too full.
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

    /// Runs until nobody can ask for room any more.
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
                tracing::debug!(error = %Chain(&error), "cannot look after the images; will retry");
            }
            // Whoever asked may have gone on.
            reply.map(|reply| reply.send(()).ok());
        }
    }

    fn note(&mut self, image: String) {
        // Names that never come are of pulls that failed.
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

    /// Notes which images there are and which of them are in use.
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
                // Its pod keeps it for as long as it is needed, so its age does not matter.
                known.seen = Millis(0);
            }
            if is_fetched || stock.used.contains(id) {
                known.used = now;
            }
        }
    }

    /// Removes images one by one until there is room, or none of them may go.
    async fn collect(
        &self,
        stock: Stock,
        mut disk: Disk,
        limits: &Thresholds,
    ) -> Result<Disk, RuntimeError> {
        let Means { runtime, clock, .. } = &self.means;
        let desired = self.means.desired.borrow().clone();
        if !desired.synced {
            // Nobody has said yet which pods this node has.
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
                    tracing::info!(names, bytes, "removed an unused image: the disk is filling");
                }
                // A container was made of it a moment ago.
                Err(RuntimeError::Refused { message, .. }) => {
                    tracing::debug!(id = %image.id, message, "an image stays");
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
            // While nobody knows, each of them may be needed.
            Err(error) => {
                tracing::debug!(error = %Chain(&error), "nobody says which images are needed");
                names.into_iter().collect()
            }
        };
        Uses {
            by_containers: stock.used.clone(),
            by_pods,
            by_workloads,
        }
    }

    /// Says whether the node is under pressure: its disks are too full, or were until lately.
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
                    "the disk is nearly full; no more pods come"
                );
            }
            std::mem::replace(known, is_short) != is_short
        });
    }
}
