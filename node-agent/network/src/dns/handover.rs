//! Passes the DNS sockets to another process over a Unix socket (`SCM_RIGHTS`). An upgrade therefore loses no queries:
//! unread ones stay queued in the sockets.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use tokio::io::Interest;
use tokio::net::UnixStream;

/// Number of sockets passed: one UDP and one TCP.
pub(super) const SOCKETS: usize = 2;

/// A dummy payload. A stream socket cannot carry ancillary data without at least one byte.
const BYTE: [u8; 1] = [b'!'];

/// Sends the sockets to the peer.
pub(super) async fn send(
    stream: &UnixStream,
    sockets: [BorrowedFd<'_>; SOCKETS],
) -> io::Result<()> {
    loop {
        stream.writable().await?;
        let sent = stream.try_io(Interest::WRITABLE, || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SOCKETS))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            if !control.push(SendAncillaryMessage::ScmRights(&sockets)) {
                return Err(io::ErrorKind::OutOfMemory.into());
            }
            let bytes = [IoSlice::new(&BYTE)];
            sendmsg(stream.as_fd(), &bytes, &mut control, SendFlags::empty())?;
            Ok(())
        });
        match sent {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            done => return done,
        }
    }
}

/// Receives the sockets from the peer.
pub(super) async fn receive(stream: &UnixStream) -> io::Result<[OwnedFd; SOCKETS]> {
    loop {
        stream.readable().await?;
        let received = stream.try_io(Interest::READABLE, || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SOCKETS))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let mut byte = BYTE;
            let mut bytes = [IoSliceMut::new(&mut byte)];
            recvmsg(
                stream.as_fd(),
                &mut bytes,
                &mut control,
                RecvFlags::CMSG_CLOEXEC,
            )?;
            let mut sockets = Vec::new();
            for message in control.drain() {
                if let RecvAncillaryMessage::ScmRights(rights) = message {
                    sockets.extend(rights);
                }
            }
            sockets
                .try_into()
                .map_err(|_| io::Error::from(io::ErrorKind::UnexpectedEof))
        });
        match received {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            done => return done,
        }
    }
}
