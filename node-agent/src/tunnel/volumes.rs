//! Handles the servers' volume requests: export, import, measure and remove.

use std::io::{self, BufWriter, Write};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::Request;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use serde_json::json;
use skiff_api::volume::is_directory_name;
use skiff_api::{Millis, Reason, Status};
use skiff_util::Chain;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use super::Tunnel;
use super::router::{TunnelResponse, json_response};
use crate::identity::wall_clock;
use crate::runtime::{RuntimeError, Step};
use crate::sync::work::BlockingArchiveReader;

/// Size of an archive chunk, in bytes.
pub(super) const CHUNK_BYTES: usize = 64 << 10;
/// Number of chunks buffered for sending.
pub(super) const CHUNKS_MAX: usize = 4;

impl Tunnel {
    pub(super) async fn volume(
        &self,
        path: &[&str],
        request: Request<Incoming>,
    ) -> Result<TunnelResponse, Status> {
        let response = match (request.method().as_str(), path) {
            ("GET", ["volumes", name]) if is_directory_name(name) => self.export((*name).into()),
            ("POST", ["volumes", name, operation]) if is_directory_name(name) => {
                self.act((*name).into(), operation, request.into_body())
                    .await
            }
            ("POST", ["docker-volumes", name, "remove"]) => {
                let removed = self.runtime.remove_volume(name).await;
                removed
                    .map(|()| TunnelResponse::default())
                    .map_err(io::Error::other)
            }
            _ => Err(io::ErrorKind::Unsupported.into()),
        };
        response.map_err(|error| Status::failure(Reason::InternalError, Chain(&error).to_string()))
    }

    async fn act(
        &self,
        name: String,
        operation: &str,
        body: Incoming,
    ) -> io::Result<TunnelResponse> {
        if let Some(result) = self.act_on_replicated(&name, operation).await? {
            return Ok(json_response(result.to_string()));
        }
        let volumes = self.volumes.clone();
        let result = match operation {
            "measure" => {
                json!({"bytes": crate::sync::storage::directory_size(volumes.managed().existing(&name)?).await?})
            }
            "estimate" => {
                json!({"bytes": spawn_blocking(move || volumes.estimate(&name)).await??})
            }
            "import" => {
                let archive = BlockingArchiveReader::new(
                    body.into_data_stream().map_err(io::Error::other).boxed(),
                );
                let taken = spawn_blocking(move || volumes.import(&name, archive)).await??;
                json!({"taken": taken.map(Millis::rfc3339)})
            }
            "remove" => {
                let space = self.runtime.mount_space().await.map_err(io::Error::other)?;
                let view = self.view.borrow().clone();
                let remove = move || {
                    if volumes.is_attached(&name, |uid| may_run(&view, uid)) {
                        return Err(io::Error::other(
                            "a pod on the node is still using the volume",
                        ));
                    }
                    tracing::info!(volume = name, "removing a volume");
                    volumes.managed().remove(&name, &space)
                };
                spawn_blocking(remove).await??;
                json!({})
            }
            _ => return Err(io::ErrorKind::Unsupported.into()),
        };
        Ok(json_response(result.to_string()))
    }

    /// Streams a volume's archive. The stream ends with an error unless the whole volume was read.
    fn export(&self, name: String) -> io::Result<TunnelResponse> {
        let managed = self.volumes.managed().clone();
        managed.existing(&name)?;
        let (sender, mut pieces) = mpsc::channel(CHUNKS_MAX);
        let packing = spawn_blocking(move || {
            let writer = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(sender));
            let packed = managed.export(&name, wall_clock(), writer);
            packed.inspect_err(
                |error| tracing::warn!(volume = name, %error, "cannot export a volume"),
            )
        });
        let end = stream::once(async { packing.await?.map(|()| Bytes::new()) });
        let pieces = stream::poll_fn(move |context| pieces.poll_recv(context))
            .map(Ok)
            .chain(end);
        let frames = pieces
            .map_ok(Frame::data)
            .map_err(|error| RuntimeError::Refused {
                step: Step::Disk,
                message: error.to_string(),
            });
        Ok(TunnelResponse::new(StreamBody::new(frames).boxed_unsync()))
    }
}

/// Passes chunks from the archiving thread to the connection.
pub(super) struct ChunkWriter(pub(super) mpsc::Sender<Bytes>);

impl Write for ChunkWriter {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Bytes::copy_from_slice(piece));
        sent.map(|()| piece.len())
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether a pod may still be running. Only a terminal pod without running containers is known to have stopped; a
/// force-deleted one may still run.
fn may_run(view: &crate::sync::reconcile::View, uid: &str) -> bool {
    let (pod, observed) = (view.desired.pods.get(uid), view.observed_pods.get(uid));
    pod.is_none_or(|pod| !pod.terminal)
        || observed.is_some_and(|pod| pod.all().any(crate::pod::observed::is_running))
}
