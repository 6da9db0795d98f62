//! Moves loaded images between other nodes, this node's store and its Docker. Nothing from another node is used unless it
//! matches the cluster's record.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use http::Method;
use skiff_api::image::ImageName;
use skiff_api::image::record::{Blob, Digest, MARK_PREFIX, Record, Sources};
use skiff_api::protocol;
use skiff_client::{Client, Request};
use skiff_image::{Chunks, Saved, Store, blocking, chunks, layout, spool};
use skiff_node_contract::images::Standby;
use skiff_util::Chain;
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, timeout};

use super::SpaceReclaimer;
use crate::runtime::{BlockingArchiveReader, ImageSummary, LOADED, Runtime, RuntimeError};

/// How long a container's start waits for a server to say what an image's name means.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
/// After this long without data from a node, another one is asked.
const STALL: Duration = Duration::from_secs(30);
/// Time allowed for Docker to unpack an image.
const LOAD_TIMEOUT: Duration = Duration::from_secs(900);
/// How many similar images Docker is asked for, to find layers that it has.
const BASES_MAX: usize = 16;

/// The images that this node keeps for the cluster.
pub struct Copies {
    pub(crate) store: Store,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) client: Client,
    pub(crate) reclaimer: SpaceReclaimer,
    /// Such as `linux/amd64`.
    pub(crate) platform: String,
    /// The latest assignment.
    pub(crate) assigned: watch::Sender<Vec<Record>>,
    /// The services that it could take over, according to that assignment.
    pub(crate) standby: watch::Sender<Vec<Standby>>,
    /// Those of their recent images that it cannot get.
    pub(crate) unpulled: watch::Sender<BTreeSet<String>>,
    /// When each blob was last found intact.
    pub(crate) verified: Mutex<BTreeMap<Digest, Instant>>,
    /// Keeps the pods of one image from fetching it at the same time.
    pub(crate) locks: Mutex<BTreeMap<Digest, Arc<Mutex<()>>>>,
    /// Notified when the node has gained or lost an image.
    pub(crate) changed: Notify,
}

