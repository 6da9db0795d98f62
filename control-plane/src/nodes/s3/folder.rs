//! Small objects under a common prefix, each read or written with one request. A listing is complete or an error, because
//! callers decide from it what to delete.

use std::io;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::Method;
use md5::{Digest as _, Md5};

use super::failure::AttemptError;
use super::sigv4::{Call, Payload, encode};
use super::{S3Object, Settings, call, xml};
use crate::http::progress::Progress;

/// Size limit of a page of a listing, which has up to 1,000 keys.
const PAGE_MAX: usize = 4 << 20;
/// Maximum number of pages in a listing.
const PAGES_MAX: usize = 3000;

/// The objects below `s3://BUCKET[/PREFIX]`. A clone has its own connection.
#[derive(Clone)]
pub(crate) struct Folder {
    /// Its URL is set for each request.
    object: S3Object,
    /// The bucket's URL, with a final slash.
    bucket_url: String,
    /// Empty, or with a final slash.
    prefix: String,
}

impl Folder {
    pub(crate) fn at(
        location: &str,
        settings: impl Fn() -> Settings + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let path = format!("{}/", location.strip_prefix("s3://").unwrap_or_default());
        let (bucket, prefix) = path.split_once('/').unwrap_or_default();
        let object = S3Object::at(&format!("s3://{bucket}/-"), settings, Progress::new())?;
        let object = Arc::into_inner(object).ok_or(io::ErrorKind::Other)?;
        Ok(Self {
            bucket_url: object.url.trim_end_matches('-').into(),
            object,
            prefix: prefix.into(),
        })
    }

    /// The progress of the current request.
    pub(crate) fn progress(&self) -> Progress {
        self.object.progress.clone()
    }

    fn select(&mut self, name: &str) {
        let key = encode(&format!("{}{name}", self.prefix)).replace("%2F", "/");
        self.object.url = format!("{}{key}", self.bucket_url);
    }

    fn error(&self, failure: AttemptError) -> io::Error {
        let kind = match (failure.status, &*failure.code) {
            (404, "NoSuchKey") => io::ErrorKind::NotFound,
            (416, _) => io::ErrorKind::InvalidData,
            (507, _) => io::ErrorKind::StorageFull,
            (_, code) if code.ends_with("QuotaExceeded") => io::ErrorKind::StorageFull,
            _ => io::ErrorKind::Other,
        };
        io::Error::new(kind, self.object.error(failure))
    }

    /// Reads an object, or the part with the given offset and length.
    pub(crate) async fn get(
        &mut self,
        name: &str,
        part: Option<(u64, u64)>,
        bytes_max: usize,
    ) -> io::Result<Vec<u8>> {
        self.select(name);
        let mut get = call(Method::GET, "");
        let range = |(offset, length): (u64, u64)| {
            format!("bytes={offset}-{}", offset.saturating_add(length.saturating_sub(1)))
        };
        get.headers.extend(part.map(|part| ("range", range(part))));
        self.fetch(&get, bytes_max).await
    }

    async fn fetch(&self, get: &Call, bytes_max: usize) -> io::Result<Vec<u8>> {
        let fetched = self.object.fetch(get, bytes_max).await;
        fetched.map_err(|failure| self.error(failure))
    }

    pub(crate) async fn put(&mut self, name: &str, bytes: Bytes) -> io::Result<()> {
        self.select(name);
        let hash = move || (STANDARD.encode(Md5::digest(&bytes)), Payload::from(bytes));
        let (md5, body) = tokio::task::spawn_blocking(hash).await?;
        let mut put = call(Method::PUT, "");
        put.headers.push(("content-md5", md5));
        (put.body, put.position) = (body, Some(0));
        self.object.exchange(&put).await.map(drop).map_err(|failure| self.error(failure))
    }

    /// Removes an object if it exists. Fails with `ReadOnlyFilesystem` if the bucket is append-only.
    pub(crate) async fn remove(&mut self, name: &str) -> io::Result<()> {
        self.select(name);
        match self.object.exchange(&call(Method::DELETE, "")).await {
            Err(failure) if failure.is_forbidden() => Err(io::Error::new(
                io::ErrorKind::ReadOnlyFilesystem,
                format!("the bucket refuses deletions: {}", self.error(failure)),
            )),
            Err(failure) if failure.code != "NoSuchKey" => Err(self.error(failure)),
            _ => Ok(()),
        }
    }

    /// Calls `found` with the name and size of each object below `directory`.
    pub(crate) async fn list(
        &mut self,
        directory: &str,
        mut found: impl FnMut(&str, u64),
    ) -> io::Result<()> {
        self.object.url.clone_from(&self.bucket_url);
        let query =
            format!("list-type=2&prefix={}", encode(&format!("{}{directory}/", self.prefix)));
        let mut get = call(Method::GET, &query);
        get.expects = "</ListBucketResult>";
        for _ in 0..PAGES_MAX {
            let page = self.fetch(&get, PAGE_MAX).await?;
            let next = parse_page(&String::from_utf8_lossy(&page), &self.prefix, &mut found);
            match next.ok_or_else(|| self.object.error("the listing is malformed"))? {
                Some(token) => get.query = format!("continuation-token={}&{query}", encode(&token)),
                None => return Ok(()),
            }
        }
        Err(self.object.error("the listing is too long"))
    }
}

/// Returns the token of the next page, if there is one. `None` if the page is malformed.
fn parse_page(
    page: &str,
    prefix: &str,
    found: &mut dyn FnMut(&str, u64),
) -> Option<Option<String>> {
    for object in page.split("<Contents>").skip(1) {
        found(
            xml::element(object, "Key")?.strip_prefix(prefix)?,
            xml::element(object, "Size")?.parse().ok()?,
        );
    }
    if xml::element(page, "IsTruncated")?.parse().ok()? {
        xml::element(page, "NextContinuationToken").map(Some)
    } else {
        Some(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_ends_only_where_the_server_says_so() {
        let object = "<Contents><Key>a&amp;b/keys/1</Key><Size>7</Size></Contents>";
        let cases = [
            ("<IsTruncated>false</IsTruncated>", Some(None)),
            (
                "<IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>",
                Some(Some("t".to_owned())),
            ),
            ("<IsTruncated>true</IsTruncated>", None),
            ("", None),
            (
                "<Contents><Key>other/1</Key><Size>7</Size></Contents><IsTruncated>false</IsTruncated>",
                None,
            ),
        ];
        for (rest, expected) in cases {
            let mut names = Vec::new();
            let next = parse_page(&format!("{object}{rest}"), "a&b/", &mut |name, size| {
                names.push(format!("{name} {size}"))
            });
            assert_eq!((next, names), (expected, vec!["keys/1 7".to_owned()]), "{rest}");
        }
    }
}
