//! Reports a connection's activity to the connection limiter: whether requests are in flight and whether data moved.
//! Runs at the periodic checks, so it adds no cost per request.

use skiff_door::{Place, UnderWay};

use super::Activity;

pub(super) struct Presence<'a> {
    place: &'a Place,
    request: Option<UnderWay>,
    moved_bytes: u64,
}

impl<'a> Presence<'a> {
    pub(super) const fn new(place: &'a Place) -> Self {
        Self {
            place,
            request: None,
            moved_bytes: 0,
        }
    }

    pub(super) fn tell(&mut self, activity: &Activity) {
        if activity.has_requests() {
            self.request.get_or_insert_with(|| self.place.begin());
        } else {
            self.request = None;
        }
        let moved_bytes = activity.moved_bytes();
        if std::mem::replace(&mut self.moved_bytes, moved_bytes) != moved_bytes {
            self.place.touch();
        }
    }
}
