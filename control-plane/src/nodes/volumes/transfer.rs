//! Streams volume archives between nodes and S3 buckets. Chunks are relayed as they arrive; the server stores nothing.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::{Response, StatusCode};
use serde_json::Value;
use skiff_api::json::{annotation, text};
use skiff_api::volume::trailer::{self, Discarded, Trailer};
use skiff_api::volume::{TAKEN, claim_ref};
use skiff_api::{Key, Kind, Millis, Status};
use skiff_backup::claim::Written;
use skiff_engine::controllers::storage::tasks::DataLocation;
use skiff_objects::{Parse as _, PersistentVolume, Secret, settings};
use skiff_store::Store;
use tokio::time::timeout;

use crate::http::progress::{Progress, stalled};
use crate::nodes::s3::{S3Object, SECRET, Settings};
use crate::nodes::{Nodes, refusal};
use crate::util::lock;

/// Idle timeout for the sender of an archive.
const STALL: Duration = Duration::from_secs(60);
/// Idle timeout for importing an archive into a volume. It must cover the retries of an S3 download and the node's
/// final sync to disk.
const IMPORT_IDLE_TIMEOUT: Duration = Duration::from_secs(900);
/// Timeout for measuring or removing a volume, which may have millions of files.
const WALK_TIMEOUT: Duration = Duration::from_secs(3600);
/// Timeout for a node's temporary copy of a volume, which may hold terabytes.
const STAGE_TIMEOUT: Duration = Duration::from_secs(12 * 3600);
/// Timeout for asking a node why its archive has broken off. The node itself may have failed.
const EXPLANATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Size limit for an agent's response, which holds a number or a time.
const RESPONSE_BYTES_MAX: usize = 4096;

/// Why a node did not carry out a request about a volume.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeRequestError {
    #[error("{}", .0.message)]
    Unreachable(Box<Status>),
    /// The node does not have the volume's directory.
    #[error("node {node}: {message}")]
    VolumeMissing { node: String, message: String },
    #[error("node {node}: {message}")]
    Refused { node: String, message: String },
    #[error("the response of node {node} is unreadable: {source}")]
    Unreadable { node: String, source: axum::Error },
    #[error("node {node} did not respond in time")]
    TimedOut { node: String },
}

impl From<VolumeRequestError> for io::Error {
    fn from(error: VolumeRequestError) -> Self {
        Self::other(error)
    }
}

/// A stream of a tar archive. An incomplete archive ends with an error.
pub(crate) type Archive = BoxStream<'static, io::Result<Bytes>>;

/// An archive to be copied.
pub(crate) struct SizedArchive {
    pub(crate) archive: Archive,
    /// Approximate size in bytes.
    pub(crate) size: Option<u64>,
}

/// Reads and writes volume data on nodes and in buckets.
#[derive(Clone)]
pub(crate) struct Transfer {
    pub(crate) store: Store,
    pub(crate) nodes: Nodes,
}

impl Transfer {
    /// Opens the archive at a location.
    pub(crate) async fn read(&self, location: &str, progress: &Progress) -> io::Result<Archive> {
        if let Some((node, path)) = directory_at(location) {
            let path = stream::iter([Ok(Bytes::from(format!("/{path}")))]);
            let answer =
                timeout(STALL, self.nodes.post(node, "/volumes/export-directory", path)).await?;
            return Ok(archive(accepted(node, answer).await?));
        }
        let Some(name) = location.strip_prefix("pv/") else {
            return Ok(self.object(location, progress)?.get().await?.0);
        };
        let data = self.source(name).await?;
        let archive = self.export(&data, self.pause_max(name)).await?;
        let this = self.clone();
        let explain = move |error| this.clone().export_failure(data.clone(), error);
        Ok(archive.or_else(explain).boxed())
    }

    /// Replaces the error of an archive that has broken off with its cause, if the node knows one.
    async fn export_failure(self, data: DataLocation, error: io::Error) -> io::Result<Bytes> {
        let asking = self.call_agent(&data, "export-failure", stream::empty().boxed());
        let reply = timeout(EXPLANATION_TIMEOUT, asking).await;
        let reply = reply.ok().and_then(Result::ok).unwrap_or_default();
        Err(match text(&reply, "/message") {
            "" => error,
            cause => io::Error::other(format!(
                "node {} cannot read the volume: {}",
                data.node,
                cause.replace(char::is_control, " ")
            )),
        })
    }

