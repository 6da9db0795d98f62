//! Sends an image to the cluster: the blobs that no node has, then its record. Until the last step, no name changes its
//! meaning.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use skiff_api::image::record::{Blob, Catalog, Deliveries, Digest, Outcome, Record, Sources};
use skiff_api::{Reason, protocol};
use skiff_client::{Client, ClientError, Request};
use skiff_image::{Chunks, Saved, blocking, chunks};

use crate::output::error::CliError;
use crate::output::{print, progress};

/// The cluster's images. It needs the right to load images onto all nodes.
pub(crate) async fn catalog(client: &Client) -> Result<Catalog, ClientError> {
    client.json(Request::get(protocol::IMAGE_RECORDS)).await
}

/// The records of a name, one for each platform.
pub(crate) async fn resolve(client: &Client, name: &str) -> Result<Vec<Record>, ClientError> {
    match client.json(Request::get(protocol::IMAGE_RESOLVE).query("name", name)).await {
        Err(error) if error.is(Reason::Forbidden) => Ok(Vec::new()),
        records => records,
    }
}

/// Makes a name mean an image.
pub(crate) async fn record(client: &Client, record: &Record) -> Result<(), ClientError> {
    let request =
        Request::new(Method::POST, protocol::IMAGE_RECORDS).json("application/json", record)?;
    client.bytes(request).await.map(drop)
}

/// The directory for archives. `/tmp` is often in memory.
pub(crate) fn scratch() -> PathBuf {
    let on_disk = PathBuf::from("/var/tmp");
    if std::env::var_os("TMPDIR").is_none() && on_disk.is_dir() {
        on_disk
    } else {
        std::env::temp_dir()
    }
}

/// A file for an archive, which is deleted when it is closed.
pub(crate) fn temporary() -> Result<File, CliError> {
    tempfile::tempfile_in(scratch())
        .map_err(CliError::file("create a temporary file in", &scratch()))
}

/// Whether any node has succeeded.
pub(crate) fn has_arrived(deliveries: &Deliveries) -> bool {
    deliveries.nodes.iter().any(|delivery| matches!(delivery.outcome, Outcome::Images(_)))
}

/// Sends images to some nodes.
pub(crate) struct Sender<'a> {
    pub client: &'a Client,
    pub catalog: &'a Catalog,
    /// Empty for all ready nodes.
    pub nodes: &'a [String],
}

impl Sender<'_> {
    /// The sizes of the layers that ready nodes have.
    pub(crate) fn known_layers(&self) -> BTreeMap<Digest, u64> {
        let held = self.catalog.items.iter().filter(|item| !item.nodes.is_empty());
        let layers = held.flat_map(|item| &item.record.layers);
        layers.map(|layer| (layer.digest.clone(), layer.size)).collect()
    }

    /// Reads the index of an archive.
    pub(crate) async fn open(&self, archive: File) -> io::Result<Saved> {
        let known = self.known_layers();
        blocking(move || Saved::open(archive, &scratch(), &known)).await
    }

    /// Refuses an image that no node can run.
    pub(crate) fn check_platform(&self, record: &Record) -> Result<(), CliError> {
        let Record { name, platform, .. } = record;
        match self.catalog.platforms.keys().next() {
            Some(needed) if !self.catalog.platforms.contains_key(platform) => {
                Err(CliError::Usage(format!(
                    "{name} is for {platform}, which no node runs; build or pull it with --platform {needed}"
                )))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Sends an image, and records it if any node has loaded it.
    pub(crate) async fn send(&self, saved: &Saved, image: &Record) -> Result<Deliveries, CliError> {
        let request =
            Request::new(Method::POST, protocol::IMAGE_SOURCES).json("application/json", image)?;
        let sources: Sources = self.client.json(request).await?;
        let (present, missing): (BTreeSet<_>, _) =
            image.blobs().partition(|blob| sources.contains_key(&blob.digest));
        let mut deliveries = self.attempt(saved, image, &missing).await?;
        if !has_arrived(&deliveries) && !present.is_empty() {
            print::note("No node has loaded the image; trying again with its other layers");
            deliveries = self.attempt(saved, image, &present).await?;
        }
        if has_arrived(&deliveries) {
            record(self.client, image).await?;
        }
        Ok(deliveries)
    }

    /// Uploads blobs, and has the nodes assemble the image.
    async fn attempt(
        &self,
        saved: &Saved,
        image: &Record,
        blobs: &BTreeSet<&Blob>,
    ) -> Result<Deliveries, CliError> {
        let post = |path: &str| Request::new(Method::POST, path).query("platform", &image.platform);
        let sent = Arc::new(AtomicU64::new(0));
        let mut deliveries = Deliveries::default();
        for Blob { digest, size } in blobs {
            let request = post(protocol::IMAGE_BLOBS)
                .query("digest", digest.to_string())
                .query("size", size.to_string());
            let reader = saved
                .compressed(digest)
                .map_err(|source| CliError::process("cannot read the image", source))?;
            let sent = Arc::clone(&sent);
            let body = chunks(reader)
                .inspect_ok(move |piece| _ = sent.fetch_add(piece.len() as u64, Ordering::Relaxed));
            deliveries = self.upload_after(deliveries, request, body.boxed(), None).await?;
            if !has_arrived(&deliveries) {
                return Ok(deliveries);
            }
        }
        let layers = image.layers.iter().filter(|layer| blobs.contains(layer)).count();
        let size = progress::size(sent.load(Ordering::Relaxed));
        print::note(&format!(
            "Sent {layers} of {} layers of {}, {size}",
            image.layers.len(),
            image.name
        ));
        let body = serde_json::json!(image).to_string();
        let total = Some(body.len() as u64);
        let body = stream::iter([Ok(body.into())]).boxed();
        self.upload_after(deliveries, post(protocol::IMAGE_INSTALL), body, total).await
    }

    /// Like [`Self::upload`], but leaves out the nodes that have failed, each of which may cost another timeout.
    async fn upload_after(
        &self,
        mut earlier: Deliveries,
        request: Request,
        body: Chunks,
        total: Option<u64>,
    ) -> Result<Deliveries, CliError> {
        let good =
            earlier.nodes.extract_if(.., |delivery| matches!(delivery.outcome, Outcome::Images(_)));
        let nodes = &good.map(|delivery| delivery.node).collect::<Vec<_>>();
        if earlier.nodes.is_empty() {
            return self.upload(request, body, total).await;
        }
        let later = Sender { nodes, ..*self }.upload(request, body, total).await?;
        earlier.nodes.extend(later.nodes);
        Ok(earlier)
    }

    /// Sends a body to the nodes.
    pub(crate) async fn upload(
        &self,
        request: Request,
        body: Chunks,
        total: Option<u64>,
    ) -> Result<Deliveries, CliError> {
        let request = self.nodes.iter().fold(request, |request, node| request.query("node", node));
        let response = progress::upload(self.client, request, body, total).await?;
        Ok(serde_json::from_slice(&response).map_err(ClientError::Decode)?)
    }
}
