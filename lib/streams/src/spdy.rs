//! The server side of the SPDY/3.1 subset that Kubernetes clients use: the client opens all streams, and neither side
//! uses flow control.

mod headers;

use std::collections::BTreeMap;
use std::io;

use bytes::{Buf as _, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

use crate::{Connection, PIECE_MAX, ReadHalf, Sink, invalid, read_piece};
use headers::Inflater;

const SYN_STREAM: u32 = 0x8003_0001;
const SYN_REPLY: u32 = 0x8003_0002;
const RST_STREAM: u32 = 0x8003_0003;
const SETTINGS: u32 = 0x8003_0004;
const PING: u32 = 0x8003_0006;
const GOAWAY: u32 = 0x8003_0007;
const WINDOW_UPDATE: u32 = 0x8003_0009;
/// Mask for a stream ID. A frame whose first word is larger is a control frame.
const STREAM_ID: u32 = 0x7fff_ffff;
/// The flag that marks a stream's last frame.
const FIN: u8 = 1;

/// An event received from the client.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// The client opened a stream with these headers. Header names are in lower case.
    Open(u32, BTreeMap<String, String>),
    /// Data on a stream.
    Data(u32, Bytes),
    /// The client closed its half of a stream.
    Fin(u32),
    /// The client aborted a stream.
    Reset(u32),
}

/// Wraps a stream as a SPDY connection, after the HTTP upgrade handshake.
pub fn open(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> Connection {
    // Server pings must have even IDs.
    Connection::new(stream, frame(PING, 0, &2_u32.to_be_bytes()))
}

/// Encodes a data frame.
#[must_use]
pub fn data(stream: u32, piece: &[u8]) -> Vec<u8> {
    frame(stream, 0, piece)
}

/// Encodes the frame that closes our half of a stream.
#[must_use]
pub fn fin(stream: u32) -> Vec<u8> {
    frame(stream, FIN, &[])
}

fn frame(first: u32, flags: u8, content: &[u8]) -> Vec<u8> {
    let [.., high, middle, low] = content.len().to_be_bytes();
    [&first.to_be_bytes(), &[flags, high, middle, low], content].concat()
}

/// Reads a client's frames, accepts its streams and replies to its pings. Not cancel-safe: a cancelled read loses its
/// position in the stream.
pub struct Reader<'a> {
    from: &'a mut ReadHalf,
    to: &'a Sink,
    inflater: Inflater,
    /// The highest stream ID so far; 0 before the first stream.
    newest: u32,
    /// The stream of the current frame.
    stream: u32,
    /// The number of unread bytes in the current frame.
    left: u64,
    /// Whether the current frame ends its stream.
    is_last: bool,
}

impl<'a> Reader<'a> {
    /// Creates a reader for a new connection.
    pub fn new(from: &'a mut ReadHalf, to: &'a Sink) -> Self {
        Self {
            from,
            to,
            inflater: Inflater::default(),
            newest: 0,
            stream: 0,
            left: 0,
            is_last: false,
        }
    }

    /// Reads the next event. Returns `None` when the client sends GOAWAY.
    ///
    /// # Errors
    /// The connection failed, or the client violated the protocol.
    pub async fn event(&mut self) -> io::Result<Option<Event>> {
        while self.left == 0 {
            if std::mem::take(&mut self.is_last) {
                return Ok(Some(Event::Fin(self.stream)));
            }
            let first = self.from.read_u32().await?;
            let [flags, high, middle, low] = self.from.read_u32().await?.to_be_bytes();
            self.left = u32::from_be_bytes([0, high, middle, low]).into();
            self.is_last = flags & FIN != 0 && matches!(first, 0..=STREAM_ID | SYN_STREAM);
            if first <= STREAM_ID {
                self.stream = first;
                continue;
            }
            if self.left > PIECE_MAX as u64 {
                return Err(invalid("a SPDY control frame is too long"));
            }
            let content = read_piece(self.from, &mut self.left).await?;
            let id = content.as_slice().try_get_u32();
            let id = id.map_err(|_| invalid("a SPDY control frame is too short"))? & STREAM_ID;
            match first {
                SYN_STREAM => return self.accept(id, &content).await.map(Some),
                RST_STREAM => return Ok(Some(Event::Reset(id))),
                GOAWAY => return Ok(None),
                PING if id % 2 == 1 => self.to.send(frame(PING, 0, &content)).await?,
                PING | SETTINGS | WINDOW_UPDATE => {}
                _ => return Err(invalid("unexpected SPDY frame")),
            }
        }
        let piece = read_piece(self.from, &mut self.left).await?;
        Ok(Some(Event::Data(self.stream, piece.into())))
    }

    async fn accept(&mut self, stream: u32, content: &[u8]) -> io::Result<Event> {
        /// Offset of the headers in SYN_STREAM, after two stream IDs, the priority and the slot.
        const HEADERS_AT: usize = 10;
        if stream <= self.newest {
            return Err(invalid("SPDY stream IDs must increase"));
        }
        let is_first = self.newest == 0;
        (self.newest, self.stream) = (stream, stream);
        let headers =
            content.get(HEADERS_AT..).and_then(|block| self.inflater.read(block, is_first));
        let headers = headers.ok_or_else(|| invalid("cannot decode the SPDY headers"))?;
        let reply = [&stream.to_be_bytes()[..], &headers::none(is_first)].concat();
        self.to.send(frame(SYN_REPLY, 0, &reply)).await?;
        Ok(Event::Open(stream, headers))
    }
}
