//! The routes behind `skiff volume`.
//!
//! `POST /skiff/v1/volumes/step?namespace=N&claim=C` performs a [`Step`] on the leader and returns `{"copy": NAME}`.
//!
//! `POST /skiff/v1/volumes/data?from=LOCATION&to=LOCATION` copies data through any server and returns `{"taken":
//! TIME}`. A location is `pv/NAME` or `s3://BUCKET/KEY`, and a source can also be `node/NAME/PATH`. Without `from`, the request body is the archive. Without `to`,
//! the response body is the archive. If the archive is marked as incomplete, the response also has `"warning": TEXT`.
//!
//! With `to` and `progress=true`, the response starts immediately. It has one line `{"bytes": N}` per second, with
//! `total` and `retrying` where they apply. The last line is the result or `{"error": STATUS}`. The result of a
//! point-in-time copy then also has `pausedMillis`.

pub(crate) mod list;
mod replicated;
pub(crate) mod transfer;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use axum::routing::{get, post};
use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{HeaderValue, StatusCode};
use serde_json::{Value, json};
use skiff_api::volume::Step;
use skiff_api::{Key, Kind, Reason};
use skiff_engine::controllers::storage::{copies, trash};
use skiff_engine::{Outcome, State, Write};
use skiff_store::Store;
use tokio::sync::Semaphore;

use crate::http::failure::{self, ErrorResponse};
use crate::http::response::{Refused, bad_request, ok, refuse, with_body};
use crate::http::{progress::Progress, query::Query};
use crate::util::stamper;
use skiff_api::protocol;
use transfer::Transfer;

/// Maximum number of concurrent client transfers. Each upload to S3 holds one part in memory.
const TRANSFERS_MAX: usize = 4;
/// Interval between progress lines.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// Maximum attempts at a write that keeps conflicting.
const ATTEMPTS: usize = 5;

/// The route that performs one `Step` of a `skiff volume` command, such as reserving a copy of a volume.
pub(crate) fn steps(store: Store) -> Router {
    Router::new()
        .route(protocol::VOLUME_TRASH, post(operate_trash))
        .route(protocol::VOLUME_STEP, post(step))
        .route(protocol::VOLUME_REPLICATION, post(replicated::operate))
        .with_state(store)
}

/// The route for volume data. Its bodies can be of any size, so it must not be behind middleware that buffers them.
pub(crate) fn data(transfer: Transfer) -> Router {
    let slots = Arc::new(Semaphore::new(TRANSFERS_MAX));
    Router::new()
        .route(protocol::VOLUME_DATA, post(copy))
        .route(protocol::VOLUME_PACKER, get(packer))
        .with_state((transfer, slots))
}

/// This program as a root file system, if it has the architecture that the query names.
async fn packer(RawQuery(query): RawQuery) -> Result<Response, ErrorResponse> {
    if Query::parse(query.as_deref())?.get("arch") != Some(skiff_image::packer::ARCHITECTURE) {
        return Err(refuse(Reason::NotFound, "this server has another architecture").into());
    }
    let files = skiff_image::chunks(skiff_image::packer::files().map_err(bad)?);
    let media = HeaderValue::from_static("application/x-tar");
    Ok(with_body(StatusCode::OK, media, Body::from_stream(files)))
}

/// The claim that a query names.
fn claim_in(query: Option<&str>) -> Result<Key, Refused> {
    let query = Query::parse(query)?;
    let namespace = query.get("namespace").unwrap_or_default();
    let name = query.get("claim").unwrap_or_default();
    Ok(Key::new(Kind::PersistentVolumeClaim, namespace, name))
}

async fn step(
    Shared(store): Shared<Store>,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let claim = claim_in(query.as_deref())?;
    let step = failure::read(&body)?;
    let copy = perform_step(&store, &claim, &step).await.map_err(bad)?;
    Ok(ok(&json!({"copy": copy.name})))
}

/// Restores or purges data. Returns `{"volume": NAME}`: what was purged, or what a restore has moved to the trash.
async fn operate_trash(
    Shared(store): Shared<Store>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let operation = failure::read(&body)?;
    let written = perform(&store, |state| trash::decide(state, &operation, &mut stamper()));
    let key = written.await.map_err(bad)?;
    Ok(ok(&json!({"volume": (key.kind == Kind::PersistentVolume).then_some(key.name)})))
}

