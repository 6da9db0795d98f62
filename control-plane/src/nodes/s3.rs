//! A minimal S3 client: signed object requests with retries. It is independent of the objects' content.

mod config;
mod download;
mod failure;
mod folder;
mod retry;
mod sigv4;
mod upload;
mod xml;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::{Body, BodyDataStream, HttpBody as _};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Method, Response, StatusCode};
use tokio::time::{Instant, sleep, timeout};

use crate::http::client::{Https, Kept, roots};
use crate::http::progress::{Progress, stalled};
use crate::util::now;
pub(crate) use config::{SECRET, Settings};
use failure::AttemptError;
pub(crate) use folder::Folder;
use retry::Retries;
use sigv4::Call;
pub(crate) use upload::{spawn_tracked, uploads_ended};

/// Idle timeout of a connection. After it, the request is retried.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Size limit of an XML response.
const XML_MAX: usize = 64 << 10;
/// The progress of a request body is counted in chunks of this size.
const CHUNK: usize = 64 << 10;

/// A handle to one object in a bucket. A clone has its own connection.
#[derive(Clone)]
pub(crate) struct S3Object {
    url: String,
    /// Returns the current S3 settings. Called for each request, because temporary credentials may be renewed during a
    /// transfer.
    settings: Arc<dyn Fn() -> Settings + Send + Sync>,
    https: Https,
    connection: Kept,
    progress: Progress,
    /// Whether the endpoint has ever responded. Until then, failures may mean a wrong address and get fewer retries.
    has_responded: Arc<AtomicBool>,
}

impl S3Object {
    /// Creates a handle to the object at `s3://BUCKET/KEY`.
    pub(crate) fn at(
        location: &str,
        settings: impl Fn() -> Settings + Send + Sync + 'static,
        progress: Progress,
    ) -> io::Result<Arc<Self>> {
        let current = settings();
        let url = current.url(location).map_err(io::Error::other)?;
        current.signer().map_err(io::Error::other)?;
        let roots = roots(current.get("ca.crt"))
            .ok_or_else(|| io::Error::other("the S3 setting ca.crt (AWS_CA_BUNDLE) is not PEM"))?;
        Ok(Arc::new(Self {
            url,
            settings: Arc::new(settings),
            https: Https::new(roots).map_err(io::Error::other)?,
            connection: Kept::default(),
            progress,
            has_responded: Arc::default(),
        }))
    }

    async fn with_retries<T, F: Future<Output = Result<T, AttemptError>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, AttemptError> {
        let mut retries = Retries::default();
        loop {
            match attempt().await {
                Ok(response) => return Ok(response),
                Err(failure) => self.back_off(&mut retries, failure).await?,
            }
        }
    }

    /// Sends a request with retries and reads its data.
    async fn fetch(&self, get: &Call, bytes_max: usize) -> Result<Vec<u8>, AttemptError> {
        self.with_retries(|| self.fetch_once(get, bytes_max)).await
    }

    async fn fetch_once(&self, get: &Call, bytes_max: usize) -> Result<Vec<u8>, AttemptError> {
        let (head, body) = self.send(get).await?.into_parts();
        // A whole object is a valid response to a request for its end.
        let range = get.headers.iter().find(|(name, _)| *name == "range");
        let has_offset = range.is_some_and(|(_, range)| !range.starts_with("bytes=-"));
        if has_offset && head.status != StatusCode::PARTIAL_CONTENT {
            return Err(AttemptError::permanent("the server does not support Range"));
        }
        let bytes = read_body(body, bytes_max).await?;
        if bytes.trim_ascii_end().ends_with(get.expects.as_bytes()) {
            Ok(bytes)
        } else {
            Err(AttemptError::transient("the response is incomplete"))
        }
    }

    /// Sends a request with retries and reads its XML response.
    async fn exchange(&self, call: &Call) -> Result<Response<String>, AttemptError> {
        self.with_retries(|| self.exchange_once(call)).await
    }

