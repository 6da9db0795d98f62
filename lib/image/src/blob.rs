//! Hashes and streams the bytes of blobs.

use std::fs::File;
use std::io::{self, Read, Seek as _};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use ring::digest::{Context, SHA256};
use skiff_api::image::record::{BYTES_MAX, Blob, Digest, Invalid};
use tokio::io::{AsyncWriteExt as _, BufWriter};

/// Large enough to make the handover between threads cheap.
const CHUNK_BYTES: usize = 256 << 10;

/// Bytes that are read by blocking.
pub type Reader = Box<dyn Read + Send>;
/// Bytes that are read asynchronously.
pub type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// The digest of some bytes.
#[must_use]
pub fn digest(bytes: &[u8]) -> Digest {
    let mut hash = Context::new(&SHA256);
    hash.update(bytes);
    finish(hash)
}

fn finish(hash: Context) -> Digest {
    <[u8; 32]>::try_from(hash.finish().as_ref()).unwrap_or_default().into()
}

/// Decompresses a blob. Reading fails, at the latest at the end, if the bytes are not those of `blob`.
pub(crate) fn unpack(compressed: File, blob: &Blob) -> io::Result<Reader> {
    Ok(Box::new(Verified {
        bytes: Box::new(zstd::Decoder::new(compressed)?),
        hash: Context::new(&SHA256),
        digest: blob.digest.clone(),
        bytes_left: blob.size,
    }))
}

struct Verified {
    bytes: Reader,
    hash: Context,
    digest: Digest,
    bytes_left: u64,
}

impl Read for Verified {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let wrong = || invalid(format!("the data does not match the digest {}", self.digest));
        let count = self.bytes.read(into)?;
        self.hash.update(into.get(..count).unwrap_or_default());
        self.bytes_left = self.bytes_left.checked_sub(count as u64).ok_or_else(wrong)?;
        let has_ended = count == 0 && !into.is_empty();
        if has_ended && (self.bytes_left > 0 || finish(self.hash.clone()) != self.digest) {
            return Err(wrong());
        }
        Ok(count)
    }
}

pub(crate) fn invalid(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Runs blocking work on another thread.
///
/// # Errors
/// Those of `work`.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Streams a reader without blocking.
#[must_use]
pub fn chunks(reader: Reader) -> Chunks {
    let next = |mut reader: Reader| {
        blocking(move || {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let count = reader.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
            Ok((count > 0).then(|| (chunk.into(), reader)))
        })
    };
    stream::try_unfold(reader, next).boxed()
}

/// Writes a stream to a file without blocking, and rewinds the file.
///
/// # Errors
/// If either fails, or the stream is larger than any image.
pub async fn spool(mut from: Chunks, to: File) -> io::Result<File> {
    let mut to = BufWriter::with_capacity(CHUNK_BYTES, tokio::fs::File::from_std(to));
    let mut written = 0;
    while let Some(chunk) = from.try_next().await? {
        written += chunk.len() as u64;
        if written > BYTES_MAX {
            return Err(invalid(Invalid::Size));
        }
        to.write_all(&chunk).await?;
    }
    to.flush().await?;
    let mut file = to.into_inner().into_std().await;
    file.rewind()?;
    Ok(file)
}
