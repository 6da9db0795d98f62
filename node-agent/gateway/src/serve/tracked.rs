//! A client stream, with or without TLS, that counts its traffic.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use super::Activity;

/// A connection to a client: plain (`Left`) or TLS (`Right`).
pub(crate) type Io = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// Waits until the socket is readable or closed.
pub(super) async fn readable(io: &Io) -> io::Result<()> {
    let socket = match io {
        Io::Left(plain) => plain,
        // Checking the socket is enough: all decrypted data was consumed before the connection became idle.
        Io::Right(tls) => tls.get_ref().0,
    };
    socket.ready(Interest::READABLE).await.map(drop)
}

/// A stream that records its reads and writes in an [`Activity`].
pub(crate) struct Tracked {
    io: Io,
    /// Bytes that were read earlier. Reads return them first.
    early: Bytes,
    activity: Arc<Activity>,
}

impl Tracked {
    pub(super) fn new(io: Io, early: Bytes, activity: Arc<Activity>) -> Self {
        activity.read(early.len());
        activity.set_blocked(false);
        Self { io, early, activity }
    }

    pub(crate) fn activity(&self) -> Arc<Activity> {
        Arc::clone(&self.activity)
    }

    pub(super) fn into_parts(self) -> (Io, Bytes) {
        (self.io, self.early)
    }

    fn record_write(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.activity.set_blocked(written.is_pending());
        if let Poll::Ready(Ok(count)) = written {
            self.activity.written(count);
        }
        written
    }
}

impl AsyncRead for Tracked {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.early.is_empty() {
            let count = self.early.len().min(buffer.remaining());
            buffer.put_slice(self.early.get(..count).unwrap_or_default());
            self.early.advance(count);
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(context, buffer))?;
        let read = buffer.filled().get(before..).unwrap_or_default();
        self.activity.read(read.len());
        if let Some(escaped) = self.activity.request_line.escape(read) {
            buffer.set_filled(before);
            self.early = escaped;
            return self.poll_read(context, buffer);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Tracked {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write(context, bytes);
        self.record_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write_vectored(context, slices);
        self.record_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.io).poll_flush(context);
        // Flush is called only after all data was written, so a completed flush means that nothing is blocked.
        self.activity.set_blocked(flushed.is_pending());
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
