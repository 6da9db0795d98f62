//! How a gateway asks a node to flush what a pod has written to a replicated volume.
//!
//! It connects to the replication port, and sends [`PREAMBLE`]. Each question is an entry of
//! [`crate::endpoints::REPLICATED_VOLUMES`], after one byte with its length. The [`Answer`] is one byte.

/// Starts a connection.
pub const PREAMBLE: [u8; 8] = *b"skifff1\n";

/// The type of the entry in a Node's `status.addresses` at which its agent answers, as `IP:PORT`. An agent that does not
/// answer overwrites that list.
pub const ADDRESS_TYPE: &str = "VolumeFlush";

/// What a node says of the writes that the pod had made before the question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Answer {
    /// All copies that are in sync have them.
    Saved = b'y',
    /// An `fsync` would fail, or the pod no longer has the volume.
    Failed = b'n',
    /// The agent cannot tell yet.
    Later = b'w',
}

impl Answer {
    /// Reads an answer. An unknown one promises nothing.
    #[must_use]
    pub fn read(byte: u8) -> Self {
        let known = [Self::Saved, Self::Later].into_iter().find(|answer| *answer as u8 == byte);
        known.unwrap_or(Self::Failed)
    }
}
