//! The simulated network: delays, ordering, partitions, message loss and broken connections. It decides whether and
//! when a message arrives, but does not deliver it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::message::{Message, Peer};
use crate::rng::Rng;
use crate::time::{Time, micros, millis};

/// What happens to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The message arrives at this time.
    Arrives(Time),
    /// The message is lost, and the broken connection is noticed at this time.
    Lost(Time),
}

/// The state of all network links.
#[derive(Debug)]
pub struct Network {
    rng: Rng,
    /// The links that are cut. Each entry is one direction.
    cut: BTreeSet<(Peer, Peer)>,
    /// The latest arrival time on each link, used to deliver messages in order.
    last: BTreeMap<(Peer, Peer), Time>,
    /// Loss rate per thousand messages between servers. Other messages are lost at a tenth of this rate.
    pub(crate) lost_per_mille: u64,
    /// Whether Raft messages may be reordered.
    pub(crate) reorders: bool,
}

impl Network {
    /// Creates a network without faults.
    pub(crate) const fn new(rng: Rng) -> Self {
        Self {
            rng,
            cut: BTreeSet::new(),
            last: BTreeMap::new(),
            lost_per_mille: 0,
            reorders: false,
        }
    }

    /// Cuts a link in one direction.
    pub(crate) fn cut(&mut self, from: Peer, to: Peer) {
        self.cut.insert((from, to));
    }

    /// Restores a link in one direction.
    pub(crate) fn restore(&mut self, from: Peer, to: Peer) {
        self.cut.remove(&(from, to));
    }

    /// Restores all links.
    pub(crate) fn restore_all(&mut self) {
        self.cut.clear();
    }

    /// The links that are cut.
    pub(crate) fn cuts(&self) -> impl Iterator<Item = (Peer, Peer)> {
        self.cut.iter().copied()
    }

    /// Whether a link is cut.
    pub(crate) fn is_cut(&self, from: Peer, to: Peer) -> bool {
        self.cut.contains(&(from, to))
    }

    /// Decides whether and when a message sent at `now` arrives.
    pub(crate) fn send(&mut self, now: Time, from: Peer, to: Peer, message: &Message) -> Fate {
        let between_servers = matches!((from, to), (Peer::Server(_), Peer::Server(_)));
        let lost = if between_servers { self.lost_per_mille } else { self.lost_per_mille / 10 };
        if self.is_cut(from, to) || self.rng.per_mille(lost) {
            // A broken connection is only noticed seconds later, by a timeout.
            return Fate::Lost(now + millis(self.rng.between(500, 5000)));
        }
        let raft = matches!(message, Message::Raft(_));
        let arrives = now + self.delay(message);
        if raft && self.reorders {
            let detour = if self.rng.per_mille(200) { 30 } else { 0 };
            return Fate::Arrives(arrives + millis(self.rng.between(0, detour)));
        }
        let last = self.last.entry((from, to)).or_default();
        let arrives = arrives.max(*last + micros(1));
        // A snapshot uses a separate connection, so it does not delay later messages.
        if !matches!(message, Message::Snapshot(_)) {
            *last = arrives;
        }
        Fate::Arrives(arrives)
    }

    fn delay(&mut self, message: &Message) -> Duration {
        if matches!(message, Message::Snapshot(_)) {
            return millis(self.rng.between(20, 500));
        }
        match self.rng.below(100) {
            0 => millis(self.rng.between(2, 40)),
            _ => micros(self.rng.between(100, 800)),
        }
    }
}
