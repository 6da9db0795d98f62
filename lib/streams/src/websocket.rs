//! WebSocket framing (RFC 6455), without extensions. Messages are passed on in pieces and never buffered whole.

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf as _, Bytes};
use ring::digest;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

use crate::{Connection, ReadHalf, Sink, invalid, read_piece};

/// The RFC 6455 constant that is hashed with the handshake key.
const GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// Maximum payload size of a control frame.
const CONTROL_MAX: u64 = 125;

const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;
/// The FIN bit in the first byte: this is the last frame of its message.
const FINAL: u8 = 0x80;
/// The MASK bit in the second byte: a masking key follows the length.
const MASKED: u8 = 0x80;
/// The close code for a normal closure.
const NORMAL: u16 = 1000;

/// Generates a `Sec-WebSocket-Key` for a client handshake.
#[must_use]
pub fn key() -> String {
    STANDARD.encode(rand::random::<[u8; 16]>())
}

/// Computes the `Sec-WebSocket-Accept` value for a handshake key.
#[must_use]
pub fn accept(key: &[u8]) -> String {
    let text = [key, GUID.as_bytes()].concat();
    STANDARD.encode(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &text))
}

/// Our role in a WebSocket connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// Sends masked frames.
    Client,
    /// Accepts only masked frames.
    Server,
}

impl Side {
    /// Wraps a stream as a WebSocket connection, after the HTTP upgrade handshake.
    pub fn open(self, stream: impl AsyncRead + AsyncWrite + Send + 'static) -> Connection {
        Connection::new(stream, self.frame(PING, &[]))
    }

    /// Creates a reader for a connection. The reader replies to pings.
    pub const fn reader<'a>(self, from: &'a mut ReadHalf, to: &'a Sink) -> Reader<'a> {
        Reader { side: self, from, to, left: 0, mask: None, is_continued: false, channel: None }
    }

    /// Encodes a text message.
    #[must_use]
    pub fn text(self, text: &[u8]) -> Vec<u8> {
        self.frame(TEXT, &[text])
    }

    /// Encodes a binary message.
    #[must_use]
    pub fn binary(self, data: &[u8]) -> Vec<u8> {
        self.frame(BINARY, &[data])
    }

    /// Encodes a message of Kubernetes' channel protocol.
    #[must_use]
    pub fn on_channel(self, (channel, data): (u8, Bytes)) -> Vec<u8> {
        self.frame(BINARY, &[&[channel], &data])
    }

    /// Encodes the close frame.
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

/// Masks or unmasks part of a frame's payload. The part must start at a payload offset that is a multiple of four.
fn apply(mask: Option<[u8; 4]>, data: &mut [u8]) {
    let Some(mask) = mask else { return };
    let (words, rest) = data.as_chunks_mut();
    for word in words {
        *word = (u32::from_ne_bytes(*word) ^ u32::from_ne_bytes(mask)).to_ne_bytes();
    }
    rest.iter_mut().zip(mask).for_each(|(byte, key)| *byte ^= key);
}

/// Reads the peer's messages. Not cancel-safe: a cancelled read loses its position in the stream.
pub struct Reader<'a> {
    side: Side,
    from: &'a mut ReadHalf,
    to: &'a Sink,
    /// The number of unread bytes in the current frame.
    left: u64,
    mask: Option<[u8; 4]>,
    /// Whether the current message has another frame.
    is_continued: bool,
    /// The current message's channel number (its first byte), once read.
    channel: Option<u8>,
}

impl Reader<'_> {
    /// Reads the next non-empty piece of a message. Returns `None` when the peer closes.
    ///
    /// # Errors
    /// The connection failed, or the peer violated the protocol.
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
                    // Ignore a failed pong, so that the peer's remaining messages are still read.
                    drop(self.to.send(self.side.frame(PONG, &[&content])).await);
                }
                PONG if is_control => drop(self.piece().await?),
                _ => return Err(invalid("unexpected WebSocket frame")),
            }
        }
        self.piece().await.map(Some)
    }

    /// Reads the next piece of a channel protocol message, with its channel number.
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

    /// Reads a frame header and returns its first byte.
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
                return Err(invalid("incorrectly masked WebSocket frame"));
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
