//! State shared by all simulated components: time, randomness, the network, the event queue, the invariant checker and
//! the trace.

use std::collections::BTreeSet;
use std::time::Duration;

use skiff_engine::State;

use crate::event::{Event, Events};
use crate::invariants::InvariantChecker;
use crate::message::{Call, CallError, CallOutput, Message, Peer, Replication, Request, Response};
use crate::mutation::Mutation;
use crate::network::{Fate, Network};
use crate::options::Options;
use crate::rng::Rng;
use crate::time::{Time, millis};
use crate::trace::Trace;

/// The shared state of a simulation.
#[derive(Debug)]
pub struct Context {
    /// The current virtual time.
    pub(crate) now: Time,
    /// The source of all randomness except the network's.
    pub(crate) rng: Rng,
    /// The queue of future events.
    pub(crate) events: Events,
    /// The simulated network.
    pub(crate) network: Network,
    /// The human-readable log of the run.
    pub(crate) trace: Trace,
    /// The invariant checker, which is told about everything that happens.
    pub(crate) checker: InvariantChecker,
    /// The options of this run.
    pub(crate) options: Options,
    /// Ids of watches and requests whose connection is broken. Nothing more is delivered on them.
    broken: BTreeSet<u64>,
    last_id: u64,
    /// Set when the faults have ended and clients stop making random requests.
    pub(crate) calm: bool,
}

impl Context {
    /// Creates the context for a new simulation.
    #[must_use]
    pub fn new(options: Options) -> Self {
        let mut rng = Rng::new(options.seed);
        let network = Network::new(rng.fork());
        Self {
            now: Time::default(),
            rng,
            events: Events::default(),
            network,
            trace: Trace::new(options.whole_trace),
            checker: InvariantChecker::new(options.servers),
            options,
            broken: BTreeSet::new(),
            last_id: 0,
            calm: false,
        }
    }

    /// Adds a line to the trace.
    pub(crate) fn log(&mut self, words: std::fmt::Arguments<'_>) {
        self.trace.line(self.now, words);
    }

    /// Schedules an event after a delay.
    pub(crate) fn after(&mut self, delay: Duration, event: Event) {
        self.events.schedule(self.now + delay, event);
    }

    /// Whether this deliberate bug is enabled.
    pub(crate) fn has_mutation(&self, mutation: Mutation) -> bool {
        self.options.mutation == Some(mutation)
    }

    /// If the given deliberate bug is enabled, returns the falsified state to show to the leader's controllers and
    /// scheduler.
    pub(crate) fn distorted_state(&self, mutation: Mutation, state: &State) -> Option<State> {
        self.has_mutation(mutation).then(|| mutation.distort(state))
    }

    /// Sends a message over the simulated network.
    pub(crate) fn send(&mut self, from: Peer, to: Peer, message: Message) {
        if self.is_broken(&message) {
            return;
        }
        match self.network.send(self.now, from, to, &message) {
            Fate::Arrives(at) => self.events.schedule(at, Event::Deliver { from, to, message }),
            Fate::Lost(noticed) => self.lost(noticed, (from, to), &message),
        }
    }

    /// Sends a message about the volume. While the network reorders, some assignments and reports arrive again later.
    pub(crate) fn send_replication(&mut self, from: Peer, to: Peer, message: Replication) {
        if self.network.reorders
            && !matches!(message, Replication::Remove)
            && self.rng.per_mille(300)
        {
            let (delay, message) =
                (self.some_millis(1, 5000), Message::Replication(message.clone()));
            self.after(delay, Event::Deliver { from, to, message });
        }
        self.send(from, to, Message::Replication(message));
    }

    /// Whether the message belongs to a watch whose connection is broken. Once a watch item is lost, later items of
    /// that watch must never arrive.
    pub(crate) fn is_broken(&self, message: &Message) -> bool {
        matches!(message, Message::Watch { id, .. } if self.broken.contains(id))
    }

    /// Whether the connection of a request or watch is broken, even if its client has not noticed yet.
    pub(crate) fn is_lost(&self, id: Option<u64>) -> bool {
        id.is_some_and(|id| self.broken.contains(&id))
    }

    /// Schedules a failure notification for the peers that would notice a lost message.
    pub(crate) fn lost(&mut self, noticed: Time, (from, to): (Peer, Peer), message: &Message) {
        let broken = |peer, id| Event::Broken { peer, id };
        match message {
            Message::Raft(_)
            | Message::Heartbeat(_)
            | Message::Grant(_)
            | Message::Replication(_) => {}
            Message::Snapshot(parts) => self.fail_snapshot(noticed, (to, from), parts.0.to),
            // The snapshot's connection broke before the acknowledgement, so it counts as failed.
            Message::SnapshotDone { member, .. } => {
                self.fail_snapshot(noticed, (from, to), *member);
            }
            Message::Request(request) => {
                self.broken.insert(request.id);
                self.events.schedule(noticed, broken(from, request.id));
            }
            Message::Response(response) => self.events.schedule(noticed, broken(to, response.id)),
            Message::Watch { id, .. } => self.break_watch(noticed, (from, to), *id),
        }
    }

    /// Tells the sender that its snapshot failed. Raft needs an outcome for every snapshot.
    fn fail_snapshot(&mut self, noticed: Time, (from, to): (Peer, Peer), member: u64) {
        let message = Message::SnapshotDone { member, arrived: false };
        let event = Event::Deliver { from, to, message };
        self.events.schedule(noticed, event);
    }

    /// Breaks a watch's connection and notifies both ends.
    pub(crate) fn break_watch(&mut self, noticed: Time, (from, to): (Peer, Peer), id: u64) {
        self.broken.insert(id);
        for peer in [from, to] {
            self.events.schedule(noticed, Event::Broken { peer, id });
        }
    }

    /// Sends a request to a server and returns its id.
    pub(crate) fn request(&mut self, from: Peer, server: usize, call: Call) -> u64 {
        self.last_id += 1;
        let request = Request { id: self.last_id, forwarded: false, call };
        let message = Message::Request(Box::new(request));
        self.send(from, Peer::Server(server), message);
        self.last_id
    }

    /// Sends the response to a request.
    pub(crate) fn reply(
        &mut self,
        from: usize,
        to: Peer,
        id: u64,
        answer: Result<CallOutput, CallError>,
    ) {
        let message = Message::Response(Box::new(Response { id, result: answer }));
        self.send(Peer::Server(from), to, message);
    }

    /// A random duration between `low` and `high` milliseconds.
    pub(crate) fn some_millis(&mut self, low: u64, high: u64) -> Duration {
        millis(self.rng.between(low, high))
    }
}
