//! A TCP connection to an endpoint. Each holds a slot of the gateway-wide limit on upstream connections.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use rustix::net::sockopt::set_tcp_user_timeout;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The socket's `TCP_USER_TIMEOUT`: how long sent data may stay unacknowledged. Since Linux 5.11 it also limits how
/// long the peer may advertise a zero window.
#[derive(Clone, Debug)]
pub(crate) struct UserTimeout(Arc<AtomicU32>);

impl UserTimeout {
    /// `TCP_USER_TIMEOUT` in milliseconds for a request that can be sent again. Long enough for a few retransmissions, and
    /// short enough to retry at another endpoint before the client gives up.
    const SHORT_MS: u32 = 1_500;
    /// Timeout in milliseconds for all others. Giving up would fail them, although their machine may only have paused, or
    /// their program reads a long body slowly.
    const LONG_MS: u32 = 60_000;

    /// Selects the timeout for what is sent next.
    pub(super) fn set(&self, is_repeatable: bool) {
        let timeout_ms = if is_repeatable { Self::SHORT_MS } else { Self::LONG_MS };
        self.0.store(timeout_ms, Ordering::Relaxed);
    }
}

/// Limits upstream connections to the file descriptors reserved for them.
#[derive(Clone, Debug)]
pub(crate) struct UpstreamSlots(Arc<Semaphore>);

impl Default for UpstreamSlots {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(0)))
    }
}

impl UpstreamSlots {
    pub(crate) fn add(&self, count: usize) {
        self.0.add_permits(count.min(Semaphore::MAX_PERMITS));
    }
}

/// A connection to an endpoint.
pub(crate) struct Socket {
    pub(super) stream: TcpStream,
    user_timeout: UserTimeout,
    /// The `TCP_USER_TIMEOUT` currently set on the socket, in milliseconds.
    applied_ms: u32,
    _slot: OwnedSemaphorePermit,
}

impl Socket {
    /// Takes a slot and connects to `address`.
    ///
    /// # Errors
    /// `ResourceBusy` if no slot is free; otherwise the connect error or `TimedOut`.
    pub(crate) async fn connect(
        address: SocketAddr,
        timeout: Duration,
        slots: &UpstreamSlots,
    ) -> io::Result<Self> {
        let slot = Arc::clone(&slots.0).try_acquire_owned();
        let slot = slot.map_err(|_| io::Error::from(io::ErrorKind::ResourceBusy))?;
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        socket.set_nodelay(true)?;
        let applied_ms = UserTimeout::SHORT_MS;
        set_tcp_user_timeout(&socket, applied_ms)?;
        let connecting = tokio::time::timeout(timeout, socket.connect(address));
        let connected = connecting.await;
        Ok(Self {
            stream: connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?,
            user_timeout: UserTimeout(Arc::new(AtomicU32::new(applied_ms))),
            applied_ms,
            _slot: slot,
        })
    }

    pub(crate) fn user_timeout(&self) -> UserTimeout {
        self.user_timeout.clone()
    }

    fn apply_user_timeout(&mut self) -> io::Result<()> {
        let wanted = self.user_timeout.0.load(Ordering::Relaxed);
        if wanted != self.applied_ms {
            set_tcp_user_timeout(&self.stream, wanted)?;
            self.applied_ms = wanted;
        }
        Ok(())
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.apply_user_timeout()?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.apply_user_timeout()?;
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_program_may_take_a_long_body_later() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let slots = UpstreamSlots::default();
        let connect = || Socket::connect(address, Duration::from_secs(5), &slots);
        assert!(connect().await.is_err(), "there is no place");
        slots.add(1);
        let mut socket = connect().await.unwrap();
        assert!(connect().await.is_err(), "the place is taken");
        let (mut program, _) = listener.accept().await.unwrap();
        socket.user_timeout().set(false);
        let sent = vec![1; 32 << 20];
        let sending = tokio::spawn(async move {
            let sent = socket.write_all(&sent).await;
            sent.map(|()| socket.applied_ms)
        });
        // Delay reading for longer than the TCP timeout for an unresponsive host.
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        let mut read = vec![0; 32 << 20];
        program.read_exact(&mut read).await.unwrap();
        assert_eq!(sending.await.unwrap().unwrap(), UserTimeout::LONG_MS);
    }
}
