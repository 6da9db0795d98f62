//! Lets blocking code read a stream.

use std::io::{self, Read};

use bytes::Bytes;
use futures_util::StreamExt as _;
use tokio::runtime::Handle;

use super::Archive;

/// Adapts an async stream of archive chunks to `Read`, for use on a blocking thread.
pub(crate) struct BlockingArchiveReader {
    archive: Archive,
    /// The unread part of the current chunk.
    rest: Bytes,
    runtime: Handle,
}

impl BlockingArchiveReader {
    pub(crate) fn new(archive: Archive) -> Self {
        Self { archive: archive.fuse().boxed(), rest: Bytes::new(), runtime: Handle::current() }
    }
}

impl Read for BlockingArchiveReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.runtime.block_on(self.archive.next()) {
                Some(chunk) => self.rest = chunk?,
                None => return Ok(0),
            }
        }
        let count = self.rest.as_ref().read(into)?;
        drop(self.rest.split_to(count));
        Ok(count)
    }
}
