//! Log frames. A frame is written with one fdatasync and is recovered either completely or not at all.
//!
//! A frame starts on a sector boundary, so no write touches a sector that was already acknowledged. Frames are numbered
//! consecutively, and their checksums are seeded with the log's random salt. So neither old content of a recycled
//! segment nor user data can be mistaken for the next frame.
//!
//! The payload is encrypted with a derived key that is used only once per frame number; the key's salt precedes the
//! ciphertext. Checksums cover the bytes on disk, so a torn frame is detected without the key. Legacy unencrypted
//! frames are read but never written.

use std::io;

use raft::eraftpb::{ConfState, Entry, EntryType, HardState};

use crate::log::Base;
use crate::seal::{Purpose, SALT_BYTES, Salt, Sealer, StorageKey, TAG_BYTES};

/// Frames start at multiples of this size, which storage media write atomically.
pub(super) const SECTOR: usize = 512;
/// Size of the frame header: magic, length, number, payload checksum, header checksum.
pub(super) const HEADER: usize = 24;
const SEALED: u32 = u32::from_le_bytes(*b"SKFS");
const PLAIN: u32 = u32::from_le_bytes(*b"SKFR");
/// Offset of the encrypted part, after the header and the salt.
const BODY: usize = HEADER + SALT_BYTES;

const ENTRY: u8 = 1;
const HARD_STATE: u8 = 2;
const BASE: u8 = 3;
/// Encoded size of an entry, excluding its data and context.
const ENTRY_OVERHEAD: usize = 1 + 1 + 8 + 8 + 4 + 4;

/// The encoded size of an entry in a frame.
pub(super) fn entry_len(entry: &Entry) -> usize {
    ENTRY_OVERHEAD + entry.data.len() + entry.context.len()
}

/// The on-disk size of a frame with `payload` bytes of payload.
pub(super) const fn frame_len(payload: usize) -> usize {
    (HEADER + payload).next_multiple_of(SECTOR)
}

/// Whether a segment that starts with `bytes` may hold unencrypted frames.
pub(super) fn begins_plain(bytes: [u8; 4]) -> bool {
    u32::from_le_bytes(bytes) == PLAIN
}

/// The checksum salt and encryption key shared by all frames of a log.
#[derive(Clone, Debug)]
pub(super) struct Codec {
    /// Seeds the checksums.
    pub(super) salt: u32,
    pub(super) key: StorageKey,
}

impl Codec {
    /// Decrypts a frame's payload, for [`items`]; `None` if decryption fails.
    pub(super) fn open(&self, frame: &Frame<'_>) -> Option<Vec<u8>> {
        if !frame.sealed {
            return Some(frame.payload.to_vec());
        }
        let (salt, sealed) = frame.payload.split_first_chunk()?;
        let sealer = self.key.sealer(Purpose::Frame, salt);
        sealer.open(frame.number, sealed)
    }
}

/// Builds frames in a reusable buffer.
#[derive(Debug, Default)]
pub(super) struct FrameBuilder {
    bytes: Vec<u8>,
    /// The salt, derived key and number of the previous frame.
    last: Option<(Salt, Sealer, u64)>,
}

impl FrameBuilder {
    /// Starts a new frame, discarding the previous one.
    pub(super) fn start(&mut self) {
        self.bytes.clear();
        self.bytes.resize(BODY, 0);
    }

    pub(super) fn push_entry(&mut self, entry: &Entry) {
        let bytes = &mut self.bytes;
        bytes.push(ENTRY);
        bytes.push(match entry.get_entry_type() {
            EntryType::EntryNormal => 0,
            EntryType::EntryConfChange => 1,
            EntryType::EntryConfChangeV2 => 2,
        });
        bytes.extend_from_slice(&entry.term.to_le_bytes());
        bytes.extend_from_slice(&entry.index.to_le_bytes());
        push_sized(bytes, &entry.context);
        push_sized(bytes, &entry.data);
    }

    pub(super) fn push_hard_state(&mut self, state: &HardState) {
        self.bytes.push(HARD_STATE);
        for number in [state.term, state.vote, state.commit] {
            self.bytes.extend_from_slice(&number.to_le_bytes());
        }
    }

    pub(super) fn push_base(&mut self, base: &Base) {
        self.bytes.push(BASE);
        self.bytes.extend_from_slice(&base.index.to_le_bytes());
        self.bytes.extend_from_slice(&base.term.to_le_bytes());
        let conf = &base.conf_state;
        self.bytes.push(u8::from(conf.auto_leave));
        let lists = [&conf.voters, &conf.learners, &conf.voters_outgoing, &conf.learners_next];
        for ids in lists {
            let packed: Vec<u8> = ids.iter().flat_map(|id| id.to_le_bytes()).collect();
            push_sized(&mut self.bytes, &packed);
        }
    }

    /// The on-disk size that the frame would have if finished now.
    pub(super) fn frame_len(&self) -> usize {
        frame_len(self.bytes.len() - HEADER + TAG_BYTES)
    }

