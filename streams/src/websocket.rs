//! WebSocket frames (RFC 6455), without extensions. A message is handed on in pieces and never held whole.

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf as _, Bytes};
use ring::digest;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

use crate::{Connection, Sink, Source, invalid, read_piece};

/// What the key of a request is hashed with.
const GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The longest content of a frame that is no data.
const CONTROL_MAX: u64 = 125;

const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;
/// In the first byte: the last frame of its message.
const FINAL: u8 = 0x80;
/// In the second byte: a mask follows the length.
const MASKED: u8 = 0x80;
/// The code of a close that says that nothing went wrong.
const NORMAL: u16 = 1000;

/// A new key for a client's handshake.
#[must_use]
pub fn key() -> String {
    STANDARD.encode(rand::random::<[u8; 16]>())
}

/// The proof that the server has understood the key of a handshake.
#[must_use]
pub fn accept(key: &[u8]) -> String {
    let text = [key, GUID.as_bytes()].concat();
    STANDARD.encode(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &text))
}

/// Our end of a WebSocket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// Masks its frames.
    Client,
    /// Takes masked frames only.
    Server,
}

impl Side {
    /// Takes over a connection after the handshake.
    pub fn open(self, stream: impl AsyncRead + AsyncWrite + Send + 'static) -> Connection {
        Connection::new(stream, self.frame(PING, &[]))
    }

    /// The reader of a connection. It answers pings.
    pub const fn reader<'a>(self, from: &'a mut Source, to: &'a Sink) -> Reader<'a> {
        Reader {
            side: self,
            from,
            to,
            left: 0,
            mask: None,
            is_continued: false,
            channel: None,
        }
    }

    /// A text message.
    #[must_use]
    pub fn text(self, text: &[u8]) -> Vec<u8> {
        self.frame(TEXT, &[text])
    }

    /// A binary message.
    #[must_use]
    pub fn binary(self, data: &[u8]) -> Vec<u8> {
        self.frame(BINARY, &[data])
    }

    /// A message of the channel protocol.
    #[must_use]
    pub fn on_channel(self, (channel, data): (u8, Bytes)) -> Vec<u8> {
        self.frame(BINARY, &[&[channel], &data])
    }

    /// The last frame.
    #[must_use]
    pub fn close(self) -> Vec<u8> {
        self.frame(CLOSE, &[&NORMAL.to_be_bytes()])
    }

    fn frame(self, opcode: u8, parts: &[&[u8]]) -> Vec<u8> {
        const HEAD_MAX: usize = 14;
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let mask = (self == Self::Client).then(rand::random::<[u8; 4]>);
        let masked = mask.map_or(0, |_| MASKED);
        let mut frame = Vec::with_capacity(HEAD_MAX + length);
        frame.push(FINAL | opcode);
        match (u8::try_from(length), u16::try_from(length)) {
            (Ok(short @ ..=125), _) => frame.push(masked | short),
            (_, Ok(length)) => {
                frame.push(masked | 126);
                frame.extend(length.to_be_bytes());
            }
            (_, Err(_)) => {
                frame.push(masked | 127);
                frame.extend((length as u64).to_be_bytes());
            }
        }
        frame.extend(mask.into_iter().flatten());
        let head = frame.len();
        parts.iter().for_each(|part| frame.extend_from_slice(part));
        apply(mask, frame.split_at_mut(head).1);
        frame
    }
}

/// Masks or unmasks bytes that begin at a multiple of four within their frame.
fn apply(mask: Option<[u8; 4]>, data: &mut [u8]) {
    let Some(mask) = mask else { return };
    let (words, rest) = data.as_chunks_mut();
    for word in words {
        *word = (u32::from_ne_bytes(*word) ^ u32::from_ne_bytes(mask)).to_ne_bytes();
    }
    rest.iter_mut()
        .zip(mask)
        .for_each(|(byte, key)| *byte ^= key);
}

/// Reads the peer's messages. A read that is cancelled loses the place in the stream.
pub struct Reader<'a> {
    side: Side,
    from: &'a mut Source,
    to: &'a Sink,
    /// The unread bytes of the current frame.
    left: u64,
    mask: Option<[u8; 4]>,
    /// Whether the current message has another frame.
    is_continued: bool,
    /// The first byte of the current message, once it was read.
    channel: Option<u8>,
}

impl Reader<'_> {
    /// The next piece of a message, never empty; `None` when the peer closes.
    ///
    /// # Errors
    /// The connection broke, or the peer broke the protocol.
    pub async fn data(&mut self) -> io::Result<Option<Bytes>> {
        while self.left == 0 {
            let first = self.head().await?;
            let is_final = first & FINAL != 0;
            let is_control = is_final && self.left <= CONTROL_MAX;
            match first & !FINAL {
                TEXT | BINARY if !self.is_continued => {
                    (self.channel, self.is_continued) = (None, !is_final)
                }
                CONTINUATION if self.is_continued => self.is_continued = !is_final,
                CLOSE if is_control => return Ok(None),
                PING if is_control => {
                    let content = self.piece().await?;
                    // The peer's last messages are still read when writing has failed.
                    drop(self.to.send(self.side.frame(PONG, &[&content])).await);
                }
                PONG if is_control => drop(self.piece().await?),
                _ => return Err(invalid("an unexpected WebSocket frame")),
            }
        }
        self.piece().await.map(Some)
    }

    /// The next piece of a message of the channel protocol, with its channel.
    ///
    /// # Errors
    /// As [`Reader::data`].
    pub async fn on_channel(&mut self) -> io::Result<Option<(u8, Bytes)>> {
        while let Some(mut data) = self.data().await? {
            let channel = *self.channel.get_or_insert_with(|| data.get_u8());
            if !data.is_empty() {
                return Ok(Some((channel, data)));
            }
        }
        Ok(None)
    }

    /// Reads the head of a frame, and returns its first byte.
    async fn head(&mut self) -> io::Result<u8> {
        let [first, second] = self.from.read_u16().await?.to_be_bytes();
        self.left = match second & !MASKED {
            126 => self.from.read_u16().await?.into(),
            127 => self.from.read_u64().await?,
            length => length.into(),
        };
        self.mask = match (self.side, second & MASKED != 0) {
            (Side::Server, true) => Some(self.from.read_u32().await?.to_be_bytes()),
            (Side::Client, false) => None,
            (Side::Server, false) | (Side::Client, true) => {
                return Err(invalid("a wrongly masked WebSocket frame"));
            }
        };
        Ok(first)
    }

    async fn piece(&mut self) -> io::Result<Bytes> {
        let mut piece = read_piece(self.from, &mut self.left).await?;
        apply(self.mask, &mut piece);
        Ok(piece.into())
    }
}
