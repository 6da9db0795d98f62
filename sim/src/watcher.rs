//! A client's list-and-watch loop. When the connection breaks, it resumes from the last seen revision on another
//! server.

use skiff_api::{Object, Revision};
use skiff_engine::Change;
use skiff_store::watch::Interest;

use crate::context::Context;
use crate::invariants::watches::{DeliveredItem, Delivery};
use crate::message::{Call, CallError, CallOutput, Item, Peer};

/// The client side of a list-and-watch.
#[derive(Debug)]
pub struct Watcher {
    me: Peer,
    interest: Interest,
    server: usize,
    phase: Phase,
    /// The revision up to which all changes were seen; `None` before the first list.
    last: Option<Revision>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Idle,
    Listing(u64),
    Watching(u64),
}

/// An update from a list-and-watch.
#[derive(Debug)]
pub enum WatchUpdate {
    /// A list returned this complete set of objects.
    Restarted(Vec<Object>),
    /// One object changed.
    Changed(Box<Change>),
    /// The watch ended and must be restarted after a delay.
    Lost,
}

impl Watcher {
    /// Creates an idle watcher that will first connect to `server`.
    pub(crate) const fn new(me: Peer, interest: Interest, server: usize) -> Self {
        Self { me, interest, server, phase: Phase::Idle, last: None }
    }

    /// Starts the list or resumes the watch, if idle.
    pub(crate) fn begin(&mut self, context: &mut Context) {
        if self.phase != Phase::Idle {
            return;
        }
        self.phase = match self.last {
            None => {
                let call = Call::List(self.interest.clone());
                Phase::Listing(context.request(self.me, self.server, call))
            }
            Some(last) => {
                let call = Call::Watch(self.interest.clone(), last);
                Phase::Watching(context.request(self.me, self.server, call))
            }
        };
    }

    /// Id of the current list or watch request.
    pub(crate) const fn id(&self) -> Option<u64> {
        match self.phase {
            Phase::Idle => None,
            Phase::Listing(id) | Phase::Watching(id) => Some(id),
        }
    }

    /// Id of the pending list request, if any.
    pub(crate) const fn listing(&self) -> Option<u64> {
        match self.phase {
            Phase::Listing(id) => Some(id),
            Phase::Idle | Phase::Watching(_) => None,
        }
    }

    /// Handles the response to the list request.
    pub(crate) fn listed(
        &mut self,
        context: &mut Context,
        answer: Result<CallOutput, CallError>,
    ) -> WatchUpdate {
        let Ok(CallOutput { objects, revision }) = answer else {
            return self.lost(context);
        };
        if let Some(last) = self.last {
            self.show(context, last, DeliveredItem::List(revision));
        }
        self.last = Some(revision);
        self.phase = Phase::Idle;
        self.begin(context);
        WatchUpdate::Restarted(objects)
    }

    /// Handles an item of a watch. Returns `None` for bookmarks and for items of other watches.
    pub(crate) fn item(
        &mut self,
        context: &mut Context,
        id: u64,
        item: Item,
    ) -> Option<WatchUpdate> {
        if self.phase != Phase::Watching(id) {
            return None;
        }
        let last = self.last.unwrap_or_default();
        match item {
            Item::Change(change) => {
                self.show(context, last, DeliveredItem::Change(&change));
                self.last = Some(change.revision);
                Some(WatchUpdate::Changed(change))
            }
            Item::Bookmark(revision) => {
                self.show(context, last, DeliveredItem::Bookmark(revision));
                self.last = Some(last.max(revision));
                None
            }
            Item::Gone => {
                context.log(format_args!("{} lists again after {last}", self.me));
                self.last = None;
                self.phase = Phase::Idle;
                Some(WatchUpdate::Lost)
            }
        }
    }

    /// Handles a broken connection by switching to the next server.
    pub(crate) fn lost(&mut self, context: &Context) -> WatchUpdate {
        self.phase = Phase::Idle;
        self.server = (self.server + 1) % context.options.servers.max(1);
        WatchUpdate::Lost
    }

    /// Checks, once the cluster is quiet, that the watch has delivered everything up to `revision`.
    pub(crate) fn must_have_seen(&self, context: &mut Context, revision: Revision) {
        if let (Phase::Watching(_), Some(last)) = (self.phase, self.last) {
            self.show(context, last, DeliveredItem::Bookmark(revision));
        }
    }

    fn show(&self, context: &mut Context, last: Revision, shown: DeliveredItem<'_>) {
        let reader = self.me.to_string();
        context.checker.watched(&Delivery {
            reader: &reader,
            interest: &self.interest,
            last,
            shown,
        });
    }
}