    /// Encrypts the frame, writes its header and pads it to whole sectors.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub(super) fn finish(&mut self, number: u64, codec: &Codec) -> io::Result<&[u8]> {
        // If a frame number repeats, as after a failed write, derive a new key: reusing a nonce would reveal the
        // content of both frames.
        let last = self.last.take().filter(|(_, _, last)| number > *last);
        let (salt, sealer) = match last {
            Some((salt, sealer, _)) => (salt, sealer),
            None => codec.key.begin(Purpose::Frame)?,
        };
        for (to, from) in self.bytes.iter_mut().skip(HEADER).zip(salt) {
            *to = from;
        }
        sealer.seal(number, &mut self.bytes, BODY);
        self.last = Some((salt, sealer, number));
        self.finish_as(SEALED, number, codec.salt);
        Ok(&self.bytes)
    }

    fn finish_as(&mut self, magic: u32, number: u64, salt: u32) {
        let len = self.bytes.len() - HEADER;
        let payload_sum = checksum(salt, self.bytes.get(HEADER..).unwrap_or_default());
        let mut header = [0; HEADER];
        let fields: [&[u8]; 4] = [
            &magic.to_le_bytes(),
            &u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes(),
            &number.to_le_bytes(),
            &payload_sum.to_le_bytes(),
        ];
        for (to, from) in header.iter_mut().zip(fields.concat()) {
            *to = from;
        }
        let header_sum = checksum(salt, header.get(..HEADER - 4).unwrap_or_default());
        for (to, from) in header.iter_mut().skip(HEADER - 4).zip(header_sum.to_le_bytes()) {
            *to = from;
        }
        for (to, from) in self.bytes.iter_mut().zip(header) {
            *to = from;
        }
        self.bytes.resize(frame_len(len), 0);
    }

    /// Frees the buffer after an unusually large frame.
    pub(super) fn shrink(&mut self, capacity_max: usize) {
        if self.bytes.capacity() > capacity_max {
            self.bytes = Vec::new();
        }
    }
}

fn push_sized(bytes: &mut Vec<u8>, part: &[u8]) {
    bytes.extend_from_slice(&u32::try_from(part.len()).unwrap_or(u32::MAX).to_le_bytes());
    bytes.extend_from_slice(part);
}

fn checksum(salt: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(salt);
    hasher.update(bytes);
    hasher.finalize()
}

/// Builds a frame in the legacy unencrypted format.
#[cfg(test)]
pub(super) fn plain(number: u64, salt: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0; HEADER];
    bytes.extend_from_slice(payload);
    let mut builder = FrameBuilder { bytes, last: None };
    builder.finish_as(PLAIN, number, salt);
    builder.bytes
}

/// A frame whose checksums are valid.
#[derive(Clone, Copy, Debug)]
pub(super) struct Frame<'a> {
    pub(super) number: u64,
    pub(super) payload: &'a [u8],
    sealed: bool,
}

/// Parses the frame at the start of `bytes`; `None` if there is no intact one.
pub(super) fn parse(bytes: &[u8], salt: u32) -> Option<Frame<'_>> {
    let header = bytes.get(..HEADER)?;
    let mut reader = Reader(header);
    let (magic, len) = (reader.u32()?, reader.u32()?);
    let (number, payload_sum, header_sum) = (reader.u64()?, reader.u32()?, reader.u32()?);
    let sealed = magic == SEALED;
    if !(sealed || magic == PLAIN) || checksum(salt, header.get(..HEADER - 4)?) != header_sum {
        return None;
    }
    let payload = bytes.get(HEADER..HEADER + usize::try_from(len).ok()?)?;
    (checksum(salt, payload) == payload_sum).then_some(Frame { number, payload, sealed })
}

/// One record in a frame's payload.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Item {
    Entry(Entry),
    HardState(HardState),
    Base(Base),
}

