//! The wire formats of exec, attach and port-forward, shared by the server, the agent and the CLI. This crate only
//! encodes and decodes. It never allocates a length supplied by the peer without checking it.
//!
//! - [`SessionTarget`], [`Input`], [`Output`]: the messages of a session;
//! - [`record`]: their encoding between server and agent;
//! - [`websocket`], [`spdy`]: the frames between client and server, on a [`Connection`].

mod connection;
mod message;
pub mod record;
pub mod spdy;
#[cfg(test)]
mod tests;
pub mod websocket;

use std::io;

use bytes::{BufMut as _, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt as _};

pub use connection::{Connection, ReadHalf, Sink};
pub use message::{End, Input, Output, Overrides, SessionTarget, Size, Stdio, V4, V5, channel};

/// Maximum data size of one message. Longer client frames are read in pieces.
pub const PIECE_MAX: usize = 32 << 10;

/// Reads the next piece of a frame with `left` bytes remaining, and subtracts its length from `left`.
///
/// # Errors
/// The stream failed or ended in the middle of the piece.
pub async fn read_piece(
    from: &mut (impl AsyncRead + Unpin),
    left: &mut u64,
) -> io::Result<Vec<u8>> {
    let mut piece = vec![0; usize::try_from(*left).map_or(PIECE_MAX, |left| left.min(PIECE_MAX))];
    *left -= from.read_exact(&mut piece).await? as u64;
    Ok(piece)
}

/// Reads the available bytes, at most [`PIECE_MAX`]. Returns `None` at the end of the stream.
///
/// # Errors
/// The stream failed.
pub async fn read_some(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Bytes>> {
    let mut piece = Vec::with_capacity(PIECE_MAX).limit(PIECE_MAX);
    let length = from.read_buf(&mut piece).await?;
    Ok((length > 0).then(|| piece.into_inner().into()))
}

fn invalid(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
