//! The frames of an encrypted state in a backup file.
//!
//! Each `snapshot` frame becomes `length u32 | crc32 u32 | encrypted frame`, little-endian. A length of 0, followed by
//! the frame count, ends the sequence. This lets a reader without the key verify that the file is complete.

use bytes::Bytes;

use super::BackupError;

/// Size of the length and checksum that precede an encrypted frame.
const FRAME_HEAD_BYTES: usize = 8;
/// Maximum size of an encrypted frame.
pub const SEALED_BYTES_MAX: usize = (16 << 20) + 24;

/// Why the frames of a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum FrameError {
    #[error("frame {frame} of the snapshot is damaged")]
    Damaged { frame: u64 },
    #[error("the snapshot is incomplete")]
    Incomplete,
}

impl From<FrameError> for BackupError {
    fn from(error: FrameError) -> Self {
        Self::State(error.into())
    }
}

/// Writes the frames of a state. `encrypt` gets a frame's number, and a buffer to encrypt from the given offset on. That
/// adds `tag_bytes` to it.
pub fn seal(
    frames: impl Iterator<Item = Bytes> + Send,
    tag_bytes: usize,
    encrypt: impl Fn(u64, &mut Vec<u8>, usize) + Send,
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
        let mut out = Vec::with_capacity(FRAME_HEAD_BYTES + frame.len() + tag_bytes);
        out.resize(FRAME_HEAD_BYTES, 0);
        out.extend_from_slice(&frame);
        encrypt(number, &mut out, FRAME_HEAD_BYTES);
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
    /// Feeds the next bytes, in chunks of any size. Each encrypted frame is passed to `take`, with its number.
    pub(super) fn push(
        &mut self,
        bytes: &[u8],
        mut take: impl FnMut(u64, &[u8]) -> Result<(), BackupError>,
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
            take(self.taken, sealed)?;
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
    fn next<'a>(&self, bytes: &'a [u8]) -> Result<Option<(Part<'a>, &'a [u8])>, FrameError> {
        let damaged = FrameError::Damaged { frame: self.taken };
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
        good.then_some(Some((Part::Frame(sealed), rest))).ok_or(damaged)
    }
}
