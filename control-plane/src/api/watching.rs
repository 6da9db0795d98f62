//! WATCH: streams changes of the objects that match a filter as JSON lines, for as long as the client reads. A client
//! that falls behind, or requests a revision that is too old, gets an Expired error and must relist.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream;
use http::StatusCode;
use rand::Rng as _;
use skiff_api::{Object, Reason, Revision, Status};
use skiff_engine::Change;
use skiff_store::watch::{Interest, Watch};
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

use super::Call;
use super::conversion::Converter;
use super::derived::Derived;
use super::encode::{Encoder, serialize};
use super::filter::{Filter, Transition};
use super::list::{ListFlow, Objects};
use super::options::{Start, WatchOptions};
use super::renewals::Renewals;
use super::store::Reached;
use crate::http::response::{self, Refused};

/// Approximate maximum number of bytes of events per chunk.
const CHUNK: usize = 64 << 10;
/// Interval between bookmarks, which report the current revision of an idle watch.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);
/// A watch without `timeoutSeconds` ends after a random duration in this range. Clients then reconnect, which
/// rebalances them across the servers.
const DEFAULT_DURATION_SECONDS: std::ops::Range<u64> = 1800..3600;

/// Handles a WATCH.
///
/// # Errors
/// 400 or 422 for invalid options, 504 if the revision does not arrive in time, 503 while this server is cut off from
/// the other servers.
pub(super) async fn handle(call: &Call) -> Result<Response, Refused> {
    let options = WatchOptions::parse(&call.query)?;
    let filter = Filter::parse(&call.target, &call.query)?;
    let encoder = call.encoder()?;
    let cut_off = call.api.store.cut_off();
    if *cut_off.borrow() {
        return Err(super::Api::cut_off());
    }
    let (from, initial) = match options.start {
        Start::Behind(revision) => {
            if let Some(refusal) = refuse_unknown(call, revision).await? {
                return Ok(refusal);
            }
            (revision, None)
        }
        Start::Now => (call.api.read().await?.revision(), None),
        Start::Everything(freshness) | Start::Marked(freshness) => {
            let state = call.api.state(freshness).await?;
            let revision = state.revision();
            let state = call.api.served(filter.kind(), &state);
            let state = call.converted_state(state, &filter, None, None).await?;
            (revision, Some(Objects::new(state, filter.clone(), None)))
        }
    };
    let interest = Derived::of(filter.kind()).map_or_else(|| filter.interest(), Derived::sources);
    let watch = match call.api.hub.watch(interest, from) {
        Ok(watch) => watch,
        Err(expired) => return Ok(refused(&expired.to_string())),
    };
    let redefined = DefinitionWatch::of(call);
    let lasts = || Duration::from_secs(rand::rng().random_range(DEFAULT_DURATION_SECONDS));
    let now = Instant::now();
    let watching = Watching {
        watch,
        filter,
        encoder,
        converter: call.converter(),
        initial,
        mark: matches!(options.start, Start::Marked(_)).then_some(from),
        bookmark_at: options.bookmarks.then(|| now + BOOKMARK_INTERVAL),
        ends_at: now + options.timeout.unwrap_or_else(lasts),
        cut_off,
        redefined,
        renewals: Renewals::of(call),
        over: false,
    };
    let chunks = stream::unfold(watching, |mut watching| async move {
        let chunk = watching.next().await?;
        Some((Ok::<_, Infallible>(chunk), watching))
    });
    let body = Body::from_stream(chunks);
    Ok(response::with_body(StatusCode::OK, response::JSON, body))
}

/// Refuses a revision that is newer than any in this cluster: the client has seen a different history and must relist.
pub(super) async fn refuse_unknown(
    call: &Call,
    revision: Revision,
) -> Result<Option<Response>, Refused> {
    let Reached::Never { latest } = call.api.reach(revision).await? else {
        return Ok(None);
    };
    let why = format!("too large resource version: {revision}, current: {latest}");
    Ok(Some(refused(&why)))
}

/// Builds the response for a watch that cannot start: 200 OK with a single Expired error event, as in Kubernetes.
pub(super) fn refused(why: &str) -> Response {
    let mut event = Vec::new();
    error(&Status::failure(Reason::Expired, why), &mut event);
    response::json(StatusCode::OK, event)
}

struct Watching {
    watch: Watch,
    filter: Filter,
    encoder: Encoder,
    converter: Option<Converter>,
    /// The existing objects that have yet to be sent as initial events.
    initial: Option<Objects>,
    /// The revision of the bookmark that ends the initial events, until it is sent.
    mark: Option<Revision>,
    /// When the next bookmark is due, if the client allows bookmarks.
    bookmark_at: Option<Instant>,
    ends_at: Instant,
    /// Becomes true when this server is cut off from the other servers, so that no more events would arrive.
    cut_off: Receiver<bool>,
    redefined: Option<DefinitionWatch>,
    renewals: Option<Renewals>,
    over: bool,
}

/// Detects that a custom kind's CRD was changed or deleted. Watches of that kind then end, as in Kubernetes.
struct DefinitionWatch(Watch);