/// Parses a decrypted payload; `None` if [`FrameBuilder`] could not have written it. With a valid checksum, that
/// indicates a software mismatch and not disk damage.
pub(super) fn items(payload: &[u8]) -> Option<Vec<Item>> {
    let mut reader = Reader(payload);
    let mut items = Vec::new();
    while let Some(tag) = reader.u8() {
        items.push(match tag {
            ENTRY => Item::Entry(reader.entry()?),
            HARD_STATE => Item::HardState(reader.hard_state()?),
            BASE => Item::Base(reader.base()?),
            _ => return None,
        });
    }
    Some(items)
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(head)
    }

    fn u8(&mut self) -> Option<u8> {
        self.take(1)?.first().copied()
    }

    fn u32(&mut self) -> Option<u32> {
        Some(u32::from_le_bytes(self.take(4)?.try_into().ok()?))
    }

    fn u64(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.take(8)?.try_into().ok()?))
    }

    fn sized(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.u32()?).ok()?;
        self.take(len)
    }

    fn ids(&mut self) -> Option<Vec<u64>> {
        let packed = self.sized()?;
        packed.chunks(8).map(|id| Some(u64::from_le_bytes(id.try_into().ok()?))).collect()
    }

    fn entry(&mut self) -> Option<Entry> {
        let mut entry = Entry::default();
        entry.set_entry_type(match self.u8()? {
            0 => EntryType::EntryNormal,
            1 => EntryType::EntryConfChange,
            2 => EntryType::EntryConfChangeV2,
            _ => return None,
        });
        entry.term = self.u64()?;
        entry.index = self.u64()?;
        entry.context = bytes::Bytes::copy_from_slice(self.sized()?);
        entry.data = bytes::Bytes::copy_from_slice(self.sized()?);
        Some(entry)
    }

    fn hard_state(&mut self) -> Option<HardState> {
        let (term, vote, commit) = (self.u64()?, self.u64()?, self.u64()?);
        Some(HardState { term, vote, commit, ..HardState::default() })
    }

    fn base(&mut self) -> Option<Base> {
        let (index, term) = (self.u64()?, self.u64()?);
        let conf_state = ConfState {
            auto_leave: self.u8().filter(|flag| *flag <= 1)? == 1,
            voters: self.ids()?,
            learners: self.ids()?,
            voters_outgoing: self.ids()?,
            learners_next: self.ids()?,
            ..ConfState::default()
        };
        Some(Base { index, term, conf_state })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use skiff_damage::Cases;

    use super::*;

    fn codec(salt: u32, key: u8) -> Codec {
        let key = StorageKey::simulated(key);
        Codec { salt, key }
    }

    fn entry(index: u64, data: &[u8]) -> Entry {
        let data = bytes::Bytes::copy_from_slice(data);
        Entry { index, term: 3, data, ..Entry::default() }
    }

    fn sample(data: &[u8]) -> (FrameBuilder, Vec<Item>) {
        let hard_state = HardState { term: 3, vote: 1, ..HardState::default() };
        let (voters, learners_next) = (vec![1, 2], vec![9]);
        let conf_state = ConfState { voters, learners_next, ..ConfState::default() };
        let base = Base { index: 7, term: 2, conf_state };
        let mut builder = FrameBuilder::default();
        builder.start();
        builder.push_hard_state(&hard_state);
        builder.push_base(&base);
        builder.push_entry(&entry(8, data));
        let items =
            vec![Item::HardState(hard_state), Item::Base(base), Item::Entry(entry(8, data))];
        (builder, items)
    }

    #[test]
    fn no_nonce_is_reused_with_a_key() {
        let codec = codec(1, 1);
        let (mut builder, _) = sample(&[7; 300]);
        let mut salts = [5, 6, 6, 5, 9].map(|number| {
            builder.start();
            let frame = builder.finish(number, &codec).unwrap();
            (frame[HEADER..BODY].to_vec(), number)
        });
        assert_eq!(salts[0].0, salts[1].0, "one key as long as the numbers grow");
        salts.sort();
        assert!(salts.windows(2).all(|two| two[0] != two[1]));
    }

    proptest! {
        #[test]
        fn frames_round_trip(data in prop::collection::vec(any::<u8>(), 0..2000), salt: u32) {
            let (mut builder, expected) = sample(&data);
            let (codec, other) = (codec(salt, 1), codec(salt, 2));
            let len = builder.frame_len();
            let bytes = builder.finish(5, &codec).unwrap();
            prop_assert_eq!((bytes.len(), len % SECTOR), (len, 0));
            let frame = parse(bytes, salt).unwrap();
            prop_assert_eq!(frame.number, 5);
            prop_assert_eq!(items(&codec.open(&frame).unwrap()).unwrap(), expected);
            prop_assert!(parse(bytes, salt ^ 1).is_none(), "another log's frame is not ours");
            prop_assert!(other.open(&frame).is_none(), "another key opens nothing");
        }

        #[test]
        fn one_flipped_bit_is_noticed(at in 0..300_usize, bit in 0..8_u8) {
            let (mut builder, _) = sample(&[7; 300]);
            let mut bytes = builder.finish(5, &codec(1, 1)).unwrap().to_vec();
            bytes[at] ^= 1 << bit;
            prop_assert!(parse(&bytes, 1).is_none());
        }
    }

    #[test]
    fn a_damaged_payload_is_rejected_or_encodes_to_the_same_bytes() {
        let (builder, _) = sample(b"data");
        let cases = Cases { count: 1500, deep_percent: 8 };
        cases.bytes(&builder.bytes[BODY..], |damaged| {
            let Some(items) = items(damaged) else {
                return false;
            };
            let mut builder = FrameBuilder::default();
            for item in &items {
                match item {
                    Item::Entry(entry) => builder.push_entry(entry),
                    Item::HardState(state) => builder.push_hard_state(state),
                    Item::Base(base) => builder.push_base(base),
                }
            }
            assert_eq!(builder.bytes, damaged);
            true
        });
    }
}