    async fn export(&self, data: &DataLocation, pause_max: Duration) -> io::Result<Archive> {
        let DataLocation { node, path } = data;
        let export = format!("{path}/export/{}", pause_max.as_millis());
        // The node responds when it has made a temporary copy of the volume.
        let answer =
            timeout(STAGE_TIMEOUT, self.nodes.post(node, &export, stream::empty())).await?;
        Ok(archive(accepted(node, answer).await?))
    }

    /// For how long the containers that write to a PersistentVolume may be paused.
    fn pause_max(&self, name: &str) -> Duration {
        let state = self.store.state();
        let read = |key: Key| Some(state.get(&key)?.to_value());
        let volume = read(Key::cluster(Kind::PersistentVolume, name));
        let claim = volume.as_ref().and_then(claim_ref).and_then(read).unwrap_or_default();
        settings::BACKUP_MAX_PAUSE.of(&claim)
    }

    /// Opens the archive at a location and estimates its size.
    pub(crate) async fn open(
        &self,
        location: &str,
        progress: &Progress,
    ) -> io::Result<SizedArchive> {
        if directory_at(location).is_some() {
            return Ok(SizedArchive { archive: self.read(location, progress).await?, size: None });
        }
        let Some(name) = location.strip_prefix("pv/") else {
            let (archive, size) = self.object(location, progress)?.get().await?;
            return Ok(SizedArchive { archive, size });
        };
        // Ask the node to estimate the archive's size. The volume's measured disk usage would be too low for sparse
        // files, which take their full size in an archive.
        let estimate = self.walk(&self.volume(name).await?.1, "estimate").await;
        let size = estimate.ok().and_then(|reply| reply.get("bytes")?.as_u64());
        let archive = self.read(location, progress).await?;
        Ok(SizedArchive { archive, size })
    }

    /// Stores an archive at a location.
    pub(crate) async fn write(
        &self,
        location: &str,
        source: SizedArchive,
        progress: &Progress,
    ) -> io::Result<Written> {
        progress.set_total(source.size);
        let trailer = Arc::new(Mutex::new(Trailer::default()));
        let seen = Arc::clone(&trailer);
        let archive = source.archive.inspect_ok(move |piece| {
            lock(&seen).push(piece);
        });
        let taken = match location.strip_prefix("pv/") {
            Some(name) => self.import(name, archive.boxed(), progress).await?,
            None => {
                let object = self.object(location, progress)?;
                // An error at the end of the stream aborts the upload, which leaves the previous object in place.
                let verdict = protect_previous(Arc::clone(&object), Arc::clone(&trailer));
                let archive = archive.chain(stream::once(verdict));
                object.put(archive.boxed(), source.size).await?;
                None
            }
        };
        let warning = lock(&trailer).warning();
        let taken = taken.map(Millis::rfc3339);
        let paused_millis = lock(&trailer).paused_millis();
        Ok(Written { taken, warning, paused_millis })
    }

    /// Has a node unpack the archive into the named PersistentVolume, which must be an unused, newly reserved copy.
    /// Returns the time at which the backup was taken.
    async fn import(
        &self,
        name: &str,
        archive: Archive,
        progress: &Progress,
    ) -> io::Result<Option<Millis>> {
        let data = self.new_copy(name).await?;
        let counter = progress.clone();
        let archive = archive.inspect_ok(move |piece| counter.add(piece.len()));
        let importing = self.call_agent(&data, "import", archive.boxed());
        let reply = progress.unless_idle(IMPORT_IDLE_TIMEOUT, importing).await??;
        Ok(Millis::parse(text(&reply, "/taken")))
    }

    /// The location of a PersistentVolume that may be filled: an unused, newly reserved copy.
    pub(crate) async fn new_copy(&self, name: &str) -> io::Result<DataLocation> {
        let (volume, data) = self.volume(name).await?;
        if PersistentVolume::of(&volume).spec().has_claim_ref()
            || !annotation(&volume, TAKEN).is_empty()
        {
            return Err(io::Error::other(format!(
                "cannot write to pv/{name}: it is not a new copy, and would be overwritten"
            )));
        }
        Ok(data)
    }

