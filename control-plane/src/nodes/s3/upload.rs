//! Multipart upload of an object. The object is replaced only after all parts have arrived. A failed or dropped upload
//! is aborted, because stored parts cost money.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use http::Method;
use md5::{Digest as _, Md5};
use tokio::io::AsyncReadExt as _;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_util::io::StreamReader;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::failure::AttemptError;
use super::sigv4::{Payload, encode};
use super::{S3Object, call, header, xml};

const MIB: u64 = 1 << 20;
/// S3's limit on the number of parts.
const PARTS_MAX: u64 = 10_000;
/// Minimum part size. S3 requires at least 5 MiB.
const PART_MIN: u64 = 8 * MIB;
/// Maximum part size. One part at a time is held in memory.
const PART_MAX: u64 = 256 * MIB;
/// Part size for content of unknown size, which allows up to 468 GiB.
const PART_UNKNOWN: u64 = 48 * MIB;
/// Maximum length of a part's ETag.
const ETAG_MAX: usize = 256;
/// How long S3 may take to assemble the parts before it responds.
const COMPLETE_TIMEOUT: Duration = Duration::from_secs(900);
/// How long a failed upload waits for S3 to abort it before the failure is reported.
const ABORT_WAIT: Duration = Duration::from_secs(5);
/// Metadata header with a random value that distinguishes this upload's object from an earlier one.
const MARKER: &str = "x-amz-meta-skiff-upload";

/// The uploads of this process that are neither completed nor aborted.
static OPEN: LazyLock<TaskTracker> = LazyLock::new(TaskTracker::new);

/// Waits until all multipart uploads are completed or aborted. A stopping server calls this to give the aborts of its
/// cancelled uploads time to reach S3.
pub(crate) async fn uploads_ended() {
    OPEN.close();
    OPEN.wait().await;
}

/// Spawns a task that cleans up after a cancelled transfer, so that [`uploads_ended`] waits for it too.
pub(crate) fn spawn_tracked(task: impl Future<Output = ()> + Send + 'static) {
    OPEN.spawn(task);
}

/// Chooses the part size of an upload. All parts but the last have the same size, as Cloudflare R2 requires. Where
/// possible, the size allows for content twice as large as expected. `None` if the content is too large.
fn part_size(expected: Option<u64>) -> Option<u64> {
    let Some(expected) = expected else {
        return Some(PART_UNKNOWN);
    };
    let size = expected.div_ceil(PARTS_MAX / 2).next_multiple_of(MIB);
    (expected <= PART_MAX * PARTS_MAX).then_some(size.clamp(PART_MIN, PART_MAX))
}

/// A multipart upload in progress.
struct Upload {
    object: Arc<S3Object>,
    /// The query string `uploadId=ID`.
    query: String,
    marker: String,
    /// Present until the upload is completed or aborted.
    open: Option<TaskTrackerToken>,
}

impl S3Object {
    /// Uploads the object, replacing any existing one. `expected` is the approximate size of the content.
    pub(crate) async fn put(
        self: Arc<Self>,
        content: BoxStream<'static, io::Result<Bytes>>,
        expected: Option<u64>,
    ) -> io::Result<()> {
        let part_size = part_size(expected).ok_or_else(|| {
            let limit = (PART_MAX * PARTS_MAX) >> 30;
            self.error(format!("the data is larger than {limit} GiB, the limit of one object"))
        })?;
        let mut upload = Upload::create(self).await?;
        let done = upload.send(content, part_size).await;
        if done.is_ok() {
            upload.open = None;
        } else if let Some(aborting) = upload.abort() {
            drop(timeout(ABORT_WAIT, aborting).await);
        }
        done
    }
}

impl Upload {
    async fn create(object: Arc<S3Object>) -> io::Result<Self> {
        let marker = hex::encode(rand::random::<[u8; 16]>());
        let mut create = call(Method::POST, "uploads=");
        create.headers.push((MARKER, marker.clone()));
        let created = object.exchange(&create).await;
        let created = created.map_err(|failure| object.error(failure))?;
        let id = xml::element(created.body(), "UploadId")
            .ok_or_else(|| object.error("the response has no UploadId; is this an S3 endpoint?"))?;
        Ok(Self {
            object,
            query: format!("uploadId={}", encode(&id)),
            marker,
            open: Some(OPEN.token()),
        })
    }

