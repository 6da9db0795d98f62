//! Counts a request whose client leaves before the response begins. hyper then drops the request's future, so only a
//! destructor can notice.

use crate::balance::eject::Outcome;
use crate::balance::{Tick, hang};
use crate::clock::Clock;
use crate::serve::body::Progress;
use crate::serve::proxy::RequestRecord;
use crate::serve::upstream::{Lease, Upstream};

/// One attempt that waits for its response.
pub(super) struct Waiting<'a> {
    /// `None` once the attempt has ended.
    pub(super) record: Option<&'a mut RequestRecord>,
    pub(super) upstream: &'a Upstream,
    pub(super) lease: &'a Lease,
    pub(super) clock: Clock,
    pub(super) began: Tick,
    /// The request's body, if it has one.
    pub(super) body: Option<&'a Progress>,
    pub(super) is_stream: bool,
}

impl Waiting<'_> {
    /// Ends the attempt, with or without a response.
    pub(super) fn end(mut self, is_answered: bool) {
        self.record = None;
        if is_answered {
            self.lease.endpoint.record_answer(self.began, self.clock.tick());
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Some(record) = self.record.take() else {
            return;
        };
        let was_due = !self.is_stream && self.body.is_none_or(Progress::is_complete);
        let now = self.clock.tick();
        if was_due && hang::has_hung(self.lease.endpoint.answers(), self.began, now) {
            record.hung();
            self.upstream.record_outcome(self.lease, Outcome::Bad, now);
        } else if was_due {
            record.unanswered();
        }
        record.abandoned();
    }
}
