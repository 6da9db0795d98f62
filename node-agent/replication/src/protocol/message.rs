//! The messages between two copies, and their encoding: a 32-bit length, a tag and big-endian fields. Volume processes
//! of different releases talk to each other, so the encoding must never change. The messages after [`Message::Ping`]
//! are sent only if the greetings have shown that both copies have an extent map, or for the last two a history.

use bytes::{Buf as _, BufMut as _, Bytes};
use skiff_api::volume::history::History;
use skiff_api::volume::replication::{ImageId, RunId};

use super::Checksum;

/// The longest reason of a refusal that is kept.
const MAX_REASON_BYTES: usize = 256;

/// A message between the primary and another copy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Message {
    /// The primary's first message, with the epoch and version of its placement.
    Hello { epoch: u64, version: u64, has_map: bool, history: Option<History> },
    /// Accepts the primary, names the copy's image, and says whether both have a map.
    Welcome { image: ImageId, has_maps: bool, history: Option<History> },
    /// Refuses the primary, with the reason.
    Refuse(String),
    /// Data to write.
    Write { offset: u64, data: Bytes },
    /// Asks to sync everything before this position in the stream.
    Flush(u64),
    /// Everything before this position is durable.
    Flushed(u64),
    /// The hashes of a range's blocks at this point in the stream. Those of trailing zero blocks are omitted.
    Compare { offset: u64, length: u32, hashes: Bytes },
    /// Answers the oldest open comparison, with a bit for each hash that differs.
    Differences(u128),
    /// Shows that the sender is reachable.
    Ping,
    /// Like [`Message::Compare`], with a hash for the checksums of each extent.
    Summary { offset: u64, length: u32, hashes: Bytes },
    /// Asks to read an extent. Has the stored and the actual checksum of each of the primary's pages.
    Check { offset: u64, evidence: Bytes },
    /// A page that may be wrong, with its stored checksum: in a resync, or in the answer to a check.
    Page { offset: u64, expected: Checksum, data: Bytes },
    /// Ends the answer to a check, which has each page that differs.
    Checked,
    /// The copies of the page at this offset differ, and none is proven right.
    Dispute(u64),
    /// Asks the primary to check the extent at this offset, because a read has met damage there.
    Suspect(u64),
    /// The history to store. The copy has synced the data that it stands for.
    History(History),
    /// The history is durable up to this step.
    Stored(u64),
}

/// The end of a greeting: a flag for the map, and the history. Older releases send neither, or only a flag that is set.
fn encode_features(has_map: bool, history: Option<&History>) -> Vec<u8> {
    match history {
        Some(history) => [vec![has_map.into()], encode_history(history)].concat(),
        None => has_map.then_some(1).into_iter().collect::<Vec<_>>(),
    }
}

fn decode_features(mut from: Bytes) -> Option<(bool, Option<History>)> {
    let has_map = from.try_get_u8() == Ok(1);
    if from.is_empty() {
        Some((has_map, None))
    } else {
        Some((has_map, Some(decode_history(from)?)))
    }
}

fn encode_history(history: &History) -> Vec<u8> {
    let mut bytes = vec![u8::try_from(history.writers().len()).unwrap_or(u8::MAX)];
    for (writer, step) in history.writers() {
        bytes.put_u64(writer.0);
        bytes.put_u64(*step);
    }
    bytes
}

fn decode_history(mut from: Bytes) -> Option<History> {
    let mut writers = Vec::new();
    for _ in 0..from.try_get_u8().ok()? {
        let writer = RunId(from.try_get_u64().ok()?);
        writers.push((writer, from.try_get_u64().ok()?));
    }
    Some(writers.into())
}

impl Message {
    /// The longest encoded message, without its length.
    pub const MAX_BYTES: u32 = super::MAX_WRITE_BYTES + 16;

