//! Reads request bodies into memory after authentication and before any handler runs. Each body has a size limit, a
//! timeout and a share of a memory budget, so that no client can exhaust memory or starve other clients.

mod budget;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::Method;
use http::request::Parts;
use hyper::body::Body as _;
use skiff_store::Store;
use tokio::sync::Semaphore;

use crate::http::body::{self, BODY_MAX};
use crate::http::handler::Gate;
use crate::http::response::{self, Refused, overloaded};
use crate::identity::auth::{AccessRequest, Identity, Requester, permit};
use crate::util::now;
use budget::{BodyBudget, BodyReservation};

/// Timeout for receiving a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// Body timeout for unauthenticated clients, which only send join requests.
const ANONYMOUS_BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Body size limit for unauthenticated clients. A join request holds only a certificate request and some names.
const ANONYMOUS_BYTES_MAX: usize = 64 << 10;
/// Maximum number of concurrent unauthenticated uploads; further ones get 429.
const ANONYMOUS_REQUESTS_MAX: usize = 64;

/// Middleware that buffers request bodies, so that later stages always see a complete body.
pub(crate) struct BodyReader {
    store: Store,
    budget: Arc<BodyBudget>,
    anonymous_slots: Semaphore,
}

impl Gate for BodyReader {
    type Kept = Option<BodyReservation>;

    async fn pass(&self, request: Request) -> Result<(Request, Option<BodyReservation>), Response> {
        if request.body().is_end_stream() {
            return Ok((request, None));
        }
        let taken = Box::pin(self.read_body(request)).await;
        taken.map_err(|refused| response::status(&refused))
    }
}

impl BodyReader {
    /// Creates the middleware. The store is used to verify join tokens.
    pub(crate) fn new(store: Store) -> Self {
        Self {
            store,
            budget: Arc::default(),
            anonymous_slots: Semaphore::new(ANONYMOUS_REQUESTS_MAX),
        }
    }

    async fn read_body(
        &self,
        request: Request,
    ) -> Result<(Request, Option<BodyReservation>), Refused> {
        let (parts, body) = request.into_parts();
        let reads = matches!(parts.method, Method::GET | Method::HEAD);
        let (body, part) = match parts.extensions.get::<Identity>() {
            Some(who) => self.read_authenticated(who, body).await?,
            // No handler reads the body of an unauthenticated GET or HEAD, so do not wait for it.
            None if reads => (Bytes::new(), None),
            None => (self.read_anonymous(&parts, body).await?, None),
        };
        Ok((Request::from_parts(parts, Body::from(body)), part))
    }

    async fn read_authenticated(
        &self,
        who: &Identity,
        body: Body,
    ) -> Result<(Bytes, Option<BodyReservation>), Refused> {
        let most = body.size_hint().upper().and_then(|most| most.try_into().ok());
        // A body of unknown length reserves the maximum size.
        let most = most.unwrap_or(BODY_MAX).min(BODY_MAX);
        let part = BodyBudget::reserve(&self.budget, &who.user, most);
        let mut part = part.ok_or_else(|| overloaded("too many large requests are in progress"))?;
        let body = body::read_within(body, BODY_MAX, BODY_TIMEOUT).await?;
        part.shrink_to(body.len());
        Ok((body, Some(part)))
    }

    /// Reads the body of an unauthenticated request, once its join token has been verified.
    async fn read_anonymous(&self, parts: &Parts, body: Body) -> Result<Bytes, Refused> {
        let slot = self.anonymous_slots.try_acquire();
        let _slot = slot.map_err(|_| overloaded("too many join requests are in progress"))?;
        let who = Requester::of(parts, now());
        let (method, path) = (parts.method.as_str(), parts.uri.path());
        permit(&self.store, &who, &AccessRequest::Path { method, path }).await?;
        body::read_within(body, ANONYMOUS_BYTES_MAX, ANONYMOUS_BODY_TIMEOUT).await
    }
}
