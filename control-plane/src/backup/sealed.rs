//! Encryption of the state in a backup, with a key derived from the cluster's CA key.
//!
//! Each `snapshot` frame becomes `length u32 | crc32 u32 | encrypted frame`, little-endian. A length of 0, followed by
//! the frame count, ends the sequence. This lets a reader without the key verify that the file is complete.

use bytes::Bytes;
use rcgen::KeyPair;
use skiff_store::seal::{Sealer, Secret, TAG_BYTES};
use skiff_store::snapshot::{FRAME_BYTES_MAX, HEAD_BYTES, SnapshotError};

use super::BackupError;

/// Size of the length and checksum that precede an encrypted frame.
const FRAME_HEAD_BYTES: usize = 8;
/// Maximum size of an encrypted frame.
const SEALED_BYTES_MAX: usize = FRAME_BYTES_MAX + HEAD_BYTES + TAG_BYTES;

/// The secret from which backup keys are derived; `None` if the PEM is not a valid key.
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

/// An encrypted frame or the end marker.
enum Part<'a> {
    Frame(&'a [u8]),
    End,
}

/// Incremental parser for encrypted frames.
#[derive(Debug, Default)]
pub(super) struct Frames {
    /// Buffered bytes of an incomplete frame.
    unread: Vec<u8>,
    taken: u64,
    complete: bool,
}

impl Frames {
    /// Feeds the next bytes, in chunks of any size. If there is a key, each decrypted frame is passed to `take`.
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

    /// Whether the end marker was read and no bytes follow it.
    pub(super) const fn is_complete(&self) -> bool {
        self.complete && self.unread.is_empty()
    }

    /// Splits the first part off `bytes`; `None` if more input is needed.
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