    /// The data or hashes that the message carries.
    pub(super) fn payload(&self) -> &[u8] {
        match self {
            Self::Write { data, .. } | Self::Page { data, .. } => data,
            Self::Compare { hashes, .. } | Self::Summary { hashes, .. } => hashes,
            Self::Check { evidence, .. } => evidence,
            Self::Hello { .. }
            | Self::Welcome { .. }
            | Self::Refuse(_)
            | Self::Flush(_)
            | Self::Flushed(_)
            | Self::Differences(_)
            | Self::Ping
            | Self::Checked
            | Self::Dispute(_)
            | Self::Suspect(_)
            | Self::History(_)
            | Self::Stored(_) => &[],
        }
    }

    /// Appends the message with its length.
    pub fn encode(&self, to: &mut Vec<u8>) {
        let mut put = |tag: u8, fields: &[&[u8]]| {
            let length = 1 + fields.iter().map(|field| field.len()).sum::<usize>();
            to.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
            to.put_u8(tag);
            fields.iter().for_each(|field| to.put_slice(field));
        };
        match self {
            Self::Hello { epoch, version, has_map, history } => {
                let features = encode_features(*has_map, history.as_ref());
                put(1, &[&epoch.to_be_bytes(), &version.to_be_bytes(), &features]);
            }
            Self::Welcome { image, has_maps, history } => {
                let features = encode_features(*has_maps, history.as_ref());
                put(2, &[&image.0.to_be_bytes(), &features]);
            }
            Self::Refuse(reason) => put(3, &[reason.as_bytes()]),
            Self::Write { offset, data } => put(4, &[&offset.to_be_bytes(), data]),
            Self::Flush(position) => put(5, &[&position.to_be_bytes()]),
            Self::Flushed(position) => put(6, &[&position.to_be_bytes()]),
            Self::Compare { offset, length, hashes } => {
                put(7, &[&offset.to_be_bytes(), &length.to_be_bytes(), hashes])
            }
            Self::Differences(blocks) => put(8, &[&blocks.to_be_bytes()]),
            Self::Ping => put(9, &[]),
            Self::Summary { offset, length, hashes } => {
                put(10, &[&offset.to_be_bytes(), &length.to_be_bytes(), hashes])
            }
            Self::Check { offset, evidence } => put(11, &[&offset.to_be_bytes(), evidence]),
            Self::Page { offset, expected, data } => {
                put(12, &[&offset.to_be_bytes(), &expected.0.to_be_bytes(), data])
            }
            Self::Checked => put(13, &[]),
            Self::Dispute(offset) => put(14, &[&offset.to_be_bytes()]),
            Self::Suspect(offset) => put(15, &[&offset.to_be_bytes()]),
            Self::History(history) => put(16, &[&encode_history(history)]),
            Self::Stored(step) => put(17, &[&step.to_be_bytes()]),
        }
    }

    /// Decodes the bytes that follow a length; `None` if they are malformed.
    #[must_use]
    pub fn decode(mut from: Bytes) -> Option<Self> {
        Some(match from.try_get_u8().ok()? {
            1 => Self::decode_hello(from)?,
            2 => Self::decode_welcome(from)?,
            3 => {
                from.truncate(MAX_REASON_BYTES);
                Self::Refuse(String::from_utf8_lossy(&from).replace(char::is_control, " "))
            }
            4 => Self::Write { offset: from.try_get_u64().ok()?, data: from },
            5 => Self::Flush(from.try_get_u64().ok()?),
            6 => Self::Flushed(from.try_get_u64().ok()?),
            7 => Self::Compare {
                offset: from.try_get_u64().ok()?,
                length: from.try_get_u32().ok()?,
                hashes: from,
            },
            8 => Self::Differences(from.try_get_u128().ok()?),
            9 => Self::Ping,
            10 => Self::Summary {
                offset: from.try_get_u64().ok()?,
                length: from.try_get_u32().ok()?,
                hashes: from,
            },
            11 => Self::Check { offset: from.try_get_u64().ok()?, evidence: from },
            12 => Self::Page {
                offset: from.try_get_u64().ok()?,
                expected: Checksum(from.try_get_u64().ok()?),
                data: from,
            },
            13 => Self::Checked,
            14 => Self::Dispute(from.try_get_u64().ok()?),
            15 => Self::Suspect(from.try_get_u64().ok()?),
            16 => Self::History(decode_history(from)?),
            17 => Self::Stored(from.try_get_u64().ok()?),
            _ => return None,
        })
    }

