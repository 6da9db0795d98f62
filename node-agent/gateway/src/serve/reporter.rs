//! Reports a connection's activity to the connection limiter: whether requests are in flight and whether data moved.
//! Runs at the periodic checks, so it adds no cost per request.

use skiff_conn_limit::{ConnectionSlot, InFlightRequest};

use super::Activity;

pub(super) struct ActivityReporter<'a> {
    slot: &'a ConnectionSlot,
    request: Option<InFlightRequest>,
    moved_bytes: u64,
}

impl<'a> ActivityReporter<'a> {
    pub(super) const fn new(slot: &'a ConnectionSlot) -> Self {
        Self { slot, request: None, moved_bytes: 0 }
    }

    pub(super) fn report(&mut self, activity: &Activity) {
        if activity.has_requests() {
            self.request.get_or_insert_with(|| self.slot.begin());
        } else {
            self.request = None;
        }
        let moved_bytes = activity.moved_bytes();
        if std::mem::replace(&mut self.moved_bytes, moved_bytes) != moved_bytes {
            self.slot.touch();
        }
    }
}