impl DefinitionWatch {
    fn of(call: &Call) -> Option<Self> {
        let interest = Interest::Object(call.target.of.definition()?.key().clone());
        let now = call.api.store.state().revision();
        call.api.hub.watch(interest, now).ok().map(Self)
    }

    /// Completes when the CRD changes or is removed; never for a built-in kind. Marking the CRD for deletion does not
    /// count, because the watch must still report the deletion of the custom objects.
    async fn happened(this: Option<&mut Self>) {
        let Some(Self(watch)) = this else {
            return std::future::pending().await;
        };
        while let Some(Change { was: Some(was), now: Some(now), .. }) = watch.next().await {
            let (was, now) = (was.meta(), now.meta());
            if now.deletion.is_none() && now.generation != was.generation {
                return;
            }
        }
    }
}

impl Watching {
    /// The next chunk of event lines; `None` when the watch is over.
    async fn next(&mut self) -> Option<Bytes> {
        let mut out = Vec::new();
        while out.is_empty() && !self.over {
            if self.initial.is_some() {
                self.begin(&mut out);
            } else {
                self.await_events(&mut out).await;
            }
        }
        (!out.is_empty()).then(|| out.into())
    }

    /// Appends the next chunk of initial ADDED events.
    fn begin(&mut self, out: &mut Vec<u8>) {
        let Some(objects) = &mut self.initial else {
            return;
        };
        let encoder = &self.encoder;
        let more = objects.read(|object| {
            event("ADDED", encoder, object, out);
            if out.len() < CHUNK { ListFlow::Continue } else { ListFlow::Pause }
        });
        if more {
            return;
        }
        self.initial = None;
        if let Some(revision) = self.mark.take() {
            self.bookmark(revision, true, out);
        }
    }

    /// Waits for the next change, the next bookmark or the end of the watch.
    async fn await_events(&mut self, out: &mut Vec<u8>) {
        let wakes = self.bookmark_at.map_or(self.ends_at, |at| at.min(self.ends_at));
        tokio::select! {
            biased;
            () = tokio::time::sleep_until(wakes) => self.wake(out),
            () = wait_until_set(&mut self.cut_off) => self.over = true,
            change = self.watch.next() => match change {
                Some(change) => self.append_change(change, out).await,
                None => {
                    self.over = true;
                    let why = "too old resource version: the watch fell behind";
                    error(&Status::failure(Reason::Expired, why), out);
                }
            },
            () = DefinitionWatch::happened(self.redefined.as_mut()) => self.over = true,
            () = Renewals::due(self.renewals.as_mut()) => self.append_renewals(out),
        }
        // Add changes that are already queued to the same chunk.
        while !self.over && !out.is_empty() && out.len() < CHUNK {
            let Some(change) = self.watch.try_next() else {
                return;
            };
            self.append_change(change, out).await;
        }
    }

    fn wake(&mut self, out: &mut Vec<u8>) {
        let now = Instant::now();
        self.over = now >= self.ends_at;
        if self.bookmark_at.is_none() {
            return;
        }
        self.bookmark_at = Some(now + BOOKMARK_INTERVAL);
        if let Some(revision) = self.watch.bookmark() {
            self.bookmark(revision, false, out);
        }
    }

    async fn append_change(&mut self, mut change: Change, out: &mut Vec<u8>) {
        if let Some(converter) = &self.converter
            && let Err(status) = Box::pin(converter.change(&mut change, &self.filter)).await
        {
            self.over = true;
            return error(&status, out);
        }
        self.encoder.refresh_now();
        let Some(derived) = Derived::of(self.filter.kind()) else {
            return self.append_event(&change, out);
        };
        for change in derived.changes(&change) {
            self.append_event(&change, out);
        }
    }

    fn append_renewals(&mut self, out: &mut Vec<u8>) {
        let (Some(renewals), Some(revision)) = (&mut self.renewals, self.watch.bookmark()) else {
            return;
        };
        self.encoder.refresh_now();
        for change in renewals.changes(revision) {
            self.append_event(&change, out);
        }
    }

    fn append_event(&self, change: &Change, out: &mut Vec<u8>) {
        match self.filter.transition(change) {
            Some(Transition::Added(object)) => event("ADDED", &self.encoder, &object, out),
            Some(Transition::Modified(object)) => event("MODIFIED", &self.encoder, &object, out),
            Some(Transition::Deleted(object)) => event("DELETED", &self.encoder, &object, out),
            None => {}
        }
    }

    fn bookmark(&self, revision: Revision, ends_initial: bool, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"type\":\"BOOKMARK\",\"object\":");
        self.encoder.bookmark(revision, ends_initial, out);
        out.extend_from_slice(b"}\n");
    }
}

/// Waits until `flag` is true or its sender is dropped.
pub(super) async fn wait_until_set(flag: &mut Receiver<bool>) {
    drop(flag.wait_for(|set| *set).await);
}

fn event(of: &str, encoder: &Encoder, object: &Object, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"type\":\"");
    out.extend_from_slice(of.as_bytes());
    out.extend_from_slice(b"\",\"object\":");
    encoder.object(object, out);
    out.extend_from_slice(b"}\n");
}

fn error(status: &Status, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"type\":\"ERROR\",\"object\":");
    serialize(status, out);
    out.extend_from_slice(b"}\n");
}