    fn decode_hello(mut from: Bytes) -> Option<Self> {
        let epoch = from.try_get_u64().ok()?;
        let version = from.try_get_u64().ok()?;
        let (has_map, history) = decode_features(from)?;
        Some(Self::Hello { epoch, version, has_map, history })
    }

    fn decode_welcome(mut from: Bytes) -> Option<Self> {
        let image = ImageId(from.try_get_u64().ok()?);
        let (has_maps, history) = decode_features(from)?;
        Some(Self::Welcome { image, has_maps, history })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_stable_and_truncated_messages_do_not_decode_to_the_original() {
        let data = Bytes::from_static(b"ab");
        let rows = [
            (
                Message::Hello { epoch: 1, version: 2, has_map: false, history: None },
                "000000110100000000000000010000000000000002",
            ),
            (
                Message::Welcome { image: ImageId(3), has_maps: false, history: None },
                "00000009020000000000000003",
            ),
            (Message::Refuse("ab".into()), "00000003036162"),
            (Message::Write { offset: 4, data: data.clone() }, "0000000b0400000000000000046162"),
            (Message::Flush(5), "00000009050000000000000005"),
            (Message::Flushed(6), "00000009060000000000000006"),
            (
                Message::Compare { offset: 7, length: 8, hashes: data },
                "0000000f070000000000000007000000086162",
            ),
            (Message::Differences(9), "000000110800000000000000000000000000000009"),
            (Message::Ping, "0000000109"),
        ];
        assert_encodings(rows);
    }

    #[test]
    fn so_is_that_of_the_messages_for_extent_maps() {
        let data = || Bytes::from_static(b"ab");
        assert_encodings([
            (
                Message::Hello { epoch: 1, version: 2, has_map: true, history: None },
                "00000012010000000000000001000000000000000201",
            ),
            (
                Message::Welcome { image: ImageId(3), has_maps: true, history: None },
                "0000000a02000000000000000301",
            ),
            (
                Message::Summary { offset: 7, length: 8, hashes: data() },
                "0000000f0a0000000000000007000000086162",
            ),
            (Message::Check { offset: 4, evidence: data() }, "0000000b0b00000000000000046162"),
            (
                Message::Page { offset: 4, expected: Checksum(5), data: data() },
                "000000130c000000000000000400000000000000056162",
            ),
            (Message::Checked, "000000010d"),
            (Message::Dispute(5), "000000090e0000000000000005"),
            (Message::Suspect(6), "000000090f0000000000000006"),
        ]);
    }

    #[test]
    fn so_is_that_of_histories() {
        let history = History::from(vec![(RunId(7), 8)]);
        assert_encodings([
            (
                Message::Hello {
                    epoch: 1,
                    version: 2,
                    has_map: false,
                    history: Some(History::default()),
                },
                "0000001301000000000000000100000000000000020000",
            ),
            (
                Message::Welcome {
                    image: ImageId(3),
                    has_maps: true,
                    history: Some(history.clone()),
                },
                "0000001b020000000000000003010100000000000000070000000000000008",
            ),
            (Message::History(history), "00000012100100000000000000070000000000000008"),
            (Message::Stored(8), "00000009110000000000000008"),
        ]);
    }

    fn assert_encodings(rows: impl IntoIterator<Item = (Message, &'static str)>) {
        for (message, expected) in rows {
            let mut encoded = Vec::new();
            message.encode(&mut encoded);
            assert_eq!(hex::encode(&encoded), expected);
            let body = Bytes::from(encoded).slice(4..);
            for end in 0..=body.len() {
                let is_same = Message::decode(body.slice(..end)).as_ref() == Some(&message);
                assert_eq!(is_same, end == body.len(), "{message:?} cut at {end}");
            }
        }
    }
}
