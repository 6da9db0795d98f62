//! List+watch as a state machine: Empty → Listed → Watching, and back to Empty on 410 Gone. Tracks its position only by
//! revision, and never skips events without emitting [`Event::Restarted`].

use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use skiff_api::{Kind, Reason, Status, json};
use tokio::time::Instant;

use crate::body::Lines;
use crate::client::{Client, is_behind};
use crate::error::ClientError;
use crate::options::ListOptions;
use crate::request::{Request, collection_path};
use crate::retry::{self, Backoff};

/// Duration of one watch request. Renewing watches lets load rebalance across the servers.
const WATCH_SECONDS: u32 = 290;

/// Maximum backoff, and so the longest delay in noticing that the cluster has recovered.
const LONGEST_WAIT: Duration = Duration::from_secs(5);

/// If the servers stay behind the watcher's revision for this long, assume that the cluster was restored to an earlier
/// state and list again.
const BEHIND_MAX: Duration = Duration::from_secs(60);

/// A watch that ends sooner than this and without an event counts as failed.
const SHORT: Duration = Duration::from_secs(1);

/// A change to the watched collection.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// The complete current list. Known objects that are missing from it have been deleted.
    Restarted(Vec<Value>),
    /// An object was created or changed.
    Applied(Value),
    /// An object was deleted; this is its last state.
    Deleted(Value),
}

/// Watches a collection, recovering from broken connections, server failures and expired revisions.
pub struct Watcher {
    client: Client,
    kind: Kind,
    namespace: Option<String>,
    options: ListOptions,
    accept: &'static str,
    view: Option<&'static str>,
    state: State,
    /// Earliest time for the next request (backoff).
    not_before: Option<Instant>,
    backoff: Backoff,
    /// Since when every server tried has been behind the watcher's revision.
    behind: Option<Instant>,
}

enum State {
    /// No revision yet; the next step lists the collection.
    Empty,
    /// All events up to `revision` were delivered, and no watch is open.
    Listed { revision: String },
    /// A watch is open, and all events up to `revision` were delivered.
    Watching { revision: String, lines: Lines, since: Instant },
}

/// One line of a watch response.
#[derive(Deserialize)]
struct Line {
    #[serde(rename = "type")]
    kind: String,
    object: Value,
}

impl Watcher {
    /// Creates a watcher for a kind, in one namespace or (with `None`) in all. Sends no request yet.
    #[must_use]
    pub fn new(
        client: Client,
        kind: Kind,
        namespace: Option<String>,
        options: ListOptions,
    ) -> Self {
        Self {
            client,
            kind,
            namespace,
            options,
            accept: "application/json",
            view: None,
            state: State::Empty,
            not_before: None,
            backoff: Backoff::up_to(LONGEST_WAIT),
            behind: None,
        }
    }

    /// Starts at a revision and skips the initial list. For callers that have already listed.
    #[must_use]
    pub fn from_revision(mut self, revision: impl Into<String>) -> Self {
        self.state = State::Listed { revision: revision.into() };
        self
    }

    /// Sets the `Accept` header of watch requests, for example to receive tables. It does not affect the watcher's list
    /// requests, so it suits callers that do their own listing.
    #[must_use]
    pub fn accept(mut self, accept: &'static str) -> Self {
        self.accept = accept;
        self
    }

    /// Asks for a reduced view of the objects.
    #[doc(hidden)]
    #[must_use]
    pub fn view(mut self, view: Option<&'static str>) -> Self {
        self.view = view;
        self
    }

    /// Waits for the next event, without a timeout. Cancel-safe.
    ///
    /// # Errors
    /// Any [`ClientError`]. The watcher remains usable: the next call resumes at the same revision after an exponential
    /// backoff.
    pub async fn next(&mut self) -> Result<Event, ClientError> {
        loop {
            if let Some(instant) = self.not_before {
                tokio::time::sleep_until(instant).await;
                self.not_before = None;
            }
            match self.step().await {
                Ok(Some(event)) => {
                    self.backoff.reset();
                    return Ok(event);
                }
                Ok(None) => {}
                Err(error) => {
                    self.wait();
                    return Err(error);
                }
            }
        }
    }