    async fn exchange_once(&self, call: &Call) -> Result<Response<String>, AttemptError> {
        let (head, body) = self.send(call).await?.into_parts();
        let text = read_xml(body).await?;
        // S3 may send status 200 before it has done the work, so the body can still be an error.
        if text.contains("<Error>") || !text.contains(call.expects) {
            return Err(AttemptError::of_response(&head, &text, &(self.settings)()));
        }
        Ok(Response::from_parts(head, text))
    }

    /// Sends a request once. An unsuccessful status is returned as an error.
    async fn send(&self, call: &Call) -> Result<Response<Body>, AttemptError> {
        let settings = (self.settings)();
        let signer = settings.signer().map_err(AttemptError::permanent)?;
        let request = signer.request(&self.url, call, now());
        let request = request.map_err(AttemptError::permanent)?;
        let build = || request.clone().map(|bytes| self.body(bytes, call.position));
        let sending = Box::pin(self.https.open_kept(&self.connection, build));
        let response = self.progress.unless_idle(call.idle_max, sending).await;
        let response = response.map_err(AttemptError::transient)?;
        let response = response.map_err(|error| AttemptError::of_connection(&*error))?;
        self.has_responded.store(true, Ordering::Relaxed);
        if response.status().is_success() {
            self.progress.set_retrying(None);
            return Ok(response.map(Body::new));
        }
        let (head, body) = response.into_parts();
        let text = read_xml(Body::new(body)).await.unwrap_or_default();
        Err(AttemptError::of_response(&head, &text, &settings))
    }

    /// Builds a request body. If it has a `position` in the object, sending it is counted as progress.
    fn body(&self, bytes: Bytes, position: Option<u64>) -> Body {
        let Some(position) = position else {
            return bytes.into();
        };
        let progress = self.progress.clone();
        progress.rewind(position);
        let chunks = (0..bytes.len()).step_by(CHUNK).map(move |start| {
            let chunk = bytes.slice(start..bytes.len().min(start + CHUNK));
            progress.add(chunk.len());
            Ok::<_, Infallible>(chunk)
        });
        Body::from_stream(stream::iter(chunks))
    }

    /// Waits before the next attempt, or returns the failure if it must not be retried.
    async fn back_off(
        &self,
        retries: &mut Retries,
        failure: AttemptError,
    ) -> Result<(), AttemptError> {
        let has_responded = self.has_responded.load(Ordering::Relaxed);
        let Some(wait) = retries.next(&failure, has_responded, Instant::now(), rand::random())
        else {
            return Err(failure);
        };
        tracing::info!(url = self.url, %failure, ?wait, "retrying a request to S3");
        self.progress.set_retrying(Some(failure.to_string()));
        sleep(wait).await;
        Ok(())
    }

    fn error(&self, cause: impl std::fmt::Display) -> io::Error {
        io::Error::other(format!("{}: {cause}", self.url))
    }
}

/// A request with no extra headers and no body.
fn call(method: Method, query: impl Into<String>) -> Call {
    Call {
        method,
        query: query.into(),
        headers: Vec::new(),
        body: Bytes::new().into(),
        position: None,
        idle_max: IDLE_TIMEOUT,
        expects: "",
    }
}

async fn next_chunk(body: &mut BodyDataStream) -> Result<Option<Bytes>, AttemptError> {
    let chunk = timeout(IDLE_TIMEOUT, body.next()).await;
    let chunk = chunk.map_err(|_| AttemptError::transient(stalled(IDLE_TIMEOUT)))?;
    chunk.transpose().map_err(|error| AttemptError::of_connection(&*error.into_inner()))
}

async fn read_body(body: Body, bytes_max: usize) -> Result<Vec<u8>, AttemptError> {
    let length = usize::try_from(body.size_hint().lower()).unwrap_or(0);
    let mut bytes = Vec::with_capacity(length.min(bytes_max));
    let mut body = body.into_data_stream();
    while let Some(chunk) = next_chunk(&mut body).await? {
        if bytes.len() + chunk.len() > bytes_max {
            return Err(AttemptError::permanent("the response is too long"));
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

async fn read_xml(body: Body) -> Result<String, AttemptError> {
    Ok(String::from_utf8_lossy(&read_body(body, XML_MAX).await?).into())
}

fn header<'a>(headers: &'a http::HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}
