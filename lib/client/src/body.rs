//! Response bodies: collected up to a size limit, or streamed by chunk or by line.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::time::timeout;

use crate::error::ClientError;

/// Size limit of a collected body. A page of 500 maximum-size objects would exceed it, but such objects are rare.
pub const BODY_MAX: usize = 256 << 20;

/// Size limit of an error body.
pub(crate) const ERROR_BODY_MAX: usize = 4 << 20;

/// Length limit of one line in a streamed body. A watch event holds one object of at most 3 MB.
pub const LINE_MAX: usize = 16 << 20;

/// Idle timeout while collecting a body.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads a whole body, up to `limit` bytes.
pub(crate) async fn collect(mut body: Incoming, limit: usize) -> Result<Bytes, ClientError> {
    let mut collected = BytesMut::new();
    loop {
        let frame = timeout(IDLE_TIMEOUT, body.frame())
            .await
            .map_err(|_| ClientError::BodyStalled(IDLE_TIMEOUT))?;
        let Some(frame) = frame else {
            return Ok(collected.freeze());
        };
        if let Ok(data) = frame.map_err(ClientError::Body)?.into_data() {
            if collected.len() + data.len() > limit {
                return Err(ClientError::BodyTooLarge(limit));
            }
            collected.extend_from_slice(&data);
        }
    }
}

/// A streamed response body, possibly endless.
#[derive(Debug)]
pub struct ByteStream(Incoming);

impl ByteStream {
    pub(crate) fn new(body: Incoming) -> Self {
        Self(body)
    }

    /// Returns the next chunk, or `None` at the end. Cancel-safe.
    ///
    /// # Errors
    /// [`ClientError::Body`] if the stream is interrupted.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        while let Some(frame) = self.0.frame().await {
            if let Ok(data) = frame.map_err(ClientError::Body)?.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// Converts the stream into a line reader.
    #[must_use]
    pub fn lines(self) -> Lines {
        Lines { stream: self, buffer: BytesMut::new(), searched: 0, ended: false }
    }
}

/// A body that is read line by line.
#[derive(Debug)]
pub struct Lines {
    stream: ByteStream,
    buffer: BytesMut,
    /// Number of buffered bytes already searched for a newline.
    searched: usize,
    ended: bool,
}

impl Lines {
    /// Returns the next line without its newline, or `None` at the end. Cancel-safe.
    ///
    /// # Errors
    /// [`ClientError::Body`] if the stream is interrupted, [`ClientError::BodyTooLarge`] if a line is longer than
    /// [`LINE_MAX`].
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            if let Some(line) = self.take_line() {
                return Ok(Some(line));
            }
            if self.ended {
                let rest = self.buffer.split().freeze();
                return Ok((!rest.is_empty()).then_some(rest));
            }
            if self.buffer.len() > LINE_MAX {
                return Err(ClientError::BodyTooLarge(LINE_MAX));
            }
            match self.stream.next().await? {
                Some(data) => self.buffer.extend_from_slice(&data),
                None => self.ended = true,
            }
        }
    }

    fn take_line(&mut self) -> Option<Bytes> {
        let unsearched = self.buffer.get(self.searched..)?;
        let Some(at) = unsearched.iter().position(|byte| *byte == b'\n') else {
            self.searched = self.buffer.len();
            return None;
        };
        let line = self.buffer.split_to(self.searched + at).freeze();
        self.buffer.advance(1);
        self.searched = 0;
        Some(line)
    }
}
