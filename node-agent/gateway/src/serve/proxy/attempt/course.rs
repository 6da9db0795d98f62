//! One request's way to an endpoint: picks one, and decides after a failure whether the request is sent again, waits for a
//! pod, or fails.

use std::net::SocketAddr;

use http::Method;

use super::Attempts;
use crate::balance::eject::Outcome;
use crate::balance::retry::{self, AttemptFailure, Drops, RetryContext};
use crate::serve::proxy::{LocalResponse, RequestRecord, times};
use crate::serve::upstream::{BackendError, Hold, Lease};

/// What a request has been through.
pub(in crate::serve::proxy) struct Course<'a> {
    attempts: &'a Attempts<'a>,
    method: Method,
    tries: u8,
    avoid: Option<SocketAddr>,
    /// Whether a pooled connection has failed it.
    is_fresh: bool,
    drops: Drops,
    hold: Option<Hold<'a>>,
}

/// A failed attempt.
#[derive(Clone, Copy)]
pub(in crate::serve::proxy) struct Setback {
    pub(in crate::serve::proxy) failure: AttemptFailure,
    /// Whether it counts toward ejecting the endpoint.
    pub(in crate::serve::proxy) is_endpoint_fault: bool,
    /// Whether the request or a copy is left, with all of its body.
    pub(in crate::serve::proxy) is_whole: bool,
}

/// Counts a held request whose client leaves. hyper then drops the request's future, so only a destructor can notice.
struct Held<'a>(Option<&'a mut RequestRecord>);

impl Drop for Held<'_> {
    fn drop(&mut self) {
        if let Some(record) = self.0.take() {
            record.left_while_held();
        }
    }
}

impl<'a> Course<'a> {
    pub(in crate::serve::proxy) fn new(attempts: &'a Attempts<'a>, method: Method) -> Self {
        attempts.upstream.earn_retry();
        Self {
            attempts,
            method,
            tries: 0,
            avoid: None,
            is_fresh: false,
            drops: Drops::default(),
            hold: None,
        }
    }

    /// Whether the current attempt must open a connection. At a suspected pod, that shows whether the request would be lost.
    pub(super) const fn needs_new_connection(&self, lease: &Lease) -> bool {
        self.is_fresh || lease.is_suspected
    }

    /// Whether the request could be sent again after a pod has received it, if it has no body.
    pub(super) fn may_repeat(&self) -> bool {
        self.method.is_safe() && self.tries <= self.attempts.live.route.settings.retries
    }

    /// Picks the endpoint of the next attempt, and waits for one if a pod is on its way.
    pub(in crate::serve::proxy) async fn next(
        &mut self,
        record: &mut RequestRecord,
    ) -> Result<Lease, LocalResponse> {
        let Attempts { worker, live, upstream, affinity, .. } = *self.attempts;
        let lease = loop {
            let picked = upstream.pick(times(worker, live), self.avoid, affinity);
            let is_missing = match &picked {
                Ok(lease) => lease.endpoint.pod.is_leaving,
                Err(error) => *error == BackendError::NoEndpoints,
            };
            if !is_missing || !upstream.demand.is_patient() {
                break picked.map_err(|error| self.attempts.unavailable(error))?;
            }
            drop(picked);
            if self.hold.is_none() {
                record.held();
            }
            Box::pin(self.wait(record)).await?;
        };
        // Once the wait is over, one request at a time finds out whether a silent machine is back.
        let is_being_tried =
            lease.is_suspected && lease.endpoint.is_failing() && lease.endpoint.load().open > 1;
        if is_being_tried && !upstream.demand.is_patient() {
            return Err(self.attempts.unavailable(BackendError::NoEndpoints));
        }
        if self.drops.rule_out(lease.endpoint.address) {
            return Err(self.attempts.error_response(AttemptFailure::Broken));
        }
        record.tried(lease.endpoint.address);
        self.tries += 1;
        Ok(lease)
    }

    /// Returns when the request may be tried again, or else its response.
    pub(in crate::serve::proxy) async fn recover(
        &mut self,
        lease: Lease,
        setback: Setback,
        record: &mut RequestRecord,
    ) -> Result<(), LocalResponse> {
        let Setback { failure, is_endpoint_fault, is_whole } = setback;
        let Attempts { worker, live, upstream, .. } = *self.attempts;
        if is_endpoint_fault {
            upstream.record_outcome(&lease, Outcome::Bad, worker.shared.clock.tick());
        }
        let is_unsent = is_whole && failure == AttemptFailure::Connect;
        let may_wait = || {
            if is_endpoint_fault {
                upstream.demand.refused();
            }
            upstream.demand.is_patient()
        };
        let context = RetryContext {
            method: &self.method,
            body_used: !is_whole,
            tries: self.tries,
            retries_max: live.route.settings.retries,
        };
        // Retrying after a stale pooled connection adds no load to the service, so it does not use the budget.
        let is_free = failure == AttemptFailure::Stale && !self.is_fresh;
        let is_futile =
            is_unsent && is_endpoint_fault && lease.is_only && (may_wait() || lease.is_suspected);
        let is_retried = !is_futile
            && retry::is_allowed(failure, &context)
            && (is_free || upstream.spend_retry());
        self.drops.note(failure, lease.endpoint.address);
        self.is_fresh |= failure == AttemptFailure::Stale;
        self.avoid = is_endpoint_fault.then_some(lease.endpoint.address);
        if is_retried {
            record.retried();
            Ok(())
        } else if is_unsent && may_wait() {
            drop(lease);
            self.tries = self.drops.count();
            self.wait(record).await
        } else if is_unsent && (lease.is_suspected || lease.endpoint.pod.is_leaving) {
            Err(self.attempts.unavailable(BackendError::NoEndpoints))
        } else {
            Err(self.attempts.error_response(failure))
        }
    }

    async fn wait(&mut self, record: &mut RequestRecord) -> Result<(), LocalResponse> {
        let attempts = self.attempts;
        let hold = self.hold.take().map_or_else(|| attempts.upstream.demand.begin_hold(), Ok);
        let hold = self.hold.insert(hold.map_err(|error| attempts.unavailable(error))?);
        record.paused();
        let mut held = Held(Some(record));
        let paused = hold.pause().await;
        held.0 = None;
        paused.map_err(|error| attempts.unavailable(error))
    }
}
