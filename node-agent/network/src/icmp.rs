//! ICMP echo requests, and the two kinds of replies that pings and network checks expect (RFC 792). Pure.

const ECHO_REPLY: u8 = 0;
const ECHO_REQUEST: u8 = 8;
const TIME_EXCEEDED: u8 = 11;

/// An IPv4 header without options, in bytes.
const IP_HEADER: usize = 20;
const ICMP_HEADER: usize = 8;

/// A reply to an echo request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) id: u16,
    pub(crate) sequence: u16,
    /// True for "time exceeded" from a router, false for an echo reply from the destination.
    pub(crate) expired: bool,
}

/// Builds an echo request whose IP packet is `size` bytes long.
pub(crate) fn request(id: u16, sequence: u16, size: usize) -> Vec<u8> {
    let kind = u16::from_be_bytes([ECHO_REQUEST, 0]);
    // The payload is zeros, which add nothing to the one's complement sum.
    let mut packet =
        [kind, checksum([kind, id, sequence]), id, sequence].map(u16::to_be_bytes).concat();
    packet.resize(size.saturating_sub(IP_HEADER).max(ICMP_HEADER), 0);
    packet
}

/// The Internet checksum (RFC 1071).
pub(crate) fn checksum(words: impl IntoIterator<Item = u16>) -> u16 {
    !words.into_iter().fold(0, |sum: u16, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    })
}

/// Parses an IP packet from a raw ICMP socket. The packet may be truncated after its headers.
pub(crate) fn reply(packet: &[u8]) -> Option<Reply> {
    let icmp = payload(packet)?;
    let (echo, expired) = match icmp {
        [ECHO_REPLY, 0, ..] => (icmp, false),
        [TIME_EXCEEDED, 0, ..] => (payload(icmp.get(ICMP_HEADER..)?)?, true),
        _ => return None,
    };
    let [.., a, b, c, d] = *echo.first_chunk::<ICMP_HEADER>()?;
    Some(Reply { id: u16::from_be_bytes([a, b]), sequence: u16::from_be_bytes([c, d]), expired })
}

fn payload(packet: &[u8]) -> Option<&[u8]> {
    packet.get(usize::from(packet.first()? & 0x0f) * 4..)
}
