//! Runs the engine's write path for a request: calls the required webhooks, then proposes the resulting write.
//!
//! Requests that allocate Service addresses or quota run one at a time, so that each sees the previous allocation. All
//! writes go to the leader, so an in-memory lock on the leader is enough. The lock is valid for one Raft term. A new
//! leader applies its predecessor's allocations before it allocates, and a deposed leader's proposal is rejected
//! (docs/decisions/0014).

use std::sync::Arc;

use serde_json::Value;
use skiff_api::{Object, Reason, Status};
use skiff_engine::admit::ownership::Writer;
use skiff_engine::rbac::Subject;
use skiff_engine::write::{self, Change, Decision, Operation};
use skiff_engine::{Author, Outcome, Stamp, State, Write};
use tokio::sync::OwnedMutexGuard;

use super::Api;
use super::request::Call;
use super::store::propose_error_status;
use crate::http::response::{Refused, refuse, unavailable};
use crate::identity::auth::{AccessRequest, Requester, authorize};
use crate::util::stamper;

/// The exclusive right to allocate addresses, ports and quota during one Raft term.
pub(super) struct AllocationLock {
    term: u64,
    held: OwnedMutexGuard<()>,
}

/// The result of admission for a write that has not been proposed to the store yet.
pub(super) struct Decided {
    pub(super) decision: Decision,
    lock: Option<AllocationLock>,
    /// The object in the request's version, if the kind has a conversion webhook.
    converted: Option<Object>,
}

impl write::Requester for Call {
    fn subject(&self) -> Subject<'_> {
        self.who.subject()
    }

    fn is_limited_by_rbac(&self) -> bool {
        !self.who.is_admin()
    }

    fn authorize(&self, change: Change<'_>, state: &State) -> Result<(), Status> {
        self.audit.change(change);
        let who = Requester { origin: self.origin, ..Requester::known(&self.who) };
        authorize(&who, &AccessRequest::Change(change), state)?;
        if let Some(node) = self.who.node() {
            self.api.nodes.check_recovery(node, change, state)?;
        }
        Ok(())
    }

    fn user_info(&self) -> Value {
        Self::user_info(self)
    }

    fn warn(&self, warnings: Vec<String>) {
        Self::warn(self, warnings);
    }

    fn annotate(&self, key: String, value: String) {
        self.audit.annotate(key, value);
    }
}

impl Call {
    /// Runs admission and webhooks for `operation` against `state`, and returns the write to propose.
    ///
    /// # Errors
    /// Any rejection by admission or a webhook; 503 if the request allocates addresses or quota and this server is not
    /// the leader.
    pub(super) async fn decide(
        &self,
        state: &State,
        writer: Writer<'_>,
        dry_run: bool,
        operation: Operation<'_>,
    ) -> Result<Decided, Refused> {
        self.check_operation(state).await?;
        let request = write::Request {
            state,
            stamp: Stamp::draw(&mut stamper()),
            requester: self,
            writer,
            of: &self.target.of,
            part: self.target.subresource,
            dry_run: dry_run || self.sandbox.as_ref().is_some_and(|sandbox| sandbox.is_forecast),
        };
        let step = write::begin(&request, operation)?;
        let mut admitted = self.api.webhooks.resolve(step).await?;
        let converted = match self.converter() {
            Some(converter) => Some(Box::pin(converter.store(state, &mut admitted)).await?),
            None => None,
        };
        if !dry_run {
            admitted.keep_write();
        }
        let (lock, decision) = if admitted.needs_lock() && self.sandbox.is_none() {
            let lock = self.api.lock_allocations().await?;
            (Some(lock), admitted.finish(&self.api.store.state())?)
        } else {
            (None, admitted.finish(state)?)
        };
        super::ingress::warn(self, state, &decision.object);
        Ok(Decided { decision, lock, converted })
    }
}

impl Api {
    pub(super) async fn lock_allocations(&self) -> Result<AllocationLock, Refused> {
        let held = Arc::clone(&self.allocation_lock).lock_owned().await;
        let message =
            "this server is not the leader, and only the leader allocates addresses and quota";
        let term = self.store.leads_in().ok_or_else(|| unavailable(message))?;
        Ok(AllocationLock { term, held })
    }

    /// Proposes in a separate task, so that the lock is held until the write is applied, even if the client disconnects.
    pub(super) async fn propose_locked(
        &self,
        lock: AllocationLock,
        author: Option<Author>,
        write: Write,
    ) -> Result<Vec<Outcome>, Refused> {
        let (store, AllocationLock { term, held }) = (self.store.clone(), lock);
        let proposed = tokio::spawn(async move {
            let outcomes = store.propose_by(author, Some(term), vec![write]).await;
            drop(held);
            outcomes
        });
        let aborted = |err| refuse(Reason::InternalError, format!("the write was aborted: {err}"));
        proposed.await.map_err(aborted)?.map_err(propose_error_status)
    }
}

impl Call {
    /// The state that this request's writes apply to.
    pub(super) fn state(&self) -> State {
        self.sandbox
            .as_ref()
            .map_or_else(|| self.api.store.state(), |sandbox| sandbox.fork().state.clone())
    }

    /// Proposes writes in the client's name, and waits for their outcomes.
    pub(super) async fn propose(&self, writes: Vec<Write>) -> Result<Vec<Outcome>, Refused> {
        if let Some(sandbox) = &self.sandbox {
            return Ok(sandbox.fork().apply(writes));
        }
        self.api.store.propose_by(self.author(), None, writes).await.map_err(propose_error_status)
    }

    /// Proposes a decision's write, if it has one. Returns the object to respond with, or `None` if the write
    /// conflicted with a concurrent change.
    ///
    /// # Errors
    /// 503, 429, 413, 507 or 504, as the store reports.
    pub(super) async fn commit(&self, decided: Decided) -> Result<Option<Object>, Refused> {
        let Decision { object, removes, write } = decided.decision;
        let responds_with_stored = !removes && decided.converted.is_none();
        let object = decided.converted.unwrap_or(object);
        let Some(write) = write else {
            return Ok(Some(object));
        };
        let outcomes = match decided.lock {
            None => self.propose(vec![write]).await?,
            Some(lock) => self.api.propose_locked(lock, self.author(), write).await?,
        };
        match outcomes.into_iter().next() {
            Some(Outcome::Done(stored)) if responds_with_stored => Ok(Some(stored)),
            Some(Outcome::Done(stored)) => Ok(Some(object.with_revision(stored.revision()))),
            Some(Outcome::Conflict { .. }) => Ok(None),
            None => {
                Err(refuse(Reason::InternalError, "the store returned no outcome for the write"))
            }
        }
    }
}
