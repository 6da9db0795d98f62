//! A session between server and agent: records in both bodies of one HTTP/2 request.
//! A record is a channel's number, a length of four bytes, the data, and padding.

use std::io;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::{PIECE_MAX, Target, invalid};

/// Shorter data is padded to this length. HTTP/2's window counts bytes, but each unread frame costs memory:
/// `h2` closes a connection on which too many smaller frames wait.
const PADDED: usize = 256;
/// The longest target: a command line may hold a script.
const TARGET_MAX: usize = 1 << 20;
/// The channel of the first record of a request.
const TARGET: u8 = 254;

/// The record of a message.
#[must_use]
pub fn encode((channel, data): (u8, Bytes)) -> Bytes {
    let length = u32::try_from(data.len()).unwrap_or(u32::MAX).to_be_bytes();
    let padding = [0; PADDED].get(data.len()..).unwrap_or_default();
    [&[channel], &length[..], &data, padding].concat().into()
}

/// The first record of a request.
#[must_use]
pub fn encode_target(target: &Target) -> Bytes {
    encode((
        TARGET,
        serde_json::to_vec(target).unwrap_or_default().into(),
    ))
}

/// Reads the record of a message.
///
/// # Errors
/// The stream has ended, or the record is too long.
pub async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<(u8, Bytes)> {
    read_within(from, PIECE_MAX).await
}

/// Reads the first record of a request.
///
/// # Errors
/// The stream has ended, or the record is no target.
pub async fn read_target(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Target> {
    Ok(serde_json::from_slice(
        &read_within(from, TARGET_MAX).await?.1,
    )?)
}

async fn read_within(from: &mut (impl AsyncRead + Unpin), most: usize) -> io::Result<(u8, Bytes)> {
    let (channel, length) = (from.read_u8().await?, from.read_u32().await? as usize);
    if length > most {
        return Err(invalid("a record is too long"));
    }
    let mut data = vec![0; length.max(PADDED)];
    from.read_exact(&mut data).await?;
    data.truncate(length);
    Ok((channel, data.into()))
}