    async fn send(
        &self,
        content: BoxStream<'static, io::Result<Bytes>>,
        part_size: u64,
    ) -> io::Result<()> {
        let (mut content, mut parts) = (StreamReader::new(content), String::new());
        let failed = |failure| self.object.error(failure);
        for number in 1.. {
            let mut part = Vec::with_capacity(part_size.try_into().unwrap_or_default());
            (&mut content).take(part_size).read_to_end(&mut part).await?;
            let is_last = (part.len() as u64) < part_size;
            // An upload needs at least one part, even if it is empty.
            if part.is_empty() && number > 1 {
                break;
            }
            if number > PARTS_MAX {
                return Err(self.object.error(format!(
                    "the data outgrew {PARTS_MAX} parts of {} MiB during the upload; run the command again",
                    part_size / MIB
                )));
            }
            let etag = self.put_part(number, (number - 1) * part_size, part).await;
            let etag = xml::escape(&etag.map_err(failed)?);
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
            if is_last {
                break;
            }
        }
        self.complete(&parts).await.map_err(failed)
    }

    /// Uploads one part and returns its ETag.
    async fn put_part(
        &self,
        number: u64,
        position: u64,
        part: Vec<u8>,
    ) -> Result<String, AttemptError> {
        let hash = move || {
            let md5 = STANDARD.encode(Md5::digest(&part));
            (md5, Payload::from(Bytes::from(part)))
        };
        let (md5, body) = spawn_blocking(hash).await.map_err(AttemptError::permanent)?;
        let mut put = call(Method::PUT, format!("partNumber={number}&{}", self.query));
        // Buckets with Object Lock require this header.
        put.headers.push(("content-md5", md5));
        (put.body, put.position) = (body, Some(position));
        let response = self.object.exchange(&put).await?;
        header(response.headers(), "etag")
            .filter(|etag| etag.len() <= ETAG_MAX)
            .map(str::to_owned)
            .ok_or_else(|| AttemptError::permanent("the response has no ETag"))
    }

    async fn complete(&self, parts: &str) -> Result<(), AttemptError> {
        let list = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let mut complete = call(Method::POST, &self.query);
        complete.body = Bytes::from(list).into();
        complete.idle_max = COMPLETE_TIMEOUT;
        complete.expects = "</CompleteMultipartUploadResult>";
        match self.object.exchange(&complete).await {
            // An attempt whose response was lost may have completed the upload.
            Err(failure) if failure.code == "NoSuchUpload" && self.is_stored().await => Ok(()),
            completed => completed.map(drop),
        }
    }

    async fn is_stored(&self) -> bool {
        let head = self.object.exchange(&call(Method::HEAD, "")).await;
        head.is_ok_and(|head| header(head.headers(), MARKER) == Some(&self.marker))
    }

    /// Aborts the upload in a background task, unless it is already completed or aborted.
    fn abort(&mut self) -> Option<tokio::task::JoinHandle<()>> {
        let (open, object) = (self.open.take()?, Arc::clone(&self.object));
        let abort = call(Method::DELETE, &self.query);
        Some(Handle::try_current().ok()?.spawn(async move {
            if let Err(failure) = object.exchange(&abort).await
                && failure.code != "NoSuchUpload"
            {
                tracing::warn!(url = object.url, %failure, "cannot abort an S3 upload; its parts stay in the bucket");
            }
            drop(open);
        }))
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        drop(self.abort());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_part_size_fits_the_content_into_ten_thousand_parts() {
        const GIB: u64 = 1 << 30;
        let cases = [
            (None, Some(48)),
            (Some(0), Some(8)),
            (Some(39 * GIB), Some(8)),
            (Some(100 * GIB), Some(21)),
            (Some(1000 * GIB), Some(205)),
            (Some(2500 * GIB), Some(256)),
            (Some(2500 * GIB + 1), None),
            (Some(u64::MAX), None),
        ];
        for (expected, mib) in cases {
            assert_eq!(part_size(expected), mib.map(|mib| mib * MIB), "{expected:?}");
        }
    }
}
