//! Takes in the bodies of requests before anything else looks at them. Who sends is asked first; then a
//! body has a size, a time, and a part of the memory, so that nobody fills it and nobody takes it from
//! others.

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

/// How long a client may take to send its body.
const WAIT: Duration = Duration::from_secs(60);
/// The same for a stranger, who only has to send a request to join.
const STRANGER_WAIT: Duration = Duration::from_secs(10);
/// Such a request is a certificate's text and some names.
const STRANGER_BYTES_MAX: usize = 64 << 10;
/// Strangers that send at once; more get 429.
const STRANGERS_MAX: usize = 64;
/// Seconds after which a client may try again.
const RETRY_SECONDS: u32 = 1;

/// Takes in bodies: whatever is behind it finds whole ones.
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
    /// The intake of a server with this store.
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
            // No handler reads it, and nobody waits for it.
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
        // One that does not say how long it is takes room for the longest.
        let most = most.unwrap_or(BODY_MAX).min(BODY_MAX);
        let part = Room::take(&self.room, &who.user, most);
        let mut part = part.ok_or_else(|| crowded("too many large requests are under way"))?;
        let body = body::read_within(body, BODY_MAX, WAIT).await?;
        part.keep(body.len());
        Ok((body, Some(part)))
    }

    /// A stranger has nothing to send but a request to join, with a token.
    async fn of_stranger(&self, parts: &Parts, body: Body) -> Result<Bytes, Refused> {
        let turn = self.strangers.try_acquire();
        let _turn = turn.map_err(|_| crowded("too many requests to join are under way"))?;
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
