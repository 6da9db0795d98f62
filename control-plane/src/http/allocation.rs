//! Services get their addresses and ports here, one after the other: what one was given must be in
//! the state before the next one looks for what is free. Objects that a quota limits take turns, too.
//!
//! All writes come to the leader, so a turn in its memory is enough. A turn is good for one term of
//! leadership: whatever another leader gave before is in the state by then, and what a deposed one
//! has not brought into the log by then never gets there (docs/decisions/0014).

use std::sync::Arc;

use skiff_api::{Kind, Object, Reason, Status, Subresource};
use skiff_engine::quota::Quotas;
use skiff_engine::{Write, network};
use tokio::sync::OwnedMutexGuard;

use super::Api;
use super::reply::{Refused, refuse, retry_after};
use super::store::{RETRY_SECONDS, outcome, unwritable};

/// The right to give addresses, ports and room in quotas.
pub(super) struct Turn {
    term: u64,
    held: OwnedMutexGuard<()>,
    quotas: Box<Quotas>,
}

impl Api {
    /// Gives a service its addresses and ports, and any object its room in quotas, in a turn that lasts until it
    /// is written.
    ///
    /// # Errors
    /// 403 beyond a quota, 503 if this server does not lead, 422 for what is asked for and cannot be had, 500 if nothing is left.
    pub(super) async fn allocate(
        &self,
        part: Option<Subresource>,
        old: Option<&Object>,
        object: Object,
    ) -> Result<(Option<Turn>, Object), Refused> {
        let key = object.key().clone();
        let is_limited = || Quotas::limit(&self.store.state(), &key.namespace, key.kind);
        if !matches!(part, None | Some(Subresource::Resize))
            || (key.kind != Kind::Service && !is_limited())
        {
            return Ok((None, object));
        }
        let held = Arc::clone(&self.services).lock_owned().await;
        let term = self.store.leads_in().ok_or_else(|| {
            let message = "this server does not lead, and only the leader gives addresses";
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
            .take(old, &object)
            .map_err(|why| Status::forbidden(key.kind, &key.name, &why))?;
        Ok((Some(Turn { term, held, quotas }), object))
    }

    /// Proposes one write; `None` if its guard failed. With a turn, that is kept until the outcome
    /// is in the state, whether or not the client still waits for it.
    ///
    /// # Errors
    /// 503, 429, 413, 507 and 504 as the store says.
    pub(super) async fn write_in(
        &self,
        turn: Option<Turn>,
        write: Write,
    ) -> Result<Option<Object>, Refused> {
        let Some(Turn { term, held, quotas }) = turn else {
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
                format!("the write was given up: {err}"),
            )
        })?;
        outcome(outcomes.map_err(|err| unwritable(&err))?)
    }
}
