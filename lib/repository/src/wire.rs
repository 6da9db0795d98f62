//! Frames between agent, server and worker: two lengths, a JSON message and a binary body. Never allocates more than the
//! reader's limit.

use std::io::{self, ErrorKind, Read, Write};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::invalid;

/// The error kinds that callers act on. A frame carries the position in this list.
const KINDS: [ErrorKind; 6] = [
    ErrorKind::NotFound,
    ErrorKind::PermissionDenied,
    ErrorKind::ResourceBusy,
    ErrorKind::StorageFull,
    ErrorKind::InvalidData,
    ErrorKind::ReadOnlyFilesystem,
];
/// Characters of another party's message that are kept. It may become an Event.
const TEXT_MAX: usize = 800;

/// An error in a frame.
#[derive(Debug, Serialize, Deserialize)]
pub struct WireError {
    kind: Option<usize>,
    message: String,
}

impl From<io::Error> for WireError {
    fn from(error: io::Error) -> Self {
        Self {
            kind: KINDS.iter().position(|kind| *kind == error.kind()),
            message: error.to_string(),
        }
    }
}

impl From<WireError> for io::Error {
    fn from(failure: WireError) -> Self {
        let kind = failure.kind.and_then(|kind| KINDS.get(kind).copied());
        Self::new(kind.unwrap_or(ErrorKind::Other), printable(&failure.message))
    }
}

pub(crate) fn printable(text: &str) -> String {
    format!("{text:.TEXT_MAX$}").replace(char::is_control, " ")
}

/// Encodes the part of a frame that precedes its body.
pub fn head(message: &impl Serialize, body: &[u8]) -> io::Result<Vec<u8>> {
    let json = serde_json::to_vec(message)?;
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).map(u32::to_be_bytes).map_err(invalid);
    Ok([&length(&json)?[..], &length(body)?, &json].concat())
}

/// Decodes a frame's first eight bytes, and returns buffers for its message and its body.
pub fn buffers(lengths: u64, bytes_max: usize) -> io::Result<(Vec<u8>, Vec<u8>)> {
    let (json, body) = ((lengths >> 32) as usize, (lengths & 0xffff_ffff) as usize);
    if json.saturating_add(body) > bytes_max {
        return Err(invalid(format!("a message exceeds {bytes_max} bytes")));
    }
    Ok((vec![0; json], vec![0; body]))
}

pub(crate) fn write(to: &mut dyn Write, message: &impl Serialize, body: &[u8]) -> io::Result<()> {
    to.write_all(&head(message, body)?)?;
    to.write_all(body)
}

pub(crate) fn read<T: DeserializeOwned>(
    from: &mut dyn Read,
    bytes_max: usize,
) -> io::Result<(T, Vec<u8>)> {
    let mut fill = |buffer: &mut [u8]| {
        from.read_exact(buffer).map_err(|error| {
            io::Error::other(if error.kind() == ErrorKind::WouldBlock {
                "the transfer timed out".into()
            } else if error.kind() == ErrorKind::UnexpectedEof {
                "the transfer was interrupted".into()
            } else {
                format!("the transfer was interrupted: {error}")
            })
        })
    };
    let mut lengths = [0; 8];
    fill(&mut lengths)?;
    let (mut json, mut body) = buffers(u64::from_be_bytes(lengths), bytes_max)?;
    fill(&mut json)?;
    fill(&mut body)?;
    Ok((serde_json::from_slice(&json).map_err(invalid)?, body))
}
