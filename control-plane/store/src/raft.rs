//! Raft replication of the log: raft-rs, driven by a set of threads that each do
//! one thing.
//!
//! ```text
//! propose ─▶ inbox ─▶ driver (owns RawNode, ticks) ─▶ writer (one fdatasync per group) ─▶ inbox
//!                        │  ▲ messages                  └▶ outbound (messages sent after the sync)
//!                        │  └───────────── peers ◀─ outbound
//!                        └▶ applier (state, watchers, replies) ─▶ checkpointer (also truncates the log)
//! ```
//!
//! - `node`: raft-rs without threads, clocks or disk I/O; `driver`: its thread; `inbox`: the driver's only input;
//! - `writer`, `applier`, `checkpointer`: the other threads;
//! - `reads`: ReadIndex; `admission`: limits on proposals in flight; `packing`: several commands per entry.
//!
//! The driver never waits for the disk or for entries to be applied, so ticks are never late.

use std::time::Duration;

use ::raft::eraftpb::Message;
use skiff_engine::{Change, State};

mod admission;
mod applier;
mod checkpointer;
pub(crate) mod driver;
mod inbox;
mod logger;
mod node;
mod packing;
mod reads;
mod shared;
mod vital;
mod writer;

pub use node::ElectionSeed;
pub use vital::OnFatal;

pub(crate) use admission::{Admission, Permit};
pub(crate) use applier::Applier;
pub(crate) use checkpointer::{CheckpointStatus, CheckpointTask, Checkpointer, Install};
pub(crate) use driver::Driver;
pub(crate) use inbox::{ChangeRequest, Inbox, Proposal, Report, TransferRequest};
pub(crate) use node::Node;
pub(crate) use packing::{PACK_OVERHEAD, unpack};
pub(crate) use shared::Shared;
pub(crate) use vital::{abort_on_fatal, spawn_vital};
pub(crate) use writer::{Job, Unfinished, Writer, WriterOutcome};

/// Duration of one Raft tick.
pub(crate) const TICK: Duration = Duration::from_millis(50);
/// A follower starts an election after 10 to 20 ticks (0.5 to 1 s) without a message from its leader.
const ELECTION_TICKS: usize = 10;
/// A leader sends heartbeats every 2 ticks.
const HEARTBEAT_TICKS: usize = 2;
/// Maximum size of the entries in one message to a peer. Limits the cost of a lost message.
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// Maximum number of unacknowledged messages per peer. Raft sends this many at once to a peer that is far behind. A
/// burst of hundreds of MiB would delay heartbeats on both sides and trigger elections.
const MESSAGES_IN_FLIGHT_MAX: usize = 16;
/// Maximum size of proposed but uncommitted entries. Further proposals are refused.
const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;
/// Maximum size of the committed entries passed to the applier at once.
const COMMITTED_BYTES_MAX: u64 = 16 << 20;

/// The transport for messages to other members. A single-member group sends none.
pub trait Outbound: Send + Sync {
    /// Sends each message to the member in its `to` field, in order per member. Must not block: messages that cannot be
    /// queued are dropped, and Raft resends them.
    fn send(&self, messages: Vec<Message>);
}

/// The transport of a single-member group: drops all messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct Alone;

impl Outbound for Alone {
    fn send(&self, messages: Vec<Message>) {
        tracing::debug!(
            count = messages.len(),
            "dropped raft messages: this server has no transport to other servers"
        );
    }
}

/// One member's view of its Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// This member's id.
    pub member: u64,
    /// The current term.
    pub term: u64,
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// The last index known to be committed.
    pub commit: u64,
    /// The last index applied to the state.
    pub applied: u64,
    /// The last index in the log, durable or not.
    pub last_index: u64,
    /// The ids of the voting members.
    pub voters: Vec<u64>,
    /// The ids of the learners (non-voting members).
    pub learners: Vec<u64>,
    /// Whether a membership change is in joint consensus, where every decision needs a quorum of both the old and the
    /// new voters.
    pub changing: bool,
    /// On the leader: the replication progress of each other member.
    pub followers: Vec<FollowerStatus>,
    /// Whether this member's disk is too full to preallocate more log segments. Larger writes are refused, and soon all
    /// writes.
    pub disk_full: bool,
}

/// The leader's view of another member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FollowerStatus {
    /// The member's id.
    pub member: u64,
    /// The last log index known to be replicated to the member.
    pub matched: u64,
    /// Whether the member has responded recently. True if its last response is at most 0.25 s old, false if that
    /// response is over 0.75 s old, and either value in between.
    pub active: bool,
    /// Whether the leader is sending the member a snapshot.
    pub in_snapshot: bool,
}

/// A membership change. Only one may be in progress, and each goes through joint consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a learner: a member that replicates the log but does not vote.
    AddLearner(u64),
    /// Promotes a learner to voter.
    Promote(u64),
    /// Promotes two learners at once, so that a group goes from one voter to three without ever needing both of two.
    PromoteBoth(u64, u64),
    /// Makes a voter other than the leader a learner.
    Demote(u64),
    /// Removes a voter or learner.
    Remove(u64),
}

/// How the state has changed since the last notification.
#[derive(Clone, Copy, Debug)]
pub enum StateUpdate<'a> {
    /// These changes were applied, in order.
    Changes(&'a [Change]),
    /// A snapshot replaced the state; the individual changes are unknown.
    Restored,
}

/// Callback on the apply thread, called in order, after the new state is published and before proposers get their
/// replies. It must be fast, because it blocks further applies. At startup it is also called for the entries replayed
/// after the newest checkpoint.
pub type OnApplied = Box<dyn FnMut(&State, StateUpdate<'_>) + Send>;
