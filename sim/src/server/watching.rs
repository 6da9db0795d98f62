//! The server side of watches: sends changes to their readers as they are applied.

use std::collections::BTreeMap;

use skiff_api::Revision;
use skiff_store::watch::{Interest, Watch, WatchHub};

use crate::context::Context;
use crate::message::{Item, Message, Peer};
use crate::mutation::Mutation;

/// A server's open watches, by request id.
#[derive(Debug, Default)]
pub(super) struct OpenWatches(BTreeMap<u64, (Peer, Watch)>);

impl OpenWatches {
    /// Starts a watch.
    pub(super) fn begin(
        &mut self,
        context: &mut Context,
        (me, hub): (usize, &WatchHub),
        (from, id): (Peer, u64),
        (interest, mut since): (Interest, Revision),
    ) {
        if context.has_mutation(Mutation::ResumeFromNow) && since < hub.latest() {
            since = hub.latest();
        }
        match hub.watch(interest, since) {
            Ok(watch) => {
                self.0.insert(id, (from, watch));
                self.pump(context, me);
            }
            Err(_) => gone(context, me, from, id),
        }
    }

    /// Sends each watch its new changes.
    pub(super) fn pump(&mut self, context: &mut Context, me: usize) {
        self.0.retain(|id, (to, watch)| {
            while let Some(change) = watch.try_next() {
                let item = Item::Change(Box::new(change));
                context.send(Peer::Server(me), *to, Message::Watch { id: *id, item });
            }
            if !watch.is_live() {
                gone(context, me, *to, *id);
            }
            watch.is_live()
        });
    }

    /// Sends a bookmark on each watch.
    pub(super) fn bookmark(&mut self, context: &mut Context, me: usize) {
        for (id, (to, watch)) in &self.0 {
            if let Some(revision) = watch.bookmark() {
                let item = Item::Bookmark(revision);
                context.send(Peer::Server(me), *to, Message::Watch { id: *id, item });
            }
        }
    }

    /// Removes a watch whose connection broke.
    pub(super) fn end(&mut self, id: u64) {
        self.0.remove(&id);
    }

    /// The id and reader of each watch.
    pub(super) fn readers(&self) -> impl Iterator<Item = (u64, Peer)> {
        self.0.iter().map(|(id, (peer, _))| (*id, *peer))
    }
}

fn gone(context: &mut Context, me: usize, to: Peer, id: u64) {
    let item = Item::Gone;
    context.send(Peer::Server(me), to, Message::Watch { id, item });
}
