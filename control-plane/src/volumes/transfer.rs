//! Archives on their way between nodes and buckets. Pieces go on as they come; nothing is kept here.

use std::io;
use std::pin::Pin;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use http::Response;
use serde_json::Value;
use skiff_api::json::{annotation, text};
use skiff_api::volume::TAKEN;
use skiff_api::{Key, Kind, Millis, Status};
use skiff_engine::volume::{chores::Data, copies::COPY_MAX};
use skiff_store::Store;
use tokio::time::timeout;

use super::s3::S3Object;
use crate::nodes::{Caller, Nodes, refusal};

/// A sender that sends nothing for so long is given up.
const STALL: Duration = Duration::from_secs(60);
/// The longest answer of an agent: a number or a time.
const ANSWER_BYTES_MAX: usize = 4096;

/// A tar archive. One that is not whole ends with an error.
pub(super) type Archive = Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>;

/// What reaching the data of volumes needs.
#[derive(Clone)]
pub(super) struct Transfer {
    pub(super) store: Store,
    pub(super) nodes: Nodes,
}

impl Transfer {
    /// Opens the archive at a place.
    pub(super) async fn read(&self, place: &str) -> io::Result<Archive> {
        let Some(name) = place.strip_prefix("pv/") else {
            return S3Object::at(&self.store.state(), place)?
                .get()
                .await
                .map(archive);
        };
        let (_, Data { node, path }) = self.volume(name).await?;
        accepted(&node, self.nodes.get(&node, Caller::Server, &path).await)
            .await
            .map(archive)
    }

    /// Stores an archive at a place. A node tells the time of the backup that it has unpacked.
    pub(super) async fn write(&self, place: &str, archive: Archive) -> io::Result<Option<Millis>> {
        let Some(name) = place.strip_prefix("pv/") else {
            let object = S3Object::at(&self.store.state(), place)?;
            return timeout(COPY_MAX, object.put(archive)).await?.map(|()| None);
        };
        let (volume, data) = self.volume(name).await?;
        if volume.pointer("/spec/claimRef").is_some() || !annotation(&volume, TAKEN).is_empty() {
            return Err(io::Error::other(format!("{place} is not a new copy")));
        }
        let said = timeout(COPY_MAX, self.ask(&data, "import", archive)).await??;
        Ok(Millis::parse(text(&said, "/taken")))
    }

    /// Has a node do something with data. The caller bounds the time.
    pub(super) async fn ask(&self, data: &Data, verb: &str, body: Archive) -> io::Result<Value> {
        let answer = self
            .nodes
            .post(&data.node, &format!("{}/{verb}", data.path), body)
            .await;
        let body = to_bytes(accepted(&data.node, answer).await?, ANSWER_BYTES_MAX).await;
        Ok(serde_json::from_slice(&body.map_err(io::Error::other)?).unwrap_or_default())
    }

    async fn volume(&self, name: &str) -> io::Result<(Value, Data)> {
        // The leader may have made it a moment ago.
        let state = self.store.read().await.map_err(io::Error::other)?;
        let volume = state.get(&Key::cluster(Kind::PersistentVolume, name));
        let volume = volume.map(skiff_api::Object::to_value).unwrap_or_default();
        let data = Data::of(&volume).ok_or_else(|| {
            io::Error::other(format!("pv/{name} is not a directory that Skiff has made"))
        })?;
        Ok((volume, data))
    }
}

async fn accepted(node: &str, answer: Result<Response<Body>, Status>) -> io::Result<Body> {
    let answer = answer.map_err(|status| io::Error::other(status.message))?;
    if answer.status().is_success() {
        return Ok(answer.into_body());
    }
    Err(io::Error::other(format!(
        "node {node}: {}",
        refusal(answer).await.message
    )))
}

/// The archive in a body.
pub(super) fn archive(body: Body) -> Archive {
    let pieces = stream::try_unfold(body.into_data_stream(), async |mut body| {
        let piece = timeout(STALL, body.next()).await?.transpose();
        let piece =
            piece.map_err(|error| io::Error::other(format!("the archive broke off: {error}")))?;
        Ok(piece.map(|piece| (piece, body)))
    });
    pieces.fuse().boxed()
}
