//! One object of an S3 bucket. Only servers know the bucket's keys. An upload goes in parts, and replaces the
//! object only when all of them are there.

use std::io;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, Response};
use skiff_api::{Key, Kind, json};
use skiff_engine::State;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;
use tokio_util::io::StreamReader;

use super::sigv4::{Signer, encode};
use super::transfer::Archive;
use crate::https::{Https, roots};

/// The Secret in `kube-system` with the endpoint and the keys.
const SECRET: &str = "skiff-s3";
/// The size of the first parts. It is added after each thousand, so that 430 GiB fit into [`PARTS_MAX`].
const PART: usize = 8 << 20;
/// S3's limit.
const PARTS_MAX: usize = 10_000;
/// Attempts at each part: S3 fails some requests as a matter of course.
const ATTEMPTS: usize = 3;
/// How long a request may take, the upload of a part included.
const REQUEST_MAX: Duration = Duration::from_secs(600);
/// The longest answer in XML.
const XML_MAX: usize = 64 << 10;
/// The longest ETag of a part.
const ETAG_MAX: usize = 256;

pub(super) struct S3Object {
    address: String,
    signer: Signer,
    https: Https,
}

impl S3Object {
    /// The object at `s3://BUCKET/KEY`.
    pub(super) fn at(state: &State, place: &str) -> io::Result<Self> {
        let path = place
            .strip_prefix("s3://")
            .filter(|path| path.contains('/') && !path.split('/').any(str::is_empty));
        let path = path.ok_or_else(|| {
            io::Error::other(format!("{place} is not of the form s3://BUCKET/KEY"))
        })?;
        let secret = state.get(&Key::new(Kind::Secret, "kube-system", SECRET));
        let secret = secret.map(skiff_api::Object::to_value).unwrap_or_default();
        let setting = |name: &str| {
            let bytes = STANDARD
                .decode(json::at(&secret, "/data").get(name)?.as_str()?)
                .ok()?;
            Some(String::from_utf8_lossy(&bytes).trim().to_owned())
        };
        let needed = |name| {
            setting(name).ok_or_else(|| {
                io::Error::other(format!(
                    "a bucket needs {name} in the Secret {SECRET} of kube-system"
                ))
            })
        };
        let region = setting("AWS_REGION").unwrap_or_else(|| "us-east-1".into());
        let endpoint = setting("AWS_ENDPOINT_URL")
            .unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let roots = roots(setting("ca.crt").as_deref())
            .ok_or_else(|| io::Error::other("the bucket's ca.crt is not PEM"))?;
        Ok(Self {
            address: format!(
                "{}/{}",
                endpoint.trim_end_matches('/'),
                encode(path).replace("%2F", "/")
            ),
            signer: Signer {
                key_id: needed("AWS_ACCESS_KEY_ID")?,
                secret: needed("AWS_SECRET_ACCESS_KEY")?,
                region,
            },
            https: Https::new(roots).map_err(io::Error::other)?,
        })
    }

    pub(super) async fn get(self) -> io::Result<Body> {
        Ok(self.send(Method::GET, "", Bytes::new()).await?.into_body())
    }

    pub(super) async fn put(&self, archive: Archive) -> io::Result<()> {
        let begun = xml(self.send(Method::POST, "?uploads=", Bytes::new()).await?).await?;
        let id =
            element(&begun, "UploadId").ok_or_else(|| self.failed("the answer has no UploadId"))?;
        let upload = format!("uploadId={}", encode(id));
        let done = self.upload(&upload, archive).await;
        if done.is_err()
            && let Err(error) = self
                .send(Method::DELETE, &format!("?{upload}"), Bytes::new())
                .await
        {
            tracing::warn!(%error, "the parts of a failed upload stay in the bucket");
        }
        done
    }

    async fn upload(&self, upload: &str, archive: Archive) -> io::Result<()> {
        let (mut archive, mut parts) = (StreamReader::new(archive), String::new());
        for number in 1..=PARTS_MAX {
            let size = PART * (1 + number / 1000);
            let mut part = Vec::with_capacity(size);
            if (&mut archive)
                .take(size as u64)
                .read_to_end(&mut part)
                .await?
                == 0
            {
                return self.complete(upload, &parts).await;
            }
            let tag = self
                .put_part(&format!("?partNumber={number}&{upload}"), part.into())
                .await?;
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>");
        }
        Err(self.failed("the volume is too large for one object"))
    }

    async fn put_part(&self, query: &str, part: Bytes) -> io::Result<String> {
        let mut attempt = 1;
        let answer = loop {
            match self.send(Method::PUT, query, part.clone()).await {
                Err(_) if attempt < ATTEMPTS => attempt += 1,
                answer => break answer?,
            }
        };
        let tag = answer
            .headers()
            .get("etag")
            .and_then(|tag| tag.to_str().ok());
        tag.filter(|tag| tag.len() <= ETAG_MAX)
            .map(str::to_owned)
            .ok_or_else(|| self.failed("the answer has no ETag"))
    }

    async fn complete(&self, upload: &str, parts: &str) -> io::Result<()> {
        let list = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let said = xml(self
            .send(Method::POST, &format!("?{upload}"), list.into())
            .await?)
        .await?;
        // This request can fail with the status 200.
        if said.contains("<CompleteMultipartUploadResult") {
            return Ok(());
        }
        Err(self.failed(element(&said, "Code").unwrap_or("the upload was not completed")))
    }

    async fn send(&self, method: Method, query: &str, body: Bytes) -> io::Result<Response<Body>> {
        let (address, now) = (
            format!("{}{query}", self.address),
            jiff::Timestamp::now().into(),
        );
        let request = self
            .signer
            .request(method, &address, body, now)
            .map_err(|error| self.failed(error))?;
        let answer = timeout(REQUEST_MAX, self.https.open(request)).await?;
        let answer = answer.map_err(|error| self.failed(error))?.map(Body::new);
        let status = answer.status();
        if status.is_success() {
            return Ok(answer);
        }
        let said = xml(answer).await?;
        Err(self.failed(format!("{status} {}", element(&said, "Code").unwrap_or(""))))
    }

    fn failed(&self, why: impl std::fmt::Display) -> io::Error {
        io::Error::other(format!("{}: {why}", self.address))
    }
}

async fn xml(answer: Response<Body>) -> io::Result<String> {
    let body = timeout(REQUEST_MAX, to_bytes(answer.into_body(), XML_MAX)).await?;
    Ok(String::from_utf8_lossy(&body.map_err(io::Error::other)?).into())
}

/// The text of the first element with a name.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    xml.split_once(&format!("<{name}>"))?.1.split('<').next()
}
