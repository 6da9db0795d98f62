//! Reads request bodies into memory after authentication and before any handler runs. Each body has a size limit, a
//! timeout and a share of a memory budget, so that no client can exhaust memory or starve other clients.

mod room;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::Method;
use http::request::Parts;
use hyper::body::Body as _;
use skiff_api::{Reason, Status};
use skiff_store::Store;
use tokio::sync::Semaphore;

use crate::auth::{Identity, What, Who, permit};
use crate::handler::Gate;
use crate::http::body::{self, BODY_MAX};
use crate::http::reply::{self, Refused, retry_after};
use room::{Part, Room};

/// Timeout for receiving a request body.
const WAIT: Duration = Duration::from_secs(60);
/// Body timeout for unauthenticated clients, which only send join requests.
const STRANGER_WAIT: Duration = Duration::from_secs(10);
/// Body size limit for unauthenticated clients. A join request holds only a certificate request and some names.
const STRANGER_BYTES_MAX: usize = 64 << 10;
/// Maximum number of concurrent unauthenticated uploads; further ones get 429.
const STRANGERS_MAX: usize = 64;
/// `Retry-After` of those 429 responses.
const RETRY_SECONDS: u32 = 1;

/// Middleware that buffers request bodies, so that later stages always see a complete body.
pub(crate) struct Intake {
    store: Store,
    room: Arc<Room>,
    strangers: Semaphore,
}

impl Gate for Intake {
    type Held = Option<Part>;

    async fn pass(&self, request: Request) -> Result<(Request, Option<Part>), Response> {
        if request.body().is_end_stream() {
            return Ok((request, None));
        }
        let taken = Box::pin(self.take_in(request)).await;
        taken.map_err(|refused| reply::status(&refused))
    }
}

impl Intake {
    /// Creates the middleware. The store is used to verify join tokens.
    pub(crate) fn new(store: Store) -> Self {
        Self {
            store,
            room: Arc::default(),
            strangers: Semaphore::new(STRANGERS_MAX),
        }
    }

    async fn take_in(&self, request: Request) -> Result<(Request, Option<Part>), Refused> {
        let (parts, body) = request.into_parts();
        let reads = matches!(parts.method, Method::GET | Method::HEAD);
        let (body, part) = match parts.extensions.get::<Identity>() {
            Some(who) => self.of_client(who, body).await?,
            // No handler reads this body, so skip it instead of waiting for it.
            None if reads => (Bytes::new(), None),
            None => (self.of_stranger(&parts, body).await?, None),
        };
        Ok((Request::from_parts(parts, Body::from(body)), part))
    }

    async fn of_client(
        &self,
        who: &Identity,
        body: Body,
    ) -> Result<(Bytes, Option<Part>), Refused> {
        let most = body
            .size_hint()
            .upper()
            .and_then(|most| most.try_into().ok());
        // A body of unknown length reserves the maximum size.
        let most = most.unwrap_or(BODY_MAX).min(BODY_MAX);
        let part = Room::take(&self.room, &who.user, most);
        let mut part = part.ok_or_else(|| crowded("too many large requests are in progress"))?;
        let body = body::read_within(body, BODY_MAX, WAIT).await?;
        part.keep(body.len());
        Ok((body, Some(part)))
    }

    /// Reads the body of an unauthenticated request, once its join token has been verified.
    async fn of_stranger(&self, parts: &Parts, body: Body) -> Result<Bytes, Refused> {
        let turn = self.strangers.try_acquire();
        let _turn = turn.map_err(|_| crowded("too many join requests are in progress"))?;
        let who = Who::of(parts, jiff::Timestamp::now().into());
        let (method, path) = (parts.method.as_str(), parts.uri.path());
        permit(&self.store, &who, &What::Path { method, path }).await?;
        body::read_within(body, STRANGER_BYTES_MAX, STRANGER_WAIT).await
    }
}

fn crowded(why: &str) -> Refused {
    let status = Status::failure(Reason::TooManyRequests, why);
    retry_after(status, RETRY_SECONDS)
}
