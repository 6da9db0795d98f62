//! The event queue, ordered by time and then by scheduling order.

use std::collections::BTreeMap;

use crate::message::{Message, Peer};
use crate::time::Time;

/// Something that happens at a point in virtual time.
#[derive(Debug)]
pub enum Event {
    /// A message arrives.
    Deliver {
        /// The sender.
        from: Peer,
        /// The receiver.
        to: Peer,
        /// The message.
        message: Message,
    },
    /// One of a server's threads runs. Ignored if the server has died since it was scheduled.
    Server {
        /// Index of the server.
        server: usize,
        /// The incarnation of the server process that scheduled the event.
        incarnation: u64,
        /// The thread to run.
        part: ServerThread,
    },
    /// A stopped server is started.
    StartServer(usize),
    /// An agent runs a task. Ignored if the agent has died since it was scheduled.
    Agent {
        /// Index of the agent.
        agent: usize,
        /// The incarnation of the agent process that scheduled the event.
        incarnation: u64,
        /// The task to run.
        task: Task,
    },
    /// A stopped agent is started.
    StartAgent(usize),
    /// A node's watchdog checks for expired leases.
    Watchdog(usize),
    /// A client runs a task.
    Client {
        /// Index of the client.
        client: usize,
        /// The task to run.
        task: ClientTask,
    },
    /// A peer notices that a connection is broken.
    Broken {
        /// The peer that notices.
        peer: Peer,
        /// Id of the request or watch on the connection.
        id: u64,
    },
    /// A fault begins or ends. Holds its index in the fault schedule.
    Fault(usize),
    /// The simulated administrator takes its next step.
    Operator,
    /// The takeover by the second of two servers takes its next step.
    Takeover,
    /// The replicated volume takes its next step.
    Volume,
    /// Check whether the cluster has healed.
    CheckHealed,
}

/// The simulated threads of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServerThread {
    /// Raft's timer.
    Tick,
    /// The thread that owns Raft.
    Driver,
    /// The thread that owns the log.
    Writer,
    /// The thread that owns the state.
    Applier,
    /// The thread that writes checkpoints.
    Checkpointer,
    /// The thread that preallocates log segments.
    Preparer,
    /// The leader's controllers and scheduler.
    Loops,
    /// The loop that checks node heartbeats.
    Health,
    /// The task that detects that the server process was paused.
    Attention,
    /// The timer that sends watch bookmarks.
    Bookmarks,
}

/// A task of an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// List containers, reconcile and report statuses.
    Pass,
    /// The runtime reports that a container has exited.
    Wake,
    /// Run the next action for a pod.
    Step(std::sync::Arc<str>),
    /// Send a heartbeat.
    Heartbeat,
    /// Sync the node's Node object.
    SyncNode,
    /// The request with this id times out.
    TimeOut(u64),
    /// Restart the watches that were lost.
    Follow,
    /// Exit after the shutdown notice.
    End,
}

/// A task of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientTask {
    /// Start the next operation.
    Next,
    /// The request with this id times out.
    TimeOut(u64),
    /// Restart the lost watch.
    Follow,
}

/// The queue of future events.
#[derive(Debug, Default)]
pub struct Events {
    /// The events, by their time and then by the order in which they were scheduled.
    queue: BTreeMap<(Time, u64), Event>,
    scheduled: u64,
}

impl Events {
    /// Schedules an event.
    pub(crate) fn schedule(&mut self, at: Time, event: Event) {
        self.scheduled += 1;
        self.queue.insert((at, self.scheduled), event);
    }

    /// Removes and returns the earliest event.
    pub(crate) fn next(&mut self) -> Option<(Time, Event)> {
        self.queue.pop_first().map(|((at, _), event)| (at, event))
    }
}
