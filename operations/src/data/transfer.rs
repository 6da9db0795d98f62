//! Follows the copies that a server makes.

use std::time::Duration;

use http::Method;
use serde::Deserialize as _;
use serde::de::DeserializeOwned;
use serde_json::Value;
use skiff_api::protocol;
use skiff_backup::claim::Written;
use skiff_client::{ByteStream, ClientError, Request};
use tokio::time::timeout;

use super::{DataFailure, Session};
use crate::{Copied, Error, Progress};

/// Maximum time between two chunks of a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// Maximum length of a line of a response. One holds all objects of a backup.
const LINE_BYTES_MAX: usize = 2 << 30;
/// Timeout for the start of a response. A node may first make a temporary copy of a large volume.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// A request for the data of a volume, without its source and its target.
#[must_use]
pub fn request() -> Request {
    Request { timeout: RESPONSE_TIMEOUT, ..Request::new(Method::POST, protocol::VOLUME_DATA) }
}

/// The next chunk of a long response.
///
/// # Errors
/// If the response fails or stalls.
pub async fn next_chunk(stream: &mut ByteStream) -> Result<Option<bytes::Bytes>, ClientError> {
    let waited = timeout(IDLE_TIMEOUT, stream.next()).await;
    waited.map_err(|_| ClientError::BodyStalled(IDLE_TIMEOUT))?
}

impl Session {
    /// Has a server copy between `pv/NAME` and `s3://…`, or between two volumes.
    ///
    /// # Errors
    /// If the copy fails.
    pub async fn copy(&self, from: &str, to: &str) -> Result<Written, Error> {
        let request = request().query("to", to).query("from", from);
        let stream = self.client.stream(request.query("progress", "true")).await?;
        let result = self.follow(stream, "taken").await?;
        Ok(serde_json::from_value(result).map_err(ClientError::Decode)?)
    }

    /// Sends a request whose response reports its progress, and returns its result.
    pub(crate) async fn perform<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        let stream = self.client.stream(request).await?;
        let mut line = match self.follow(stream, "result").await {
            Err(Error::Request(ClientError::Status(status))) => {
                return Err(DataFailure::Reported(status.message).into());
            }
            line => line?,
        };
        let result = line.get_mut("result").map(Value::take).unwrap_or_default();
        Ok(serde_json::from_value(result).map_err(ClientError::Decode)?)
    }

    /// Passes on a server's reports, one on each line, and returns the line that has the field `result`.
    async fn follow(&self, mut stream: ByteStream, result: &str) -> Result<Value, Error> {
        let mut buffer = Vec::new();
        while let Some(chunk) = next_chunk(&mut stream).await? {
            for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
                buffer.extend_from_slice(piece);
                if buffer.len() > LINE_BYTES_MAX {
                    return Err(ClientError::BodyTooLarge(LINE_BYTES_MAX).into());
                }
                if !piece.ends_with(b"\n") {
                    continue;
                }
                let line: Value = serde_json::from_slice(&buffer).map_err(ClientError::Decode)?;
                buffer.clear();
                if line.get(result).is_some() {
                    return Ok(line);
                }
                if let Some(status) = line.get("error") {
                    let status = serde_json::from_value(status.clone());
                    return Err(ClientError::Status(status.map_err(ClientError::Decode)?).into());
                }
                self.report(&line);
            }
        }
        Err(DataFailure::ServerStopped.into())
    }

    pub(super) fn report(&self, report: &Value) {
        let copied = Copied::deserialize(report).unwrap_or_default();
        (self.observer)(Progress::Copied(copied));
    }
}
