//! The state in a backup, encrypted with a key that follows from the key of the cluster's CA.
//!
//! Each frame of `snapshot` becomes `length u32 | crc32 u32 | encrypted frame`, little-endian. A
//! length of 0 ends the row, with the number of frames behind it. So whoever has no key can still
//! tell whether everything has arrived.

use bytes::Bytes;
use rcgen::KeyPair;
use skiff_store::seal::{Sealer, Secret, TAG_BYTES};
use skiff_store::snapshot::{FRAME_BYTES_MAX, HEAD_BYTES, SnapshotError};

use super::BackupError;

/// What stands before an encrypted frame: its length, its checksum.
const FRAME_HEAD_BYTES: usize = 8;
/// The longest encrypted frame.
const SEALED_BYTES_MAX: usize = FRAME_BYTES_MAX + HEAD_BYTES + TAG_BYTES;

/// What the keys of backups follow from; nothing if the text is no key.
pub(super) fn secret(ca_key_pem: &str) -> Option<Secret> {
    let key = KeyPair::from_pem(ca_key_pem).ok()?;
    Some(Secret::new(key.serialized_der()))
}

/// Encrypts the frames of a state.
pub(super) fn seal(
    frames: impl Iterator<Item = Bytes> + Send,
    sealer: Sealer,
) -> impl Iterator<Item = Bytes> + Send {
    let mut frames = (0_u64..).zip(frames);
    let mut count = Some(0_u64);
    std::iter::from_fn(move || {
        let Some((number, frame)) = frames.next() else {
            let count = count.take()?;
            let end = [[0; 4].as_slice(), &count.to_le_bytes()].concat();
            return Some(end.into());
        };
        count = Some(number + 1);
        let mut out = Vec::with_capacity(FRAME_HEAD_BYTES + frame.len() + TAG_BYTES);
        out.resize(FRAME_HEAD_BYTES, 0);
        out.extend_from_slice(&frame);
        sealer.seal(number, &mut out, FRAME_HEAD_BYTES);
        let (head, sealed) = out.split_at_mut(FRAME_HEAD_BYTES);
        let len = u32::try_from(sealed.len()).unwrap_or(u32::MAX);
        let sum = crc32fast::hash(sealed);
        let written = len.to_le_bytes().into_iter().chain(sum.to_le_bytes());
        for (to, from) in head.iter_mut().zip(written) {
            *to = from;
        }
        Some(out.into())
    })
}

/// One part of the row.
enum Part<'a> {
    Frame(&'a [u8]),
    End,
}

/// Takes encrypted frames apart again.
#[derive(Debug, Default)]
pub(super) struct Frames {
    /// What makes no whole frame yet.
    unread: Vec<u8>,
    taken: u64,
    complete: bool,
}

impl Frames {
    /// Takes bytes, in order, however they were cut. Decrypted frames go to `take`, if there is a key.
    pub(super) fn push(
        &mut self,
        bytes: &[u8],
        sealer: Option<&Sealer>,
        take: &mut dyn FnMut(&[u8]) -> Result<(), SnapshotError>,
    ) -> Result<(), BackupError> {
        self.unread.extend_from_slice(bytes);
        let unread = std::mem::take(&mut self.unread);
        let mut rest = unread.as_slice();
        while let Some((part, after)) = self.next(rest)? {
            rest = after;
            let Part::Frame(sealed) = part else {
                self.complete = true;
                continue;
            };
            if let Some(sealer) = sealer {
                let frame = sealer.open(self.taken, sealed).ok_or(BackupError::Key)?;
                take(&frame)?;
            }
            self.taken += 1;
        }
        self.unread = rest.to_vec();
        Ok(())
    }

    /// Whether everything was taken, to the last byte.
    pub(super) const fn is_complete(&self) -> bool {
        self.complete && self.unread.is_empty()
    }

    /// The part at the start of `bytes` and what follows it, if all of it is there.
    fn next<'a>(&self, bytes: &'a [u8]) -> Result<Option<(Part<'a>, &'a [u8])>, SnapshotError> {
        let damaged = SnapshotError::Damaged { frame: self.taken };
        let Some((len, rest)) = bytes.split_first_chunk() else {
            return Ok(None);
        };
        let len = usize::try_from(u32::from_le_bytes(*len)).unwrap_or(usize::MAX);
        if self.complete || len > SEALED_BYTES_MAX {
            return Err(damaged);
        }
        if len == 0 {
            let Some((count, rest)) = rest.split_first_chunk() else {
                return Ok(None);
            };
            let complete = u64::from_le_bytes(*count) == self.taken;
            return complete.then_some(Some((Part::End, rest))).ok_or(damaged);
        }
        let Some((sum, rest)) = rest.split_first_chunk() else {
            return Ok(None);
        };
        let Some((sealed, rest)) = rest.split_at_checked(len) else {
            return Ok(None);
        };
        let good = crc32fast::hash(sealed) == u32::from_le_bytes(*sum);
        good.then_some(Some((Part::Frame(sealed), rest)))
            .ok_or(damaged)
    }
}