    fn object(&self, location: &str, progress: &Progress) -> io::Result<Arc<S3Object>> {
        let store = self.store.clone();
        S3Object::at(location, move || bucket_settings(&store), progress.clone())
    }

    /// Has the volume's node run an operation that visits every file of the volume: `measure`, `estimate` or `remove`.
    pub(crate) async fn walk(
        &self,
        data: &DataLocation,
        verb: &str,
    ) -> Result<Value, VolumeRequestError> {
        let call = self.call_agent(data, verb, stream::empty().boxed());
        timeout(WALK_TIMEOUT, call)
            .await
            .map_err(|_| VolumeRequestError::TimedOut { node: data.node.to_string() })?
    }

    /// Sends an operation on a volume's data to its node. The caller must apply a timeout.
    async fn call_agent(
        &self,
        data: &DataLocation,
        verb: &str,
        body: Archive,
    ) -> Result<Value, VolumeRequestError> {
        let path = format!("{}/{verb}", data.path);
        let answer = self.nodes.post(&data.node, &path, body).await;
        let body = to_bytes(accepted(&data.node, answer).await?, RESPONSE_BYTES_MAX).await;
        let body = body.map_err(|source| VolumeRequestError::Unreadable {
            node: data.node.to_string(),
            source,
        })?;
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }

    pub(crate) async fn volume(&self, name: &str) -> io::Result<(Value, DataLocation)> {
        let volume = self.available(name).await?;
        let data = DataLocation::of(&volume).ok_or_else(|| {
            io::Error::other(format!("pv/{name} is not a directory volume created by Skiff"))
        })?;
        Ok((volume, data))
    }
}

/// The node and the path of the location `node/NAME/PATH`.
fn directory_at(location: &str) -> Option<(&str, &str)> {
    location.strip_prefix("node/")?.split_once('/')
}

/// Fails with [`Discarded`] if the archive that has just been read has a warning, and the object holds a sound backup.
/// Otherwise returns an empty chunk.
async fn protect_previous(object: Arc<S3Object>, new: Arc<Mutex<Trailer>>) -> io::Result<Bytes> {
    let Some(warning) = lock(&new).warning() else {
        return Ok(Bytes::new());
    };
    let end = object.last_bytes(trailer::LENGTH).await.map_err(|error| {
        io::Error::other(format!(
            "the backup is incomplete: {warning}. It was discarded, because the previous backup cannot be checked: {error}"
        ))
    })?;
    let mut previous = Trailer::default();
    previous.push(&end);
    if previous.is_sound() {
        return Err(io::Error::other(Discarded { warning }));
    }
    Ok(Bytes::new())
}

pub(crate) fn bucket_settings(store: &Store) -> Settings {
    let key = Key::new(Kind::Secret, "kube-system", SECRET);
    let secret =
        store.state().get(&key).map(skiff_api::Object::parse::<Secret>).unwrap_or_default();
    let entries = secret.data().entries().filter_map(|(name, value)| {
        let value = STANDARD.decode(value.as_str()?).ok()?;
        Some((name.to_owned(), String::from_utf8_lossy(&value).into()))
    });
    Settings(entries.collect())
}

async fn accepted(
    node: &str,
    answer: Result<Response<Body>, Status>,
) -> Result<Body, VolumeRequestError> {
    let answer = answer.map_err(|status| VolumeRequestError::Unreachable(Box::new(status)))?;
    let code = answer.status();
    if code.is_success() {
        return Ok(answer.into_body());
    }
    let node = node.to_owned();
    let message = refusal(answer).await.message;
    Err(match code {
        StatusCode::GONE => VolumeRequestError::VolumeMissing { node, message },
        _ => VolumeRequestError::Refused { node, message },
    })
}

/// Wraps an HTTP body as an archive stream with an idle timeout.
pub(crate) fn archive(body: Body) -> Archive {
    let pieces = stream::try_unfold(body.into_data_stream(), async |mut body| {
        let piece = timeout(STALL, body.next()).await;
        let piece = piece.map_err(|_| stalled(STALL))?.transpose();
        let piece = piece.map_err(|error| {
            io::Error::other(format!("the archive transfer was interrupted: {error}"))
        })?;
        Ok(piece.map(|piece| (piece, body)))
    });
    pieces.fuse().boxed()
}
