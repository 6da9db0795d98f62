//! Downloads an object. An interrupted download resumes where it stopped, but only from the same version of the object.

use std::io;
use std::sync::Arc;

use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http::{HeaderMap, Method, StatusCode};

use super::failure::AttemptError;
use super::retry::Retries;
use super::{S3Object, call, header, next_chunk};

const REPLACED: &str = "the object was replaced during the download; run the command again";

struct Download {
    object: Arc<S3Object>,
    body: BodyDataStream,
    etag: Option<String>,
    size: Option<u64>,
    received: u64,
}

impl S3Object {
    /// Streams the object's content, and returns its size if S3 reports it. An incomplete stream ends with an error.
    pub(crate) async fn get(
        self: Arc<Self>,
    ) -> io::Result<(BoxStream<'static, io::Result<Bytes>>, Option<u64>)> {
        let mut download = Download {
            object: self,
            body: Body::empty().into_data_stream(),
            etag: None,
            size: None,
            received: 0,
        };
        let opened = download.open(&mut Retries::default()).await;
        opened.map_err(|failure| download.object.error(failure))?;
        let size = download.size;
        let chunks = stream::try_unfold(download, async |mut download| {
            let chunk = download.next().await;
            let chunk = chunk.map_err(|failure| download.object.error(failure))?;
            Ok(chunk.map(|chunk| (chunk, download)))
        });
        Ok((chunks.fuse().boxed(), size))
    }

    /// The last `count` bytes of the object, or all if it has fewer. Empty if there is no object.
    pub(crate) async fn last_bytes(&self, count: usize) -> io::Result<Vec<u8>> {
        let mut get = call(Method::GET, "");
        get.headers.push(("range", format!("bytes=-{count}")));
        match self.fetch(&get, count).await {
            // No range of an empty object can be satisfied.
            Err(failure) if matches!(failure.status, 404 | 416) => Ok(Vec::new()),
            fetched => fetched.map_err(|failure| self.error(failure)),
        }
    }
}

impl Download {
    async fn next(&mut self) -> Result<Option<Bytes>, AttemptError> {
        let mut retries = Retries::default();
        while self.size != Some(self.received) {
            let failure = match next_chunk(&mut self.body).await {
                Ok(Some(chunk)) => {
                    self.received += chunk.len() as u64;
                    return Ok(Some(chunk));
                }
                Ok(None) if self.size.is_none() => break,
                Ok(None) => AttemptError::transient("the download ended early"),
                Err(failure) => failure,
            };
            // Without an ETag, a resumed download could return a different version.
            if self.etag.is_none() {
                return Err(failure);
            }
            self.object.back_off(&mut retries, failure).await?;
            self.open(&mut retries).await?;
        }
        Ok(None)
    }

    async fn open(&mut self, retries: &mut Retries) -> Result<(), AttemptError> {
        let mut get = call(Method::GET, "");
        if let Some(etag) = self.etag.clone()
            && self.received > 0
        {
            let range = format!("bytes={}-", self.received);
            get.headers = vec![("if-match", etag), ("range", range)];
        }
        let (head, body) = loop {
            match self.object.send(&get).await {
                Ok(response) => break response.into_parts(),
                Err(failure) if failure.status == StatusCode::PRECONDITION_FAILED.as_u16() => {
                    return Err(AttemptError::permanent(REPLACED));
                }
                Err(failure) => self.object.back_off(retries, failure).await?,
            }
        };
        if self.received == 0 {
            self.etag = header(&head.headers, "etag").map(str::to_owned);
            self.size = header(&head.headers, "content-length").and_then(|size| size.parse().ok());
        } else {
            check_resumed(&head.headers, self.etag.as_deref(), self.received)
                .map_err(AttemptError::permanent)?;
        }
        self.body = body.into_data_stream();
        Ok(())
    }
}

/// Verifies a resumed response, because a server or proxy may ignore `If-Match` or `Range`.
fn check_resumed(headers: &HeaderMap, etag: Option<&str>, from: u64) -> Result<(), &'static str> {
    if header(headers, "etag") != etag {
        return Err(REPLACED);
    }
    let range = header(headers, "content-range").unwrap_or_default();
    if range.starts_with(&format!("bytes {from}-")) {
        Ok(())
    } else {
        Err("the download was interrupted, and the server does not support resuming it with Range")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rest_of_the_same_version_is_taken() {
        let cases = [
            ("v1", "bytes 10-99/100", true),
            ("v2", "bytes 10-99/100", false),
            ("v1", "bytes 100-199/200", false),
            ("v1", "", false),
        ];
        for (etag, range, is_taken) in cases {
            let mut headers = HeaderMap::new();
            headers.insert("etag", etag.parse().unwrap());
            headers.insert("content-range", range.parse().unwrap());
            let checked = check_resumed(&headers, Some("v1"), 10);
            assert_eq!(checked.is_ok(), is_taken, "{etag} {range}");
        }
    }
}
