//! A minimal netlink socket, with message parsing and encoding. Every length in a received message is bounds-checked.

use std::io;
use std::os::fd::OwnedFd;

use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{
    AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, sockopt,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Size of the socket's kernel buffer. A change of 10,000 endpoints produces several megabytes of notifications.
const SOCKET_BUFFER_BYTES: usize = 16 << 20;

/// Size of the read buffer. Dumps arrive in chunks of at most 32 KB, but a single notification can be larger.
const RECEIVED_BYTES_MAX: usize = 256 << 10;

/// Size of the netlink message header.
const HEADER: usize = 16;
/// Alignment of messages and attributes.
const ALIGN: usize = 4;
/// Generic message types: `NLMSG_ERROR` (also used as acknowledgement) and `NLMSG_DONE`.
pub(crate) const NLMSG_ERROR: u16 = 2;
pub(crate) const DONE: u16 = 3;
/// Message flags: `NLM_F_REQUEST`, `NLM_F_DUMP` and `NLM_F_ACK`.
pub(crate) const REQUEST: u16 = 1;
pub(crate) const DUMP: u16 = 0x300;
pub(crate) const ACKNOWLEDGE: u16 = 4;
/// Mask for an attribute's type. The other bits are flags.
const ATTRIBUTE_TYPE: u16 = 0x3fff;
/// `NLA_F_NESTED`: the attribute contains attributes.
const NESTED: u16 = 0x8000;

/// `AF_INET`, which equals `NFPROTO_IPV4`.
pub(crate) const IPV4: u8 = 2;
/// The `nfgenmsg` header that starts every netfilter message body: family, version and resource ID.
pub(crate) const NFGENMSG: [u8; 4] = [IPV4, 0, 0, 0];

/// A non-blocking netlink socket.
pub(crate) struct Socket {
    fd: AsyncFd<OwnedFd>,
    buffer: Vec<u8>,
}

impl Socket {
    /// Opens a socket for `protocol` and subscribes to the multicast groups in the bit mask `groups`.
    pub(crate) fn open(protocol: Option<Protocol>, groups: u32) -> io::Result<Self> {
        let fd = rustix::net::socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
            protocol,
        )?;
        if let Err(error) = sockopt::set_socket_recv_buffer_size_force(&fd, SOCKET_BUFFER_BYTES) {
            tracing::debug!(%error, "cannot enlarge the netlink receive buffer");
        }
        rustix::net::bind(&fd, &SocketAddrNetlink::new(0, groups))?;
        #[expect(
            deprecated,
            reason = "the replacement is unsafe; an OwnedFd meets the requirements of both"
        )]
        let fd = AsyncFd::new(fd)?;
        Ok(Self { fd, buffer: vec![0; RECEIVED_BYTES_MAX] })
    }

    /// Receives one datagram, which may hold several messages.
    pub(crate) async fn receive(&mut self) -> io::Result<&[u8]> {
        let buffer = &mut self.buffer;
        let receive = |fd: &OwnedFd| Ok(rustix::net::recv(fd, &mut *buffer, RecvFlags::empty())?);
        let (length, _) = self.fd.async_io(Interest::READABLE, receive).await?;
        Ok(self.buffer.get(..length).unwrap_or_default())
    }

    /// Sends a message. This never waits: the kernel processes or rejects it immediately.
    pub(crate) fn send(&self, message: &[u8]) -> io::Result<()> {
        rustix::net::send(self.fd.get_ref(), message, SendFlags::empty())?;
        Ok(())
    }
}

/// A received netlink message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Message<'a> {
    /// The message type. For netfilter, the high byte is the subsystem.
    pub(crate) kind: u16,
    /// Everything after the header.
    pub(crate) body: &'a [u8],
}

impl<'a> Message<'a> {
    /// The address family in the first byte of the body.
    pub(crate) fn family(&self) -> Option<u8> {
        self.body.first().copied()
    }

    /// The attributes, which follow a fixed header of `header_len` bytes.
    pub(crate) fn attributes(&self, header_len: usize) -> &'a [u8] {
        self.body.get(header_len..).unwrap_or_default()
    }
}

/// Splits a datagram into messages.
pub(crate) fn messages(bytes: &[u8]) -> impl Iterator<Item = Message<'_>> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let length = usize::try_from(u32_at(rest, 0)?).ok()?;
        let kind = u16_at(rest, 4)?;
        let body = rest.get(HEADER..length)?;
        rest = rest.get(aligned(length)..).unwrap_or_default();
        Some(Message { kind, body })
    })
}

/// The attributes in the body of a message or of an attribute.
pub(crate) fn attributes(bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let length = usize::from(u16_at(rest, 0)?);
        let kind = u16_at(rest, 2)? & ATTRIBUTE_TYPE;
        let value = rest.get(4..length)?;
        rest = rest.get(aligned(length)..).unwrap_or_default();
        Some((kind, value))
    })
}

/// The value of the first attribute of a type.
pub(crate) fn attribute(bytes: &[u8], kind: u16) -> Option<&[u8]> {
    attributes(bytes).find_map(|(of, value)| (of == kind).then_some(value))
}

/// Encodes a message for the kernel.
pub(crate) fn message(kind: u16, flags: u16, body: &[u8]) -> Vec<u8> {
    let length = HEADER + body.len();
    let mut message = Vec::with_capacity(length);
    message.extend(u32::try_from(length).unwrap_or(u32::MAX).to_ne_bytes());
    message.extend(kind.to_ne_bytes());
    message.extend(flags.to_ne_bytes());
    // Leave the sequence number and port ID zero: requests are sent one at a time, and the kernel knows the sender.
    message.extend([0; 8]);
    message.extend(body);
    message
}

/// Appends an attribute.
pub(crate) fn put(into: &mut Vec<u8>, kind: u16, nested: bool, value: &[u8]) {
    let length = u16::try_from(4 + value.len()).unwrap_or(u16::MAX);
    let kind = if nested { kind | NESTED } else { kind };
    into.extend(length.to_ne_bytes());
    into.extend(kind.to_ne_bytes());
    into.extend(value);
    into.resize(aligned(into.len()), 0);
}

const fn aligned(length: usize) -> usize {
    length.next_multiple_of(ALIGN)
}

/// Reads a native-endian `u32` at offset `at`.
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// Parses the body of `NLMSG_ERROR`: zero for success, or a negative errno.
pub(crate) fn acknowledged(body: &[u8]) -> io::Result<()> {
    let code = u32_at(body, 0).unwrap_or(0).cast_signed();
    match code {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code.saturating_neg())),
    }
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}
