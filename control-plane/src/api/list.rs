//! LIST: streams a state snapshot in chunks, so that memory use does not depend on the length of the list.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use skiff_api::Key;
use skiff_engine::State;
use tokio::time::Instant;

use super::encode::{Encoder, NextPage};
use super::filter::Filter;
use super::options::ListOptions;
use super::pages::{self, Page, Token};
use super::{Api, Call};
use crate::http::response::{self, Refused};

/// Bytes encoded per chunk: large enough to be efficient, small enough that other tasks wait only a fraction of a
/// millisecond.
const CHUNK: usize = 64 << 10;

/// Handles a LIST.
///
/// # Errors
/// 400 or 422 for invalid options, 410 for a revision that is no longer available.
pub(super) async fn handle(call: &Call) -> Result<Response, Refused> {
    let options = ListOptions::parse(&call.query)?;
    let filter = Filter::parse(&call.target, &call.query)?;
    let encoder = call.encoder()?;
    let (state, after) = match &options.page {
        Some(token) => {
            let state = continued(&call.api, token).await?;
            (state, Some(token.last(filter.kind())))
        }
        None => (call.api.state(options.freshness).await?, None),
    };
    let page = match &options.page {
        Some(token) if token.is_at(state.revision()) => Page::Later,
        Some(_) | None => Page::First,
    };
    let past = call.past_state().await?;
    // A past state is not kept for further pages.
    let limit = if past.is_none() { options.limit } else { None };
    let state = past.unwrap_or(state);
    let listed = call.api.served(filter.kind(), &state);
    let listed = call.converted_state(listed, &filter, after.as_ref(), limit).await?;
    let objects = Objects::new(listed, filter, after);
    // Lists for nodes are not paginated: each paginated list keeps a snapshot in a small cache, and nodes would evict
    // the snapshots of users.
    let left = limit.filter(|_| call.who.node().is_none());
    let list = List { api: call.api.clone(), state, objects, encoder, left, page };
    Ok(list.into_response())
}

/// The state in which the list of `token` continues.
async fn continued(api: &Api, token: &Token) -> Result<State, Refused> {
    let latest = api.read().await?;
    let revision = latest.revision();
    let state = api.pages.of(token, latest, Instant::now());
    if state.is_err()
        && token.is_at(revision)
        && let Err(error) = Box::pin(api.store.propose(vec![pages::advance(revision)])).await
    {
        // A follower cannot write. The client can continue all the same.
        tracing::debug!(%error, "cannot advance the revision after a list has expired");
    }
    state
}

/// A resumable cursor over the objects of a snapshot that match a filter.
pub(super) struct Objects {
    state: State,
    filter: Filter,
    last: Option<Key>,
}

impl Objects {
    pub(super) const fn new(state: State, filter: Filter, after: Option<Key>) -> Self {
        Self { state, filter, last: after }
    }

    /// Passes the next objects to `take` until it pauses or stops. Returns whether more objects may remain.
    pub(super) fn read(&mut self, mut take: impl FnMut(&skiff_api::Object) -> ListFlow) -> bool {
        let mut last = None;
        let mut more = false;
        for object in self.filter.select(&self.state, self.last.as_ref()) {
            let flow = take(object);
            if flow != ListFlow::Stop {
                last = Some(object);
            }
            if flow != ListFlow::Continue {
                more = true;
                break;
            }
        }
        if let Some(last) = last {
            self.last = Some(last.key().clone());
        }
        more
    }
}

/// Tells [`Objects::read`] how to proceed after an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListFlow {
    /// The object was consumed; continue with the next.
    Continue,
    /// The object was consumed; pause here.
    Pause,
    /// The object was not consumed; stop before it.
    Stop,
}

struct List {
    api: Arc<Api>,
    /// The snapshot being listed, kept for later pages. Only the copy in `objects` includes unstored objects.
    state: State,
    objects: Objects,
    encoder: Encoder,
    /// Number of objects that still fit in this page; `None` if unlimited.
    left: Option<usize>,
    page: Page,
}

impl List {
    fn into_response(mut self) -> Response {
        let mut first = Vec::with_capacity(4096);
        self.encoder.begin(&mut first);
        let begun = first.len();
        if !self.fill(&mut first, begun) {
            return response::json(StatusCode::OK, first);
        }
        let rest = stream::unfold(Some(self), |list| async move {
            let mut list = list?;
            let mut chunk = Vec::with_capacity(CHUNK + CHUNK / 8);
            let more = list.fill(&mut chunk, usize::MAX);
            Some((chunk, more.then_some(list)))
        });
        let chunks =
            stream::iter([first]).chain(rest).map(|chunk| Ok::<_, Infallible>(Bytes::from(chunk)));
        response::with_body(StatusCode::OK, response::JSON, Body::from_stream(chunks))
    }

    /// Appends the next chunk of the list to `out` and returns whether more chunks follow. `begun` is the offset in
    /// `out` where the list's first item starts; no comma is written there.
    fn fill(&mut self, out: &mut Vec<u8>, begun: usize) -> bool {
        let (encoder, left) = (&self.encoder, &mut self.left);
        let more = self.objects.read(|object| {
            if *left == Some(0) {
                return ListFlow::Stop;
            }
            if out.len() != begun {
                out.push(b',');
            }
            encoder.item(object, out);
            *left = left.map(|left| left - 1);
            if out.len() < CHUNK { ListFlow::Continue } else { ListFlow::Pause }
        });
        if more && *left != Some(0) {
            return true;
        }
        let next = more.then(|| self.next_page()).flatten();
        self.encoder.end(self.state.revision(), next, out);
        false
    }

    /// Keeps the snapshot for the next page and returns that page's continue token.
    fn next_page(&self) -> Option<NextPage> {
        self.api.pages.keep(&self.state, self.page, Instant::now());
        let last = self.objects.last.as_ref()?;
        let Objects { state, filter, .. } = &self.objects;
        // The state with converted objects ends soon after this page.
        let state = self.encoder.of.conversion().map_or(state, |_| &self.state);
        // As in Kubernetes, a list with selectors has no count: each page would have to match all remaining objects.
        let count = || filter.select(state, Some(last)).count();
        Some(NextPage {
            token: Token::after(self.state.revision(), last).text(),
            remaining: (!filter.has_selectors()).then(count),
        })
    }
}
