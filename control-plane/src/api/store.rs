//! The API's interface to the store: reads at the requested freshness, writes, and the mapping of store errors to HTTP
//! statuses.

use std::time::Duration;

use skiff_api::{Key, Kind, Object, Reason, Revision, Status};
use skiff_engine::State;
use skiff_store::{ProposeError, ReadError};
use tokio::time::Instant;

use super::Api;
use super::derived::Derived;
use super::options::Freshness;
use crate::http::response::{RETRY_SECONDS, Refused, overloaded, refuse, retry_after, unavailable};

/// How long a read waits for a revision that this server has not seen, as in Kubernetes.
const REVISION_WAIT: Duration = Duration::from_secs(3);

/// The result of waiting for a revision.
pub(super) enum Reached {
    /// A state at that revision or later.
    At(State),
    /// The revision is in the future: no acknowledged write has reached it.
    Never {
        /// The current revision.
        latest: Revision,
    },
}

impl Api {
    /// A linearizable read: the state includes every acknowledged write.
    ///
    /// # Errors
    /// 503 while there is no leader.
    pub(super) async fn read(&self) -> Result<State, Refused> {
        // Waiting would use up the time in which the client could ask another server.
        if *self.store.cut_off().borrow() {
            return Err(Self::cut_off());
        }
        self.store.read().await.map_err(read_error_status)
    }

    /// The error for a request that cannot be served while this server is cut off from the other servers.
    pub(super) fn cut_off() -> Refused {
        read_error_status(ReadError::NoLeader)
    }

    /// A state with the requested freshness.
    ///
    /// # Errors
    /// 503 while there is no leader, 504 for a future revision, 410 for one that is no longer available.
    pub(super) async fn state(&self, freshness: Freshness) -> Result<State, Refused> {
        match freshness {
            Freshness::Latest => self.read().await,
            Freshness::Any => {
                let state = self.store.state();
                // A server that has just joined has an empty state. Do not serve that as a stale read: clients would
                // conclude that everything was deleted.
                if state.revision() == Revision(0) {
                    return self.read().await;
                }
                Ok(state)
            }
            Freshness::NotOlderThan(revision) => match self.reach(revision).await? {
                Reached::At(state) => Ok(state),
                Reached::Never { latest } => Err(too_large(latest, revision)),
            },
            Freshness::Exact(revision) => {
                let latest = self.read().await?;
                if latest.revision() < revision {
                    return Err(too_large(latest.revision(), revision));
                }
                self.pages.at(revision, &latest, Instant::now()).ok_or_else(|| {
                    let message = "The resourceVersion for the provided list is too old.";
                    refuse(Reason::Expired, message)
                })
            }
        }
    }

    /// Waits until this server has applied `revision`, which the client may have seen on another server.
    ///
    /// # Errors
    /// 504 if the revision did not arrive in time and no leader could confirm whether it exists.
    pub(super) async fn reach(&self, revision: Revision) -> Result<Reached, Refused> {
        let state = self.store.state();
        if state.revision() >= revision {
            return Ok(Reached::At(state));
        }
        let latest = async {
            match self.store.read().await {
                Ok(state) => state,
                // Even without a leader, Raft entries in flight may still deliver the revision, so keep waiting.
                Err(_) => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            reached = self.store.reached(revision) => {
                reached.map(Reached::At).map_err(read_error_status)
            }
            latest = latest => Ok(match latest.revision() {
                latest if latest < revision => Reached::Never { latest },
                _ => Reached::At(latest),
            }),
            () = tokio::time::sleep(REVISION_WAIT) => {
                Err(too_large(self.store.state().revision(), revision))
            }
        }
    }

    /// The state that reads of `kind` see. It includes what is served but never stored: [`Derived`] objects, and node
    /// heartbeats as Leases.
    pub(super) fn served(&self, kind: Kind, state: &State) -> State {
        if let Some(derived) = Derived::of(kind) {
            return derived.state(state);
        }
        if kind != Kind::Lease {
            return state.clone();
        }
        let stored = state.list(kind, None).cloned();
        let beating = self.nodes.leases(state);
        State::restore(state.revision(), stored.chain(beating))
    }

    /// Confirms that this server has been the leader throughout `term`. A leader whose process was paused may have been
    /// replaced without noticing. Such a server cannot commit writes, but could still return errors based on stale
    /// state, such as "not found" or "already exists".
    ///
    /// # Errors
    /// 503 if leadership cannot be confirmed; the client's retry then reaches the current leader.
    pub(super) async fn confirm_leadership(&self, term: u64) -> Result<(), Refused> {
        self.read().await?;
        if self.store.is_leader() && self.store.status().term == term {
            return Ok(());
        }
        let message = "the leader changed while the request was being processed";
        Err(unavailable(message).into())
    }
}

/// The object at `key`, or a 404.
pub(super) fn existing<'a>(state: &'a State, key: &Key) -> Result<&'a Object, Status> {
    let found = state.get(key);
    found.ok_or_else(|| Status::not_found(key.kind, &key.name))
}

fn too_large(current: Revision, requested: Revision) -> Refused {
    let message = format!("Too large resource version: {requested}, current: {current}");
    let mut status = retry_after(Reason::Timeout, message, RETRY_SECONDS);
    if let Some(details) = &mut status.details {
        details.causes.push(skiff_api::Cause {
            reason: "ResourceVersionTooLarge".into(),
            message: "Too large resource version".into(),
            field: String::new(),
        });
    }
    status.into()
}

pub(super) fn read_error_status(err: ReadError) -> Refused {
    Box::new(match err {
        ReadError::Overloaded => overloaded(err),
        ReadError::NoLeader | ReadError::Behind | ReadError::Stopped => unavailable(err),
    })
}

pub(super) fn propose_error_status(err: ProposeError) -> Refused {
    let message = err.to_string();
    match err {
        ProposeError::NotLeader { .. } | ProposeError::TooNew { .. } => unavailable(message).into(),
        ProposeError::Overloaded => overloaded(message).into(),
        ProposeError::TooLarge { .. } => refuse(Reason::RequestEntityTooLarge, message),
        ProposeError::DiskFull => refuse(Reason::InsufficientStorage, message),
        // The write may or may not have been committed: the client has to check.
        ProposeError::LeadershipLost | ProposeError::Stopped => refuse(Reason::Timeout, message),
    }
}