async fn copy(
    Shared((transfer, slots)): Shared<(Transfer, Arc<Semaphore>)>,
    RawQuery(query): RawQuery,
    body: Body,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref())?;
    let slot = slots
        .try_acquire_owned()
        .map_err(|_| refuse(Reason::TooManyRequests, "too many volumes are being copied"))?;
    let (from, progress) = (query.get("from").map(str::to_owned), Progress::new());
    let Some(to) = query.get("to").map(str::to_owned) else {
        let archive = match from {
            Some(from) => transfer.read(&from, &progress).await.map_err(bad)?,
            None => transfer::archive(body),
        };
        let archive = archive.inspect(move |_| {
            let _held = &slot;
        });
        let media = HeaderValue::from_static("application/x-tar");
        return Ok(with_body(StatusCode::OK, media, Body::from_stream(archive)));
    };
    let (watched, has_progress) = (progress.clone(), query.flag("progress"));
    let copying = async move {
        let _held = slot;
        let source = match from {
            Some(from) => transfer.open(&from, &progress).await.map_err(bad)?,
            None => transfer::SizedArchive {
                size: body.size_hint().exact(),
                archive: transfer::archive(body),
            },
        };
        let mut written = transfer.write(&to, source, &progress).await.map_err(bad)?;
        written.paused_millis.take_if(|_| !has_progress);
        Ok(json!(written))
    };
    if has_progress {
        Ok(with_progress(copying.boxed(), watched))
    } else {
        Ok(ok(&copying.boxed().await?))
    }
}

/// A response that streams progress while a copy runs. Dropping the response cancels the copy.
pub(crate) fn with_progress(
    copying: futures_util::future::BoxFuture<'static, Result<Value, Refused>>,
    progress: Progress,
) -> Response {
    let lines = stream::unfold(Some((copying, progress)), async |running| {
        let (mut copying, progress) = running?;
        Some(match tokio::time::timeout(REPORT_EVERY, &mut copying).await {
            Err(_) => (json!(progress.report()), Some((copying, progress))),
            Ok(Ok(result)) => (result, None),
            Ok(Err(status)) => (json!({"error": status}), None),
        })
    });
    let lines = lines.map(|line| io::Result::Ok(format!("{line}\n")));
    let media = HeaderValue::from_static("application/x-ndjson");
    with_body(StatusCode::OK, media, Body::from_stream(lines))
}

/// A 400, which clients do not retry automatically.
fn bad(error: impl ToString) -> Refused {
    bad_request(error.to_string())
}

/// Performs a `Step` for the claim, retrying on conflict. Returns the key of the object that the step wrote.
pub(crate) async fn perform_step(store: &Store, claim: &Key, step: &Step) -> io::Result<Key> {
    perform(store, |state| copies::decide(state, claim, step, &mut stamper())).await
}

/// Proposes the write that `decide` builds from the latest state, retrying on conflict. Returns the write's key.
pub(crate) async fn perform<E: Into<axum::BoxError>>(
    store: &Store,
    decide: impl Fn(&State) -> Result<Write, E>,
) -> io::Result<Key> {
    for _ in 0..ATTEMPTS {
        let write = decide(&store.state()).map_err(io::Error::other)?;
        let key = write.key().clone();
        if propose(store, write).await? {
            return Ok(key);
        }
    }
    Err(io::Error::other("the claim keeps being changed concurrently; try again"))
}

/// Builds a write from the latest state and proposes it, retrying on conflict. Does nothing if `make` returns `None`.
pub(crate) async fn update(
    store: &Store,
    make: impl Fn(&State) -> Option<Write>,
) -> io::Result<()> {
    for _ in 0..ATTEMPTS {
        let Some(write) = make(&store.state()) else {
            return Ok(());
        };
        if propose(store, write).await? {
            return Ok(());
        }
    }
    Err(io::Error::other("the object keeps being changed concurrently"))
}

async fn propose(store: &Store, write: Write) -> io::Result<bool> {
    let outcomes = store.propose(vec![write]).await.map_err(io::Error::other)?;
    Ok(matches!(*outcomes, [Outcome::Done(_)]))
}
