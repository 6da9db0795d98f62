//! Reads only the new layers of a local image. `docker save` always reads all, but `docker push` skips those that its
//! target claims to have. That target is a loopback port of this process, which serves no data.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Seek as _};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::StatusCode;
use serde::Deserialize;
use skiff_api::image::record::{Blob, Digest, LAYERS_MAX};
use skiff_image::{Saved, blocking, digest, spool};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, Notify};

use super::docker::{LocalImage, output};
use crate::client::images;

/// Docker remembers by address which layers it has pushed, so this port is preferred.
const PORT: u16 = 16443;
/// A Docker daemon in a virtual machine or on another host never connects.
const CONTACT_WAIT: Duration = Duration::from_secs(3);
const MANIFEST_BYTES_MAX: usize = 1 << 20;

#[derive(Deserialize)]
struct Manifest {
    config: Blob,
    layers: Vec<Blob>,
}

#[derive(Default)]
struct Receiver {
    contacted: Notify,
    received: Mutex<Received>,
}

/// Digests are those of compressed blobs.
#[derive(Default)]
struct Received {
    /// Docker is told that all other blobs exist.
    wanted: BTreeSet<Digest>,
    uploads: Vec<Arc<File>>,
    blobs: BTreeMap<Digest, Arc<File>>,
    manifest: Bytes,
}

/// The image, with at least the layers that are not `known`.
pub(super) async fn new_layers(
    image: &LocalImage,
    known: BTreeMap<Digest, u64>,
) -> io::Result<Saved> {
    // Another host may have a stranger's program on that port.
    let endpoint = output(&["context", "inspect", "--format={{.Endpoints.docker.Host}}"]).await;
    if !endpoint.is_some_and(|url| url.starts_with(b"unix://")) {
        return Err(io::Error::other("Docker runs on another host"));
    }
    let addresses = [PORT, 0].map(|port| std::net::SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let listener = TcpListener::bind(&addresses[..]).await?;
    let tag = format!("{}/skiff:{}", listener.local_addr()?, std::process::id());
    let receiver = Arc::new(Receiver::default());
    let routes = axum::Router::new().fallback(respond).with_state(Arc::clone(&receiver));
    let _serving = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(
        axum::serve(listener, routes).into_future(),
    ));
    output(&["tag", "--", &image.tag, &tag]).await;
    let saved = receiver.collect(image, &tag, known).await;
    output(&["rmi", "--no-prune", &tag]).await;
    saved
}

impl Receiver {
    /// The first push reveals the digests. A second one sends the new layers, unless Docker has already.
    async fn collect(
        &self,
        image: &LocalImage,
        tag: &str,
        known: BTreeMap<Digest, u64>,
    ) -> io::Result<Saved> {
        self.received.lock().await.wanted.extend(image.id.clone());
        for _ in 0..2 {
            self.push(tag).await?;
            let mut received = self.received.lock().await;
            let manifest: Manifest = serde_json::from_slice(&received.manifest)?;
            let layers = manifest.layers.iter().zip(&image.layers);
            let new =
                layers.filter(|(_, plain)| !known.contains_key(plain)).map(|(layer, _)| layer);
            received.wanted =
                new.chain([&manifest.config]).map(|blob| blob.digest.clone()).collect();
            if received.wanted.iter().all(|digest| received.blobs.contains_key(digest)) {
                return received.assemble(image, &manifest, known).await;
            }
        }
        Err(io::Error::other("Docker has not pushed all new layers"))
    }

    async fn push(&self, tag: &str) -> io::Result<()> {
        let args = ["push", "--quiet", tag];
        tokio::select! {
            pushed = output(&args) => pushed.map(drop).ok_or_else(|| io::Error::other("`docker push` failed")),
            Err(late) = tokio::time::timeout(CONTACT_WAIT, self.contacted.notified()) => Err(late.into()),
        }
    }
}

