//! The session format between server and agent: records in the request and response bodies of one HTTP/2 request. A
//! record is a channel number, a four-byte length, the data, and padding.

use std::io;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::{PIECE_MAX, SessionTarget, invalid};

/// A record's data is padded to at least this length, to limit the number of tiny HTTP/2 frames. Flow control counts
/// only bytes, and the `h2` crate closes a connection that has too many small unread frames, because each costs memory.
const PADDED: usize = 256;
/// Size limit of the encoded [`SessionTarget`]. Large, because a command line may contain a script.
const TARGET_MAX: usize = 1 << 20;
/// The channel number of a request's first record, which holds the [`SessionTarget`].
const TARGET: u8 = 254;

/// Encodes a message as a record.
#[must_use]
pub fn encode((channel, data): (u8, Bytes)) -> Bytes {
    let length = u32::try_from(data.len()).unwrap_or(u32::MAX).to_be_bytes();
    let padding = [0; PADDED].get(data.len()..).unwrap_or_default();
    [&[channel], &length[..], &data, padding].concat().into()
}

/// Encodes the target, which is the first record of a request.
#[must_use]
pub fn encode_target(target: &SessionTarget) -> Bytes {
    encode((TARGET, serde_json::to_vec(target).unwrap_or_default().into()))
}

/// Reads one record and returns its channel and data.
///
/// # Errors
/// The stream has ended, or the record is too long.
pub async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<(u8, Bytes)> {
    read_within(from, PIECE_MAX).await
}

/// Reads the target, which is the first record of a request.
///
/// # Errors
/// The stream has ended, or the record is not a valid target.
pub async fn read_target(from: &mut (impl AsyncRead + Unpin)) -> io::Result<SessionTarget> {
    Ok(serde_json::from_slice(&read_within(from, TARGET_MAX).await?.1)?)
}

async fn read_within(from: &mut (impl AsyncRead + Unpin), most: usize) -> io::Result<(u8, Bytes)> {
    let (channel, length) = (from.read_u8().await?, from.read_u32().await? as usize);
    if length > most {
        return Err(invalid(
            "a message of the exec, attach or port-forward stream exceeds the size limit",
        ));
    }
    let mut data = vec![0; length.max(PADDED)];
    from.read_exact(&mut data).await?;
    data.truncate(length);
    Ok((channel, data.into()))
}
