//! Control plane backups. `GET /skiff/v1/cluster/backup` streams a consistent, up-to-date snapshot of the state while
//! writes continue. Chunks are produced only as the client reads them. `skiff_backup::file` defines the format and its
//! reader.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use futures_util::stream;
use http::StatusCode;
use http::header::HeaderValue;
use skiff_api::{Reason, protocol};
use skiff_backup::file::{self, Header, Keys};
use skiff_store::Store;
use skiff_store::snapshot::StateAt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use self::clones::TemporaryClones;
use crate::http::response::{Refused, bad_request, refuse, retry_after, status, with_body};
use crate::identity::auth::Identity;
use crate::identity::pki::Pki;

mod clones;
pub mod recovery;
pub(crate) mod scheduled;
mod sealed;

pub use sealed::StateDecoder;

/// A backup that was read and verified.
pub type Backup = file::Backup<StateAt>;
/// Incremental parser for a backup file.
pub type Reader = file::Reader<StateDecoder>;

/// Query string that includes the CA's certificate and key in the backup.
pub const WITH_KEYS: &str = "keys=true";
/// Maximum number of concurrent backups. Each keeps its snapshot of the state in memory.
const STREAMS_MAX: usize = 4;
/// `Retry-After` for a rejected backup request.
const RETRY_SECONDS: u32 = 5;
const MEDIA: HeaderValue = HeaderValue::from_static("application/octet-stream");

/// Shared state of the backup route.
struct Backups {
    store: Store,
    pki: Arc<Pki>,
    slots: Arc<Semaphore>,
}

/// The backup route. Requests carry their [`Identity`] as an extension.
pub fn router(store: Store, pki: Arc<Pki>) -> Router {
    let slots = Arc::new(Semaphore::new(STREAMS_MAX));
    let backups = Backups { store, pki, slots };
    Router::new().route(protocol::CLUSTER_BACKUP, get(handle)).with_state(Arc::new(backups))
}

async fn handle(
    Shared(backups): Shared<Arc<Backups>>,
    identity: Option<Extension<Identity>>,
    RawQuery(query): RawQuery,
) -> Response {
    let user = identity.map_or_else(Arc::default, |Extension(who)| who.user);
    let begun = begin(&backups, &user, query.as_deref()).await;
    begun.unwrap_or_else(|refused| status(&refused))
}

async fn begin(backups: &Backups, user: &str, query: Option<&str>) -> Result<Response, Refused> {
    let with_keys = wants_keys(query)?;
    let slot = backups.slots.clone().try_acquire_owned().map_err(|_| {
        let message = "too many backups are in progress";
        retry_after(Reason::TooManyRequests, message, RETRY_SECONDS)
    })?;
    // After this read, the state includes every write acknowledged before the request.
    let read = backups.store.read().await;
    read.map_err(|err| retry_after(Reason::ServiceUnavailable, err.to_string(), RETRY_SECONDS))?;
    let at = backups.store.state_at();
    let revision = at.mark.revision;
    tracing::info!(user, with_keys, revision, "starting a backup");
    let pieces = pieces(&backups.pki, with_keys, &at).map_err(|err| {
        let failed = format!("the backup cannot be encrypted: {err}");
        refuse(Reason::InternalError, failed)
    })?;
    let body = Body::from_stream(stream_of(pieces, slot));
    Ok(with_body(StatusCode::OK, MEDIA, body))
}

fn wants_keys(query: Option<&str>) -> Result<bool, Refused> {
    match query.unwrap_or_default() {
        "" => Ok(false),
        WITH_KEYS => Ok(true),
        other => {
            let message = format!("unknown query {other:?}; only {WITH_KEYS} is supported");
            Err(bad_request(message))
        }
    }
}

/// The backup file of a state.
fn pieces(
    pki: &Pki,
    with_keys: bool,
    at: &StateAt,
) -> io::Result<impl Iterator<Item = Bytes> + Send + use<>> {
    let secret = sealed::secret(&pki.ca_key_pem());
    let secret = secret.ok_or_else(|| io::Error::other("the CA's key cannot be read"))?;
    let header = Header {
        ca_hash: pki.ca_hash(),
        time: jiff::Timestamp::now().to_string(),
        keys: with_keys,
        sealed: None,
    };
    let keys = with_keys.then(|| Keys { ca_cert: pki.ca_pem(), ca_key: pki.ca_key_pem() });
    sealed::pieces(header, keys.as_ref(), &secret, at)
}

/// Streams the file, producing each chunk only after the previous one was consumed.
fn stream_of(
    pieces: impl Iterator<Item = Bytes> + Send,
    slot: OwnedSemaphorePermit,
) -> impl stream::Stream<Item = Result<Bytes, std::convert::Infallible>> + Send {
    stream::unfold((pieces, slot), async |(mut pieces, slot)| {
        // Each chunk takes a fraction of a millisecond of CPU, so let other tasks on this thread run first.
        tokio::task::yield_now().await;
        let Some(piece) = pieces.next() else {
            crate::telemetry::record_cluster_backup();
            return None;
        };
        Some((Ok(piece), (pieces, slot)))
    })
}

#[cfg(test)]
mod tests;
