//! Packs and index files. A pack is a series of encrypted blobs, an encrypted header that lists them, and the header's
//! length. An index file repeats the headers of several packs.

use std::io;

use serde::{Deserialize, Serialize};

use super::key::{Cipher, OVERHEAD};
use super::{Id, length};
use crate::invalid;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum BlobType {
    /// A chunk of a file.
    Data,
    /// A directory's listing.
    Tree,
}

/// A blob and its place in a pack.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Blob {
    pub(crate) id: Id,
    #[serde(rename = "type")]
    pub(crate) kind: BlobType,
    pub(crate) offset: u32,
    pub(crate) length: u32,
    /// Set if the blob is compressed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) uncompressed_length: Option<u32>,
}

impl Blob {
    pub(crate) fn plain_length(&self) -> u32 {
        self.uncompressed_length.unwrap_or(self.length.saturating_sub(OVERHEAD))
    }

    /// What the blob adds to a pack's size, with its entry in the header.
    pub(crate) fn stored_bytes(&self) -> u64 {
        u64::from(self.length) + self.uncompressed_length.map_or(37, |_| 41)
    }

    pub(crate) fn end(&self) -> u64 {
        u64::from(self.offset) + u64::from(self.length)
    }

    /// The blob's encrypted bytes in its whole pack.
    pub(crate) fn within<'a>(&self, pack: &'a mut [u8]) -> io::Result<&'a mut [u8]> {
        let start = self.offset as usize;
        pack.get_mut(start..start + self.length as usize).ok_or_else(truncated)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Pack {
    pub(crate) id: Id,
    pub(crate) blobs: Vec<Blob>,
}

impl Pack {
    pub(crate) fn size(&self) -> u64 {
        self.blobs.iter().map(Blob::stored_bytes).sum::<u64>() + u64::from(OVERHEAD) + 4
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct IndexFile {
    pub(crate) packs: Vec<Pack>,
}

pub(crate) fn truncated() -> io::Error {
    invalid("the file is truncated")
}

/// Completes a pack.
pub(crate) fn append_header(pack: &mut Vec<u8>, blobs: &[Blob], cipher: &Cipher) -> io::Result<()> {
    let mut header = Vec::new();
    for blob in blobs {
        header.push(
            u8::from(blob.kind == BlobType::Tree) | blob.uncompressed_length.map_or(0, |_| 2),
        );
        header.extend(blob.length.to_le_bytes());
        header.extend(blob.uncompressed_length.into_iter().flat_map(u32::to_le_bytes));
        header.extend(blob.id.0);
    }
    let sealed = cipher.seal(&header)?;
    pack.extend(&sealed);
    pack.extend(length(sealed.len())?.to_le_bytes());
    Ok(())
}

/// The number of bytes at the end of a pack that [`read_header`] needs.
pub(crate) fn header_bytes(end: &[u8]) -> io::Result<usize> {
    Ok(u32::from_le_bytes(*end.last_chunk().ok_or_else(truncated)?) as usize + 4)
}

/// Lists the blobs of a pack, given its end.
pub(crate) fn read_header(end: &[u8], cipher: &Cipher) -> io::Result<Vec<Blob>> {
    fn take<const N: usize>(rest: &mut &[u8]) -> io::Result<[u8; N]> {
        let first;
        (first, *rest) = rest.split_first_chunk().ok_or_else(truncated)?;
        Ok(*first)
    }
    let start = end.len().checked_sub(header_bytes(end)?);
    let mut sealed =
        start.and_then(|start| end.get(start..end.len() - 4)).ok_or_else(truncated)?.to_vec();
    let (mut rest, mut blobs, mut offset) = (cipher.open(&mut sealed)?, Vec::new(), 0_u32);
    while let Ok([flags]) = take(&mut rest) {
        let kind = match flags {
            0 | 2 => BlobType::Data,
            1 | 3 => BlobType::Tree,
            _ => return Err(invalid("a blob has an unknown type")),
        };
        let mut number = || take(&mut rest).map(u32::from_le_bytes);
        let (length, uncompressed_length) = (number()?, (flags > 1).then(number).transpose()?);
        let id = Id(take(&mut rest)?);
        blobs.push(Blob { id, kind, offset, length, uncompressed_length });
        offset = offset.checked_add(length).ok_or_else(truncated)?;
    }
    Ok(blobs)
}
