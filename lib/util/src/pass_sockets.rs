//! Passes sockets to another process over a Unix socket (`SCM_RIGHTS`). Unread data stays queued in them.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use tokio::io::Interest;
use tokio::net::UnixStream;

/// The most sockets passed at once: the DNS server's UDP and TCP sockets.
const SOCKETS: usize = 2;

/// A dummy payload. A stream socket cannot carry ancillary data without at least one byte.
const BYTE: [u8; 1] = [b'!'];

/// Sends the sockets to the peer.
///
/// # Errors
/// The peer has gone.
pub async fn send<const N: usize>(
    stream: &UnixStream,
    sockets: [BorrowedFd<'_>; N],
) -> io::Result<()> {
    let send = || {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SOCKETS))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !control.push(SendAncillaryMessage::ScmRights(&sockets)) {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        let bytes = [IoSlice::new(&BYTE)];
        sendmsg(stream, &bytes, &mut control, SendFlags::empty())?;
        Ok(())
    };
    stream.async_io(Interest::WRITABLE, send).await
}

/// Receives the sockets from the peer.
///
/// # Errors
/// The peer has gone, or has sent another number of sockets.
pub async fn receive<const N: usize>(stream: &UnixStream) -> io::Result<[OwnedFd; N]> {
    let receive = || {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SOCKETS))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut byte = BYTE;
        let mut bytes = [IoSliceMut::new(&mut byte)];
        recvmsg(stream, &mut bytes, &mut control, RecvFlags::CMSG_CLOEXEC)?;
        let mut sockets = Vec::new();
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(rights) = message {
                sockets.extend(rights);
            }
        }
        Ok(sockets)
    };
    let sockets = stream.async_io(Interest::READABLE, receive).await?;
    sockets.try_into().map_err(|_| io::ErrorKind::UnexpectedEof.into())
}