    /// Runs one step of the state machine. For cancel safety, the state changes only after the last `await`.
    async fn step(&mut self) -> Result<Option<Event>, ClientError> {
        match &mut self.state {
            State::Empty => {
                let namespace = self.namespace.as_deref();
                let list =
                    self.client.list_view(self.kind, namespace, &self.options, self.view).await?;
                self.state = State::Listed { revision: list.revision };
                Ok(Some(Event::Restarted(list.items)))
            }
            State::Listed { revision } => {
                let revision = revision.clone();
                let opened = self.client.stream(self.request(&revision)).await;
                match opened {
                    Ok(stream) => {
                        let (lines, since) = (stream.lines(), Instant::now());
                        self.state = State::Watching { revision, lines, since };
                        Ok(None)
                    }
                    Err(error) if expired(error.status()) => self.relist(),
                    Err(error) if error.status().is_some_and(is_behind) => self.wait_for(error),
                    Err(error) => Err(error),
                }
            }
            State::Watching { lines, .. } => match lines.next().await {
                Ok(Some(line)) => self.read(&line),
                Ok(None) => {
                    if self.end() < SHORT {
                        // The watch ended almost at once: the server is probably shutting down or has lost its leader.
                        self.client.prefer_next_server();
                        self.wait();
                    }
                    Ok(None)
                }
                Err(error) => {
                    self.end();
                    Err(error)
                }
            },
        }
    }

    fn request(&self, revision: &str) -> Request {
        let request = Request::get(collection_path(self.kind, self.namespace.as_deref()))
            .accept(self.accept)
            .query_opt("view", self.view)
            .query("watch", "true")
            .query("allowWatchBookmarks", "true")
            .query("resourceVersion", revision)
            .query("timeoutSeconds", WATCH_SECONDS.to_string());
        self.options.select(request)
    }

    fn read(&mut self, line: &[u8]) -> Result<Option<Event>, ClientError> {
        if line.is_empty() {
            return Ok(None);
        }
        let line: Line = serde_json::from_slice(line).map_err(|error| self.undecodable(error))?;
        if line.kind == "ERROR" {
            return self.fail(line.object);
        }
        self.behind = None;
        let seen = revision_of(&line.object);
        if let (State::Watching { revision, .. }, false) = (&mut self.state, seen.is_empty()) {
            seen.clone_into(revision);
        }
        Ok(match line.kind.as_str() {
            "ADDED" | "MODIFIED" => Some(Event::Applied(line.object)),
            "DELETED" => Some(Event::Deleted(line.object)),
            // Bookmarks and unknown event types only advance the revision.
            _ => None,
        })
    }

    /// Handles an `ERROR` event, whose `Status` ends the watch.
    fn fail(&mut self, object: Value) -> Result<Option<Event>, ClientError> {
        let status: Status =
            serde_json::from_value(object).map_err(|error| self.undecodable(error))?;
        if expired(Some(&status)) {
            return self.relist();
        }
        self.end();
        self.client.prefer_next_server();
        let behind = is_behind(&status);
        let error = ClientError::Status(Box::new(status));
        if behind { self.wait_for(error) } else { Err(error) }
    }

    /// Closes the watch after an event that cannot be decoded.
    fn undecodable(&mut self, error: serde_json::Error) -> ClientError {
        self.end();
        ClientError::Decode(error)
    }

    /// Handles a server that has not reached the watcher's revision. Retries without listing again, until the servers
    /// have been behind for [`BEHIND_MAX`].
    fn wait_for(&mut self, error: ClientError) -> Result<Option<Event>, ClientError> {
        let since = *self.behind.get_or_insert_with(Instant::now);
        if since.elapsed() >= BEHIND_MAX {
            return self.relist();
        }
        Err(error)
    }

    /// Discards the revision, which the server cannot resume from, so that the next step lists again.
    fn relist(&mut self) -> Result<Option<Event>, ClientError> {
        self.state = State::Empty;
        self.behind = None;
        // Back off, in case the server reports every revision as expired.
        self.wait();
        Ok(None)
    }

    /// Closes the watch, keeping its revision for the next one. Returns how long it was open.
    fn end(&mut self) -> Duration {
        let State::Watching { revision, since, .. } = &mut self.state else {
            return Duration::ZERO;
        };
        let (revision, lasted) = (std::mem::take(revision), since.elapsed());
        self.state = State::Listed { revision };
        if lasted >= SHORT {
            self.behind = None;
            self.backoff.reset();
        }
        lasted
    }

    fn wait(&mut self) {
        self.not_before = Some(Instant::now() + self.backoff.wait(retry::jitter()));
    }
}

/// The `resourceVersion` of an object, or of the object in a one-row table.
fn revision_of(object: &Value) -> &str {
    match json::text(object, "/metadata/resourceVersion") {
        "" => json::text(object, "/rows/0/object/metadata/resourceVersion"),
        revision => revision,
    }
}

fn expired(status: Option<&Status>) -> bool {
    status.is_some_and(|s| s.code == 410 || s.is(Reason::Expired) || s.is(Reason::Gone))
}

#[cfg(test)]
mod tests;
