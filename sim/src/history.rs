//! The history of client operations and their responses. It is the only record of what the cluster acknowledged.

use crate::time::Time;

/// A client operation on one key. Each value is written at most once, so it identifies its write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyOperation {
    /// Creates the object with a value.
    Create(u64),
    /// Sets the value unconditionally.
    Put(u64),
    /// Compare-and-swap: sets the value if the object is unchanged since it had the value `from`.
    Swap {
        /// The value that the client had read.
        from: u64,
        /// The new value.
        to: u64,
    },
    /// Deletes the object.
    Delete,
    /// Reads the latest value.
    Read,
}

/// The result of an operation, as far as the client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The operation succeeded.
    Ok {
        /// The value that a read found; `None` if the object did not exist.
        found: Option<u64>,
        /// The revision of the object.
        revision: u64,
    },
    /// The operation did not take effect and never will.
    Failed,
    /// The operation may have taken effect, or may still do so.
    Unknown,
}

/// One client operation in the history.
#[derive(Clone, Debug)]
pub struct Operation {
    /// Index of the client.
    pub client: usize,
    /// The key that was operated on.
    pub key: String,
    /// The requested operation.
    pub act: KeyOperation,
    /// When the request was sent.
    pub invoked: Time,
    /// When the response arrived; `None` if there was none.
    pub returned: Option<Time>,
    /// The result as the client saw it.
    pub outcome: Outcome,
}

impl KeyOperation {
    /// The value that this operation writes, if any.
    #[must_use]
    pub const fn writes(self) -> Option<u64> {
        match self {
            Self::Create(value) | Self::Put(value) | Self::Swap { to: value, .. } => Some(value),
            Self::Delete | Self::Read => None,
        }
    }
}
