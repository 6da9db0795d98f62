//! Encodes Raft messages as protobuf frames.

use bytes::BytesMut;
use protobuf::Message as _;
use raft::eraftpb::Message;
use skiff_store::log::ENTRY_BYTES_MAX;

use super::frame::{self, Frames, TooLong};

/// Message size limit. A message holds about 1 MiB of entries or one larger entry, plus its header.
const BYTES_MAX: usize = ENTRY_BYTES_MAX + (2 << 20);

/// Why a message cannot be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub(super) enum MessageError {
    /// The message exceeds the size limit.
    #[error(transparent)]
    TooLong(#[from] TooLong),
    /// The bytes are not valid protobuf.
    #[error("malformed Raft message")]
    Malformed(#[from] protobuf::ProtobufError),
}

/// Appends a message frame. On failure `out` is left unchanged.
///
/// # Errors
/// [`MessageError`] if the message is too large or cannot be encoded.
pub(super) fn append(message: &Message, out: &mut Vec<u8>) -> Result<(), MessageError> {
    frame::append(out, BYTES_MAX, |out| Ok(message.write_to_vec(out)?))
}

/// Decodes messages from a byte stream received in chunks of any size.
#[derive(Debug)]
pub(super) struct Decoder(Frames);

impl Default for Decoder {
    fn default() -> Self {
        Self(Frames::new(BYTES_MAX))
    }
}

impl Decoder {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.0.push(bytes);
    }

    /// Returns the next message if it is complete.
    ///
    /// # Errors
    /// [`MessageError`]; the rest of the stream is then unreadable.
    pub(super) fn next(&mut self) -> Result<Option<Message>, MessageError> {
        let Some(frame) = self.0.next()? else {
            return Ok(None);
        };
        Ok(Some(Message::parse_from_bytes(&frame)?))
    }

    /// The buffered bytes after the last message that was returned.
    pub(super) fn into_rest(self) -> BytesMut {
        self.0.into_rest()
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Entry;

    use super::*;

    fn message(index: u64, len: usize) -> Message {
        let entry = Entry { index, data: vec![7; len].into(), ..Entry::default() };
        Message { from: 1, to: 2, index, entries: vec![entry].into(), ..Message::default() }
    }

    #[test]
    fn messages_round_trip() {
        let sent = [message(1, 0), message(2, 3000), message(3, ENTRY_BYTES_MAX)];
        let mut bytes = Vec::new();
        for message in &sent {
            append(message, &mut bytes).unwrap();
        }
        bytes.push(9);
        let mut decoder = Decoder::default();
        decoder.push(&bytes);
        for message in sent {
            assert_eq!(decoder.next().unwrap(), Some(message));
        }
        assert_eq!(decoder.next().unwrap(), None);
        assert_eq!(decoder.into_rest(), [9][..]);
    }

    #[test]
    fn malformed_messages_are_refused() {
        let mut bytes = Vec::new();
        let refused = append(&message(1, BYTES_MAX), &mut bytes);
        assert!(matches!(refused, Err(MessageError::TooLong(_))));
        assert!(bytes.is_empty());
        let mut decoder = Decoder::default();
        decoder.push(&[2, 0, 0, 0, 255, 255]);
        assert!(matches!(decoder.next(), Err(MessageError::Malformed(_))));
    }
}