async fn respond(State(receiver): State<Arc<Receiver>>, request: Request) -> Response {
    receiver.contacted.notify_one();
    let (parts, body) = request.into_parts();
    let path: Vec<_> = parts.uri.path().split('/').skip(3).collect();
    let mut received = receiver.received.lock().await;
    let response = match (parts.method.as_str(), &path[..]) {
        ("GET", []) => Ok(().into_response()),
        ("HEAD", ["blobs", digest]) => received.describe(digest),
        ("POST", ["blobs", "uploads", ""]) => received.begin(),
        ("PATCH" | "PUT", ["blobs", "uploads", number]) => {
            received.append(number, parts.uri.query(), body).await
        }
        ("PUT", ["manifests", _]) => received.store_manifest(body).await,
        _ => Ok(StatusCode::NOT_FOUND.into_response()),
    };
    // Docker would retry other errors for a minute.
    response.unwrap_or_else(|_| {
        (StatusCode::FORBIDDEN, r#"{"errors":[{"code":"DENIED"}]}"#).into_response()
    })
}

fn parse(digest: &str) -> io::Result<Digest> {
    Digest::try_from(digest.replace("%3A", ":")).map_err(io::Error::other)
}

fn stored(digest: &Digest) -> Response {
    (StatusCode::CREATED, [("docker-content-digest", digest.to_string())]).into_response()
}

fn in_progress(number: usize, bytes: u64) -> Response {
    let location = format!("/v2/skiff/blobs/uploads/{number}");
    let range = format!("0-{}", bytes.saturating_sub(1));
    (StatusCode::ACCEPTED, [("location", location), ("range", range)]).into_response()
}

impl Received {
    fn describe(&self, digest: &str) -> io::Result<Response> {
        let digest = parse(digest)?;
        let bytes = match self.blobs.get(&digest) {
            Some(file) => file.metadata()?.len(),
            None if self.wanted.contains(&digest) => {
                return Ok(StatusCode::NOT_FOUND.into_response());
            }
            // Only the pushed manifest gets this size.
            None => 1,
        };
        Ok([("content-length", bytes.to_string()), ("docker-content-digest", digest.to_string())]
            .into_response())
    }

    fn begin(&mut self) -> io::Result<Response> {
        let number = self.uploads.len();
        if number > LAYERS_MAX {
            return Err(io::ErrorKind::QuotaExceeded.into());
        }
        let file = images::temporary().map_err(|error| io::Error::other(error.line()))?;
        self.uploads.push(Arc::new(file));
        Ok(in_progress(number, 0))
    }

    /// A query with a digest completes the upload.
    async fn append(
        &mut self,
        number: &str,
        query: Option<&str>,
        body: Body,
    ) -> io::Result<Response> {
        let number: usize = number.parse().map_err(io::Error::other)?;
        let mut file = self.uploads.get(number).cloned().ok_or(io::ErrorKind::NotFound)?;
        file.seek(io::SeekFrom::End(0))?;
        spool(body.into_data_stream().map_err(io::Error::other).boxed(), file.try_clone()?).await?;
        let Some(digest) = query.and_then(|query| query.strip_prefix("digest=")) else {
            return Ok(in_progress(number, file.metadata()?.len()));
        };
        let digest = parse(digest)?;
        self.blobs.insert(digest.clone(), file);
        Ok(stored(&digest))
    }

    async fn store_manifest(&mut self, body: Body) -> io::Result<Response> {
        self.manifest = to_bytes(body, MANIFEST_BYTES_MAX).await.map_err(io::Error::other)?;
        Ok(stored(&digest(&self.manifest)))
    }

    async fn assemble(
        &self,
        image: &LocalImage,
        manifest: &Manifest,
        known: BTreeMap<Digest, u64>,
    ) -> io::Result<Saved> {
        let file = |blob: &Blob| self.blobs.get(&blob.digest).cloned();
        let config = file(&manifest.config).ok_or(io::ErrorKind::NotFound)?;
        let layers = manifest.layers.iter().map(file).collect();
        let name = image.name.clone();
        let saved = blocking(move || Saved::from_files(&name, config, layers, &known)).await?;
        // Any user of this machine can connect. The ID proves the configuration, against which nodes check the layers.
        let has_id = [&digest(&self.manifest), &manifest.config.digest]
            .map(Some)
            .contains(&image.id.as_ref());
        let has_config =
            saved.records.iter().all(|record| record.config.digest == manifest.config.digest);
        if !(has_id && has_config) {
            return Err(io::Error::other("another image was pushed"));
        }
        Ok(saved)
    }
}
