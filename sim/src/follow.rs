//! A client's list-and-watch loop. When the connection breaks, it resumes from the last seen revision on another
//! server.

use skiff_api::{Object, Revision};
use skiff_engine::Change;
use skiff_store::watch::Interest;

use crate::context::Context;
use crate::invariants::watches::{Seen, Shown};
use crate::message::{Answer, Call, Item, Message, Peer, Refusal};

/// The client side of a list-and-watch.
#[derive(Debug)]
pub struct Follow {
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
pub enum News {
    /// A list returned this complete set of objects.
    Restarted(Vec<Object>),
    /// One object changed.
    Changed(Box<Change>),
    /// The watch ended and must be restarted after a delay.
    Lost,
}

impl Follow {
    /// Creates an idle watcher that will first connect to `server`.
    pub(crate) const fn new(me: Peer, interest: Interest, server: usize) -> Self {
        Self {
            me,
            interest,
            server,
            phase: Phase::Idle,
            last: None,
        }
    }

    /// Starts the list or resumes the watch, if idle.
    pub(crate) fn begin(&mut self, context: &mut Context) {
        if self.phase != Phase::Idle {
            return;
        }
        self.phase = match self.last {
            None => {
                let call = Call::List(self.interest.clone());
                Phase::Listing(context.ask(self.me, self.server, call))
            }
            Some(last) => {
                let call = Call::Watch(self.interest.clone(), last);
                Phase::Watching(context.ask(self.me, self.server, call))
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
    pub(crate) fn answer(
        &mut self,
        context: &mut Context,
        answer: Result<Answer, Refusal>,
    ) -> News {
        let Ok(Answer { objects, revision }) = answer else {
            return self.lost(context);
        };
        if let Some(last) = self.last {
            self.show(context, last, Shown::List(revision));
        }
        self.last = Some(revision);
        self.phase = Phase::Idle;
        self.begin(context);
        News::Restarted(objects)
    }

    /// Handles an item of a watch. Returns `None` for bookmarks and for items of other watches.
    pub(crate) fn item(&mut self, context: &mut Context, id: u64, item: Item) -> Option<News> {
        if self.phase != Phase::Watching(id) {
            return None;
        }
        let last = self.last.unwrap_or_default();
        match item {
            Item::Change(change) => {
                self.show(context, last, Shown::Change(&change));
                self.last = Some(change.revision);
                Some(News::Changed(change))
            }
            Item::Bookmark(revision) => {
                self.show(context, last, Shown::Bookmark(revision));
                self.last = Some(last.max(revision));
                None
            }
            Item::Gone => {
                context.say(format_args!("{} lists again after {last}", self.me));
                self.last = None;
                self.phase = Phase::Idle;
                Some(News::Lost)
            }
        }
    }

    /// Handles a broken connection by switching to the next server.
    pub(crate) fn lost(&mut self, context: &Context) -> News {
        self.phase = Phase::Idle;
        self.server = (self.server + 1) % context.options.servers.max(1);
        News::Lost
    }

    /// Checks, once the cluster is quiet, that the watch has delivered everything up to `revision`.
    pub(crate) fn must_have_seen(&self, context: &mut Context, revision: Revision) {
        if let (Phase::Watching(_), Some(last)) = (self.phase, self.last) {
            self.show(context, last, Shown::Bookmark(revision));
        }
    }

    fn show(&self, context: &mut Context, last: Revision, shown: Shown<'_>) {
        let reader = self.me.to_string();
        context.witness.watched(&Seen {
            reader: &reader,
            interest: &self.interest,
            last,
            shown,
        });
    }
}

/// Extracts the watch id and item from a watch message. Returns other messages as the error.
pub(crate) fn of_watch(message: Message) -> Result<(u64, Item), Message> {
    if let Message::Watch { id, item } = message {
        Ok((id, item))
    } else {
        Err(message)
    }
}
