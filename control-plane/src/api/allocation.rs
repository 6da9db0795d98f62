//! Serializes the allocation of Service addresses and ports: one allocation must be in the state before the next
//! searches for free ones. Writes of objects that a quota limits are serialized in the same way.
//!
//! All writes go to the leader, so an in-memory lock is enough. The lock is valid for one Raft term: the allocations of
//! earlier leaders are already in the state, and a deposed leader can no longer append its own to the log
//! (docs/decisions/0014).

use std::sync::Arc;

use skiff_api::{Kind, Object, Reason, Status, Subresource};
use skiff_engine::Write;
use skiff_engine::policy::network;
use skiff_engine::policy::quota::Quotas;
use tokio::sync::OwnedMutexGuard;

use super::Api;
use super::store::{RETRY_SECONDS, outcome, propose_error_status};
use crate::http::response::{Refused, refuse, retry_after};

/// Holds the exclusive right to allocate addresses, ports and quota during one Raft term.
pub(super) struct AllocationLock {
    term: u64,
    held: OwnedMutexGuard<()>,
    quotas: Box<Quotas>,
}

impl Api {
    /// Allocates addresses and ports for a Service, and quota for any object. Returns the lock, if one was needed; hold
    /// it until the object is written.
    ///
    /// # Errors
    /// 403 if a quota is exceeded, 503 if this server is not the leader, 422 if a requested address or port is
    /// unavailable, 500 if the range is exhausted.
    pub(super) async fn allocate(
        &self,
        part: Option<Subresource>,
        old: Option<&Object>,
        object: Object,
    ) -> Result<(Option<AllocationLock>, Object), Refused> {
        let key = object.key().clone();
        let is_limited = || Quotas::limit(&self.store.state(), &key.namespace, key.kind);
        if !matches!(part, None | Some(Subresource::Resize))
            || (key.kind != Kind::Service && !is_limited())
        {
            return Ok((None, object));
        }
        let held = Arc::clone(&self.allocation_lock).lock_owned().await;
        let term = self.store.leads_in().ok_or_else(|| {
            let message =
                "this server is not the leader, and only the leader allocates addresses and quota";
            let status = Status::failure(Reason::ServiceUnavailable, message);
            retry_after(status, RETRY_SECONDS)
        })?;
        let state = self.store.state();
        let object = if key.kind == Kind::Service {
            network::allocate(&state, object)?
        } else {
            object
        };
        let mut quotas = Box::new(Quotas::read(&state, &key.namespace));
        quotas
            .reserve(old, &object)
            .map_err(|why| Status::forbidden(key.kind, &key.name, &why))?;
        Ok((Some(AllocationLock { term, held, quotas }), object))
    }

    /// Proposes one write; `None` if its guard failed. The allocation lock, if given, is held until the outcome is in
    /// the state, even if the client disconnects.
    ///
    /// # Errors
    /// 503, 429, 413, 507 or 504, depending on the store's error.
    pub(super) async fn write_locked(
        &self,
        lock: Option<AllocationLock>,
        write: Write,
    ) -> Result<Option<Object>, Refused> {
        let Some(AllocationLock { term, held, quotas }) = lock else {
            return self.write(write).await;
        };
        let store = self.store.clone();
        let proposed = tokio::spawn(async move {
            let outcomes = store.propose_in(term, vec![quotas.charge(write)]).await;
            drop(held);
            outcomes
        });
        let outcomes = proposed.await.map_err(|err| {
            refuse(
                Reason::InternalError,
                format!("the write was aborted: {err}"),
            )
        })?;
        outcome(outcomes.map_err(|err| propose_error_status(&err))?)
    }
}
