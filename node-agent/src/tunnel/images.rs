//! Handles the servers' requests below `/images`.

use std::io;

use futures_util::{StreamExt as _, TryStreamExt as _};
use http::Request;
use http_body_util::{BodyExt as _, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use serde_json::{Value, json};
use skiff_api::image::record::{Blob, Digest, Outcome, Record};
use skiff_api::{Reason, Status};
use skiff_image::{Chunks, Store};
use skiff_util::Chain;

use super::Tunnel;
use super::router::{TunnelResponse, json_response};
use crate::images::Copies;
use crate::runtime::{RuntimeError, RuntimeOperation};

/// More than the record of an image with the most layers.
const REQUEST_BYTES_MAX: usize = 64 << 10;

impl Tunnel {
    pub(super) async fn image(
        &self,
        path: &[&str],
        request: Request<Incoming>,
    ) -> Result<TunnelResponse, Status> {
        let result = match (request.method().as_str(), path) {
            ("GET", ["blobs", digest]) => self.send_blob(digest).await,
            ("GET", [name]) => self.has_image(name).await.map(respond),
            ("POST", []) => self.load_archive(request.into_body()).await.map(respond),
            ("POST", ["blobs", digest, size]) => {
                self.receive_blob(digest, size, request.into_body()).await.map(respond)
            }
            ("POST", [verb]) => self.image_call(verb, request.into_body()).await.map(respond),
            _ => Err(io::ErrorKind::Unsupported.into()),
        };
        result.map_err(|error| {
            let is_unsupported = error.kind() == io::ErrorKind::Unsupported;
            let reason =
                if is_unsupported { Reason::MethodNotAllowed } else { Reason::InternalError };
            Status::failure(reason, Chain(&error).to_string())
        })
    }

    pub(super) fn copies(&self) -> io::Result<&Copies> {
        Ok(self.images.copies.as_deref().ok_or(io::ErrorKind::Unsupported)?)
    }

    /// Whether Docker has an image, whose name is given in hexadecimal.
    async fn has_image(&self, encoded: &str) -> io::Result<Value> {
        let name = hex::decode(encoded).unwrap_or_default();
        let found = self.runtime.image(&String::from_utf8_lossy(&name)).await;
        Ok(found.map_err(io::Error::other)?.is_some().into())
    }

    async fn load_archive(&self, body: Incoming) -> io::Result<Value> {
        let names = self.images.load(chunks(body)).await.map_err(io::Error::other)?;
        Ok(json!(Outcome::Images(names)))
    }

    async fn send_blob(&self, digest: &str) -> io::Result<TunnelResponse> {
        let pieces = self.copies()?.serve(parse(digest)?).await?;
        let unreadable = |source: io::Error| RuntimeError::Unreadable {
            step: RuntimeOperation::Disk,
            source: Box::new(source),
        };
        let frames = pieces.map_ok(Frame::data).map_err(unreadable);
        Ok(TunnelResponse::new(StreamBody::new(frames).boxed_unsync()))
    }

    async fn receive_blob(&self, digest: &str, size: &str, body: Incoming) -> io::Result<Value> {
        let blob = Blob { digest: parse(digest)?, size: size.parse().map_err(io::Error::other)? };
        self.copies()?.put(&blob, chunks(body)).await?;
        Ok(json!(Outcome::Images(Vec::new())))
    }

    async fn image_call(&self, verb: &str, body: Incoming) -> io::Result<Value> {
        let copies = self.copies()?;
        let body = Limited::new(body, REQUEST_BYTES_MAX).collect().await;
        let body = body.map_err(io::Error::other)?.to_bytes();
        let record = || serde_json::from_slice::<Record>(&body);
        match verb {
            "loaded" => Ok(json!(copies.loaded_names().await?)),
            "inspect" => {
                let answer = Box::pin(self.inspect(copies, serde_json::from_slice(&body)?));
                Ok(json!(answer.await?))
            }
            "volumes" => Ok(json!(self.anonymous_volumes(serde_json::from_slice(&body)?).await?)),
            "compose" => {
                let name: String = serde_json::from_slice(&body)?;
                Ok(json!(self.runtime.compose_project(&name).await.map_err(io::Error::other)?))
            }
            "capture" => Ok(json!(copies.capture(serde_json::from_slice(&body)?).await?)),
            "present" => {
                let record = record()?;
                let mut present = copies.on_disk(Store::blobs).await?;
                present.retain(|digest| record.blobs().any(|blob| blob.digest == *digest));
                Ok(json!(present))
            }
            "install" => {
                let record = record()?;
                copies.install(&record).await?;
                self.images.retry_pods();
                Ok(json!(Outcome::Images(vec![record.name])))
            }
            "fetch" => copies.fetch(&record()?).await.map(Value::from),
            "untag" => copies.untag(&record()?).await.map(Value::from),
            "remove" => {
                copies.remove(record()?).await?;
                copies.untag(&record()?).await.map(Value::from)
            }
            _ => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

fn respond(value: Value) -> TunnelResponse {
    json_response(value.to_string())
}

fn parse(digest: &str) -> io::Result<Digest> {
    Digest::try_from(digest.to_owned()).map_err(io::Error::other)
}

fn chunks(body: Incoming) -> Chunks {
    body.into_data_stream().map_err(io::Error::other).boxed()
}
