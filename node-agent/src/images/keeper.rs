//! Asks the servers which images this node keeps, keeps its copies of the loaded ones, and reports them. It never moves a
//! name that Docker has: a user may just have built that image.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::image::record::{Assignment, Digest, MARK_PREFIX, Record, lack_mark};
use skiff_api::protocol;
use skiff_client::Request;
use skiff_image::Store;
use skiff_node_contract::images::Duties;
use skiff_util::Chain;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{Copies, Thresholds};
use crate::runtime::{Disk, ImageSummary};
use crate::servers::{Servers as _, desired::Desired};

const INTERVAL: Duration = Duration::from_secs(15);
/// The interval for noticing the images that others have pulled or removed.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// How long a blob without a record is kept, so that a slow upload finishes and an interrupted one can continue.
const UNUSED_FOR: Duration = Duration::from_secs(6 * 3600);
/// How long a new copy is kept on a full disk, because its workload may be about to be created.
const NEW_FOR: Duration = Duration::from_secs(3600);
/// The kubelet's limits for `status.images`.
const LISTED_MAX: usize = 50;
const NAMES_MAX: usize = 5;

/// The task that fetches, checks and deletes copies.
pub struct Keeper {
    pub(crate) copies: Arc<Copies>,
    pub(crate) desired: watch::Receiver<Desired>,
    pub(crate) limits: Thresholds,
    /// Since when no assigned image has used each blob.
    pub(crate) unused: BTreeMap<Digest, Instant>,
    /// The images whose failure is in the log.
    pub(crate) failing: BTreeSet<String>,
}

impl Keeper {
    /// Runs until dropped.
    pub async fn run(mut self) {
        if let Err(error) = self.copies.on_disk(Store::clear_scratch).await {
            tracing::warn!(%error, "cannot delete temporary files of images");
        }
        loop {
            if let Err(error) = Box::pin(self.pass()).await {
                tracing::debug!(error = %Chain(&error), "cannot update the copies of images; will retry");
            }
            sleep(INTERVAL).await;
        }
    }

    async fn pass(&mut self) -> io::Result<()> {
        let asked = self.copies.client.json(Request::get(protocol::IMAGE_ASSIGNMENT)).await;
        let Duties { copies: Assignment { records, is_complete }, standby } =
            asked.map_err(io::Error::other)?;
        self.copies
            .standby
            .send_if_modified(|old| std::mem::replace(old, standby.clone()) != standby);
        self.copies.assigned.send_replace(records.clone());
        let stored = self.copies.on_disk(Store::images).await?;
        let logged = std::mem::take(&mut self.failing);
        for record in self.affordable(&records).await? {
            let is_stored = stored.iter().any(|other| other.config == record.config);
            if let Err(error) = self.keep(record, is_stored).await {
                self.failing.insert(record.name.clone());
                if !logged.contains(&record.name) {
                    tracing::warn!(image = record.name, error = %Chain(&error), "cannot keep a copy of an image; will retry");
                }
            }
        }
        if is_complete {
            self.sweep(&records).await?;
        }
        Ok(())
    }

    /// On a disk that fills up, only needed images are fetched, and at last the others are deleted.
    async fn affordable<'a>(&self, records: &'a [Record]) -> io::Result<Vec<&'a Record>> {
        let disk =
            self.copies.on_disk(|store| Disk::of(store.0.parent().unwrap_or(&store.0))).await?;
        if disk.used_percent() <= self.limits.low {
            return Ok(records.iter().collect());
        }
        let names: Vec<_> = records.iter().map(|record| record.name.clone()).collect();
        let names = self.copies.client.needed_images(&names).await.map_err(io::Error::other)?;
        let needed: Vec<_> = records.iter().filter(|record| names.contains(&record.name)).collect();
        let is_spare = |record: &&Record| needed.iter().all(|other| other.config != record.config);
        if disk.used_percent() >= self.limits.high {
            let old = self.copies.on_disk(|store| store.images_older_than(NEW_FOR)).await?;
            for record in old.iter().filter(is_spare) {
                self.copies.remove(record.clone()).await?;
            }
        }
        Ok(needed)
    }

    async fn keep(&self, record: &Record, is_stored: bool) -> io::Result<()> {
        let copies = &self.copies;
        if !is_stored {
            copies.fetch(record).await?;
        }
        for blob in record.blobs() {
            let verified = copies.verified.lock().await.get(&blob.digest).copied();
            if verified.is_none_or(|at| at.elapsed() > SCRUB_INTERVAL) {
                copies.scrub(blob).await?;
            }
        }
        let name = record.canonical();
        let is_used = super::manager::of_pods(&self.desired.borrow()).contains(&name)
            || copies.standby.borrow().iter().any(|own| own.loaded.contains(&name));
        if is_used && copies.runtime.image(&record.name).await.map_err(io::Error::other)?.is_none()
        {
            copies.install(record).await?;
        }
        Ok(())
    }

    async fn sweep(&mut self, records: &[Record]) -> io::Result<()> {
        let used: BTreeSet<_> =
            records.iter().flat_map(Record::blobs).map(|blob| &blob.digest).collect();
        let mut blobs = self.copies.on_disk(Store::blobs).await?;
        self.copies.verified.lock().await.retain(|digest, _| blobs.contains(digest));
        blobs.retain(|digest| !used.contains(digest));
        self.unused.retain(|digest, _| blobs.contains(digest));
        for digest in blobs {
            let since = self.unused.entry(digest.clone()).or_insert_with(Instant::now);
            if since.elapsed() > UNUSED_FOR {
                self.copies.on_disk(move |store| store.remove_blob(&digest)).await?;
            }
        }
        Ok(())
    }
}

/// Publishes the node's `status.images` until dropped.
pub async fn report(copies: Arc<Copies>, status: watch::Sender<Option<Value>>) {
    let mut in_docker = Vec::new();
    loop {
        if let Ok(inventory) = copies.runtime.images().await {
            in_docker = inventory.images;
        }
        // A store that cannot be read has no copies.
        let stored = copies.on_disk(Store::images).await.unwrap_or_default();
        let mut marks: Vec<_> = stored.iter().map(Record::copy_mark).collect();
        marks.extend(copies.unpulled.borrow().iter().filter_map(|image| lack_mark(image)));
        let listed = Some(listing(&mut in_docker, &marks));
        status.send_if_modified(|old| std::mem::replace(old, listed.clone()) != listed);
        timeout(REPORT_INTERVAL, copies.changed.notified()).await.ok();
    }
}

/// Docker's largest images, and one entry with the marks.
fn listing(in_docker: &mut [ImageSummary], marks: &[String]) -> Value {
    in_docker.sort_by(|a, b| (b.size_bytes, &b.id).cmp(&(a.size_bytes, &a.id)));
    let entry = |image: &ImageSummary| {
        let names: BTreeSet<_> =
            image.names.iter().filter(|name| !name.starts_with(MARK_PREFIX)).collect();
        let names: Vec<_> = names.into_iter().take(NAMES_MAX).collect();
        // The server drops a size of zero, after which the list would always differ.
        (!names.is_empty()).then(|| json!({"names": names, "sizeBytes": image.size_bytes.max(1)}))
    };
    let mut all: Vec<_> = in_docker.iter().filter_map(entry).take(LISTED_MAX).collect();
    if !marks.is_empty() {
        all.push(json!({"names": marks}));
    }
    json!(Some(all).filter(|all| !all.is_empty()))
}
