//! The participants and messages of the simulated network.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use raft::eraftpb;
use serde_json::Value;
use skiff_api::fence::Grant;
use skiff_api::volume::replication::{Instruction, Report};
use skiff_api::{Key, Kind, Object, Revision};
use skiff_engine::Change;
use skiff_store::snapshot::StateAt;
use skiff_store::watch::Interest;

/// A participant on the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peer {
    /// A server, by index. Its initial member id is the index plus one.
    Server(usize),
    /// The agent of a node, by index.
    Agent(usize),
    /// A client, by index.
    Client(usize),
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(index) => write!(f, "s{}", index + 1),
            Self::Agent(index) => write!(f, "n{}", index + 1),
            Self::Client(index) => write!(f, "c{}", index + 1),
        }
    }
}

/// A message on the network.
#[derive(Debug)]
pub enum Message {
    /// A Raft message between servers.
    Raft(Box<eraftpb::Message>),
    /// A whole snapshot, sent between servers as one message.
    Snapshot(Box<(eraftpb::Message, StateAt)>),
    /// The outcome of a snapshot, reported to its sender.
    SnapshotDone {
        /// The member that the snapshot was sent to.
        member: u64,
        /// Whether the snapshot arrived.
        arrived: bool,
    },
    /// An API request to a server.
    Request(Box<Request>),
    /// A server's response to a request.
    Response(Box<Response>),
    /// A node's heartbeat, with the time on its own clock.
    Heartbeat(Duration),
    /// The leader's response to a heartbeat, which renews the node's leases.
    Grant(Grant),
    /// A message about the replicated volume.
    Replication(Replication),
    /// An item on a watch.
    Watch {
        /// Id of the request that started the watch.
        id: u64,
        /// The delivered item.
        item: Item,
    },
}

/// A message between the leader and an agent about the replicated volume.
#[derive(Clone, Debug)]
pub enum Replication {
    /// The leader's poll.
    Assign(Vec<Instruction>),
    /// The agent's answer, by image.
    Reports(BTreeMap<String, Report>),
    /// Deletes the node's image.
    Remove,
}

/// An item that a watch delivers.
#[derive(Clone, Debug)]
pub enum Item {
    /// The next matching change.
    Change(Box<Change>),
    /// All matching changes up to this revision were delivered.
    Bookmark(Revision),
    /// The reader was too slow, or its revision is no longer in the server's history. It must list again.
    Gone,
}

/// An API request.
#[derive(Clone, Debug)]
pub struct Request {
    /// Request id, unique within a simulation.
    pub id: u64,
    /// Whether another server forwarded the request. It is never forwarded twice.
    pub forwarded: bool,
    /// The requested operation.
    pub call: Call,
}

/// An API operation.
#[derive(Clone, Debug)]
pub enum Call {
    /// Creates an object (POST).
    Create(Kind, Value),
    /// Replaces an object (PUT).
    Update(Key, Value),
    /// Applies a merge patch to an object or its status (PATCH).
    Patch {
        /// The object to patch.
        key: Key,
        /// The merge patch.
        patch: Value,
        /// Whether to patch the status subresource.
        status: bool,
    },
    /// Deletes an object (DELETE).
    Delete {
        /// The object to delete.
        key: Key,
        /// If set, delete without a grace period, and only if the object has this UID.
        at_once: Option<String>,
    },
    /// Evicts a pod (POST of an Eviction).
    Evict(Key),
    /// Reads the latest version of one object.
    Get(Key),
    /// Lists the latest versions of the matching objects.
    List(Interest),
    /// Watches the matching objects from a revision on.
    Watch(Interest, Revision),
}

impl Call {
    /// Whether the call may change the state.
    #[must_use]
    pub const fn is_write(&self) -> bool {
        match self {
            Self::Create(..)
            | Self::Update(..)
            | Self::Patch { .. }
            | Self::Delete { .. }
            | Self::Evict(_) => true,
            Self::Get(_) | Self::List(_) | Self::Watch(..) => false,
        }
    }
}

/// A server's response.
#[derive(Clone, Debug)]
pub struct Response {
    /// Id of the request.
    pub id: u64,
    /// The result of the request.
    pub result: Result<CallOutput, CallError>,
}

/// The body of a successful response.
#[derive(Clone, Debug, Default)]
pub struct CallOutput {
    /// The object that was written or read, or the listed objects.
    pub objects: Vec<Object>,
    /// The revision of the state that was read.
    pub revision: Revision,
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallError {
    /// Rejected as invalid or conflicting, with this HTTP status. It had no effect.
    Rejected(u16),
    /// Temporarily unavailable, with this HTTP status. It had no effect.
    Unavailable(u16),
    /// The outcome is unknown: the request may have taken effect.
    Unknown,
}