impl Copies {
    pub(crate) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let store = self.store.clone();
        blocking(move || work(&store)).await
    }

    /// The record of a name, unless Docker has that image under it. Without a server, the latest assignment counts.
    pub(crate) async fn lacking(&self, name: &str) -> Result<Option<Record>, RuntimeError> {
        let request = Request::get(protocol::IMAGE_RESOLVE).query("name", name);
        let records = match timeout(RESOLVE_TIMEOUT, self.client.json::<Vec<Record>>(request)).await
        {
            Ok(Ok(records)) => records,
            Ok(Err(_)) | Err(_) => self.assigned.borrow().clone(),
        };
        let name = ImageName::parse(name).canonical();
        let is_meant =
            |record: &Record| record.platform == self.platform && record.canonical() == name;
        let Some(record) = records.into_iter().find(is_meant) else {
            return Ok(None);
        };
        Ok(self.in_docker(&record).await?.is_none().then_some(record))
    }

    async fn in_docker(&self, record: &Record) -> Result<Option<ImageSummary>, RuntimeError> {
        let found = self.runtime.image(&record.name).await?.map(|image| image.summary);
        Ok(found.filter(|image| layout::ids(record).iter().any(|id| *id == *image.id)))
    }

    async fn lock(&self, record: &Record) -> tokio::sync::OwnedMutexGuard<()> {
        let mut all = self.locks.lock().await;
        all.retain(|_, lock| Arc::strong_count(lock) > 1);
        let own = Arc::clone(all.entry(record.config.digest.clone()).or_default());
        drop(all);
        own.lock_owned().await
    }

    /// Stores a compressed blob, unless it has other content.
    pub(crate) async fn put(&self, blob: &Blob, compressed: Chunks) -> io::Result<()> {
        let mut reader = BlockingArchiveReader::new(compressed);
        let owned = blob.clone();
        self.on_disk(move |store| store.put(&owned, &mut reader)).await?;
        self.verified.lock().await.insert(blob.digest.clone(), Instant::now());
        Ok(())
    }

    /// Streams a compressed blob. It is scrubbed soon, because the receiver does not report damage.
    pub(crate) async fn serve(&self, digest: Digest) -> io::Result<Chunks> {
        self.verified.lock().await.remove(&digest);
        let file = self.on_disk(move |store| store.compressed(&digest)).await?;
        Ok(chunks(Box::new(file)))
    }

    /// Deletes a blob if it is damaged.
    pub(super) async fn scrub(&self, blob: &Blob) -> io::Result<()> {
        let owned = blob.clone();
        if self.on_disk(move |store| store.scrub(&owned)).await? {
            self.verified.lock().await.insert(blob.digest.clone(), Instant::now());
        } else {
            tracing::warn!(digest = %blob.digest, "deleted a damaged copy of an image's layer");
            self.changed.notify_one();
        }
        Ok(())
    }

    /// Completes this node's copy of an image from other nodes.
    pub(crate) async fn fetch(&self, record: &Record) -> io::Result<()> {
        let _alone = self.lock(record).await;
        let present = self.on_disk(Store::blobs).await?;
        let missing: BTreeSet<_> =
            record.blobs().filter(|blob| !present.contains(&blob.digest)).collect();
        if !missing.is_empty() {
            let request = Request::new(Method::POST, protocol::IMAGE_SOURCES)
                .json("application/json", record);
            let sources = self.client.json::<Sources>(request.map_err(io::Error::other)?).await;
            let sources = sources.map_err(io::Error::other)?;
            let mut failed = BTreeSet::new();
            for blob in missing {
                self.fetch_blob(blob, &sources, &mut failed).await?;
            }
        }
        let record = record.clone();
        self.on_disk(move |store| store.add(&record)).await?;
        self.changed.notify_one();
        Ok(())
    }

    /// The nodes in `failed` are asked last, because one that hangs would delay each blob.
    async fn fetch_blob<'a>(
        &self,
        blob: &Blob,
        sources: &'a Sources,
        failed: &mut BTreeSet<&'a String>,
    ) -> io::Result<()> {
        let mut why = format!("no ready node has its part {}", blob.digest.short());
        let mut nodes: Vec<_> = sources.get(&blob.digest).into_iter().flatten().collect();
        nodes.sort_by_key(|node| failed.contains(node));
        for node in nodes {
            let Err(error) = self.fetch_from(node, blob).await else {
                return Ok(());
            };
            why = format!(
                "cannot copy its part {} from node {node}: {}",
                blob.digest.short(),
                Chain(&error)
            );
            tracing::warn!(why, "cannot fetch an image from a node");
            failed.insert(node);
        }
        Err(io::Error::other(why))
    }

    async fn fetch_from(&self, node: &str, blob: &Blob) -> io::Result<()> {
        let request = Request::get(protocol::IMAGE_BLOBS)
            .query("node", node)
            .query("digest", blob.digest.to_string());
        let body = self.client.stream(request).await.map_err(io::Error::other)?;
        let pieces = stream::try_unfold(body, async |mut body| {
            let piece = timeout(STALL, body.next()).await?.map_err(io::Error::other)?;
            Ok(piece.map(|piece| (piece, body)))
        });
        self.put(blob, pieces.boxed()).await
    }

    /// Gives Docker an image under its name, and keeps a copy.
    pub(crate) async fn install(&self, record: &Record) -> io::Result<()> {
        record.validate().map_err(io::Error::other)?;
        if record.platform != self.platform {
            return Err(io::Error::other(format!(
                "it is for {}; build it with --platform {}",
                record.platform, self.platform
            )));
        }
        // Until the next assignment, an earlier record must not take the name back.
        let is_outdated = |other: &Record| {
            other.canonical() == record.canonical() && other.config != record.config
        };
        self.assigned.send_modify(|all| all.retain(|record| !is_outdated(record)));
        self.reclaimer.reclaim_for(&record.name).await;
        self.fetch(record).await?;
        let Err(error) = self.load(record, self.layers_in_docker(record).await?).await else {
            return Ok(());
        };
        // Docker may have lost a layer meanwhile, or the copy is damaged.
        tracing::info!(image = record.name, error = %Chain(&error), "loading an image again with all layers");
        for blob in record.blobs().collect::<BTreeSet<_>>() {
            self.scrub(blob).await?;
        }
        self.fetch(record).await?;
        self.load(record, 0).await
    }

    /// How many of the lowest layers Docker has, as part of any loaded image.
    async fn layers_in_docker(&self, record: &Record) -> io::Result<usize> {
        let shared = |other: &Record| {
            other.layers.iter().zip(&record.layers).take_while(|(a, b)| a == b).count()
        };
        let mut bases = self.on_disk(Store::images).await?;
        bases.retain(|base| shared(base) > 0);
        bases.sort_by_key(|base| std::cmp::Reverse(shared(base)));
        for base in bases.iter().take(BASES_MAX) {
            for id in layout::ids(base) {
                if self.runtime.image(&id).await.map_err(io::Error::other)?.is_some() {
                    return Ok(shared(base));
                }
            }
        }
        Ok(0)
    }

    async fn load(&self, record: &Record, present: usize) -> io::Result<()> {
        let _alone = self.lock(record).await;
        if self.in_docker(record).await.map_err(io::Error::other)?.is_some() {
            return Ok(());
        }
        let owned = record.clone();
        let archive = self
            .on_disk(move |store| layout::archive(&owned, present, &|blob| store.open(blob)))
            .await?;
        let loading = self.runtime.load_images(chunks(archive));
        timeout(LOAD_TIMEOUT, loading).await?.map_err(io::Error::other)?;
        tracing::info!(image = record.name, reused_layers = present, "loaded an image into Docker");
        self.changed.notify_one();
        Ok(())
    }

    /// Copies an image out of Docker.
    pub(crate) async fn capture(&self, name: &str) -> io::Result<Record> {
        let image = self.runtime.image(name).await.map_err(io::Error::other)?;
        let bytes = image.ok_or(io::ErrorKind::NotFound)?.summary.size_bytes;
        // Docker makes a temporary copy too.
        let file = self.on_disk(move |store| store.temporary(bytes.saturating_mul(2))).await?;
        let file = spool(self.runtime.save_image(name), file.into_file()).await?;
        let record = self.on_disk(|store| store_archive(store, file)).await?;
        self.changed.notify_one();
        Ok(record)
    }

    /// Removes a name from Docker, unless a user of this machine has made the image.
    pub(crate) async fn untag(&self, record: &Record) -> io::Result<()> {
        let found = self.in_docker(record).await.map_err(io::Error::other)?;
        let Some(mut image) = found.filter(is_loaded) else {
            return Ok(());
        };
        if own_names(&image).count() > 1 {
            image.names = vec![record.name.clone()];
        }
        let removed = self.runtime.remove_image(&image).await;
        self.changed.notify_one();
        removed.map_err(io::Error::other)
    }

    /// Deletes this node's copy of an image.
    pub(crate) async fn remove(&self, record: Record) -> io::Result<()> {
        self.on_disk(move |store| store.remove(&record)).await?;
        self.changed.notify_one();
        Ok(())
    }

    /// The names of the images that Skiff has loaded into Docker, newest first.
    pub(crate) async fn loaded_names(&self) -> io::Result<Vec<String>> {
        let all = self.runtime.images().await.map_err(io::Error::other)?.images;
        Ok(all.iter().filter(|image| is_loaded(image)).flat_map(own_names).cloned().collect())
    }
}

fn store_archive(store: &Store, file: std::fs::File) -> io::Result<Record> {
    let mut saved = Saved::open(file, &store.0, &BTreeMap::new())?;
    let record = saved.records.pop().ok_or(io::ErrorKind::NotFound)?;
    let mut present = store.blobs()?;
    for blob in record.blobs() {
        if present.insert(blob.digest.clone()) {
            store.put(blob, &mut saved.compressed(&blob.digest)?)?;
        }
    }
    store.add(&record)?;
    Ok(record)
}

fn is_loaded(image: &ImageSummary) -> bool {
    image.names.iter().any(|name| ImageName::parse(name).name == LOADED)
}

/// An image's tags, without the agent's marks.
fn own_names(image: &ImageSummary) -> impl Iterator<Item = &String> {
    image.names.iter().filter(|name| !name.starts_with(MARK_PREFIX) && !name.contains('@'))
}
