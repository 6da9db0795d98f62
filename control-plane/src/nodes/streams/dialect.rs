//! The variants of the channel protocol for exec and attach over WebSocket. Does no I/O.

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use skiff_streams::websocket::Side::Server;
use skiff_streams::{End, Output, channel};

/// How a client's protocol encodes messages.
#[derive(Clone, Copy)]
pub(crate) struct Dialect {
    /// Messages are text: the channel as a digit, then the data in base64.
    pub(crate) is_base64: bool,
    /// A session ends with a `Status`. Before version 4, only a failure is reported, as plain text.
    pub(crate) has_status: bool,
}

impl Dialect {
    /// The frame of a message to the client.
    pub(super) fn frame(self, (channel, data): (u8, Bytes)) -> Vec<u8> {
        if self.is_base64 {
            Server.text(format!("{channel}{}", STANDARD.encode(data)).as_bytes())
        } else {
            Server.on_channel((channel, data))
        }
    }

    /// The frame that reports how a session ended, if there is one.
    pub(super) fn end(self, end: End) -> Option<Vec<u8>> {
        let why = match end {
            end if self.has_status => return Some(self.frame(Output::End(end).encode())),
            End::Exited(0) => return None,
            End::Exited(code) => format!("command terminated with non-zero exit code: {code}"),
            End::Failed(why) => why,
        };
        Some(self.frame((channel::STATUS, why.into())))
    }

    /// Decodes a piece of a client's message. `rest` keeps an incomplete base64 group for the next piece.
    pub(super) fn read(
        self,
        (channel, data): (u8, Bytes),
        rest: &mut Vec<u8>,
    ) -> io::Result<(u8, Bytes)> {
        if !self.is_base64 {
            return Ok((channel, data));
        }
        rest.extend_from_slice(&data);
        let complete = rest.len() / 4 * 4;
        let data = STANDARD.decode(rest.drain(..complete)).map_err(io::Error::other)?;
        Ok((channel.wrapping_sub(b'0'), data.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_is_decoded_across_pieces() {
        let dialect = Dialect { is_base64: true, has_status: false };
        let mut rest = Vec::new();
        let mut read = |piece: &'static str| dialect.read((b'0', piece.into()), &mut rest).ok();
        assert_eq!(read("YWhve"), Some((0, "aho".into())));
        assert_eq!(read("Q=="), Some((0, "y".into())));
        assert_eq!(read("!!!!"), None);
    }
}
