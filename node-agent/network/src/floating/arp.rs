//! The ARP packets about floating addresses (RFC 826 and RFC 5227), and the socket for them.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::sys::socket::{LinkAddr, bind};
use rustix::net::{AddressFamily, SocketFlags, SocketType, eth, socket_with};

pub(super) type Mac = [u8; 6];

const BROADCAST: Mac = [0xff; 6];
/// The EtherType of ARP, followed by the ARP header for IPv4 over Ethernet.
const HEADER: [u8; 8] = [0x08, 0x06, 0, 1, 0x08, 0, 6, 4];
/// Where a frame has its operation.
const OPERATION: std::ops::Range<usize> = 20..22;
const REQUEST: [u8; 2] = [0, 1];
const REPLY: [u8; 2] = [0, 2];
/// The target MAC address that marks a probe as a claim. Other systems ignore that field in a request.
const CLAIM: Mac = *b"\x02skiff";
/// The length of a frame, without padding.
const FRAME: usize = 42;
/// Maximum number of packets that one pass reads, so that a flood cannot delay the renewals.
const READ_MAX: usize = 1024;

/// What a node says about an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Message {
    /// Asks whether any machine has the address.
    Probe,
    /// A probe that also tells a Skiff agent to give the address up.
    Claim,
    /// Gratuitous ARP: tells the neighbours that the address is here.
    Announcement,
}

/// What a packet reveals about an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Heard {
    /// The sender has the address.
    Used,
    /// The leader has assigned the address to the sender.
    Claimed,
}

fn encode(
    operation: [u8; 2],
    (own, sender): (Mac, Ipv4Addr),
    (target, address): (Mac, Ipv4Addr),
) -> Vec<u8> {
    let parts: [&[u8]; 8] =
        [&BROADCAST, &own, &HEADER, &operation, &own, &sender.octets(), &target, &address.octets()];
    parts.concat()
}

fn frames(message: Message, own: Mac, address: Ipv4Addr) -> Vec<Vec<u8>> {
    let frame = |operation: [u8; 2], sender: Ipv4Addr, target: Mac| {
        encode(operation, (own, sender), (target, address))
    };
    match message {
        Message::Probe => vec![frame(REQUEST, Ipv4Addr::UNSPECIFIED, [0; 6])],
        Message::Claim => vec![frame(REQUEST, Ipv4Addr::UNSPECIFIED, CLAIM)],
        // Some routers learn only from requests, and some only from replies.
        Message::Announcement => {
            vec![frame(REQUEST, address, [0; 6]), frame(REPLY, address, BROADCAST)]
        }
    }
}

/// The address that a frame is about, what it reveals, and its sender. `None` for another machine's ordinary probe.
fn parse(frame: &[u8]) -> Option<(Ipv4Addr, Heard, Mac)> {
    let rest = frame.get(12..)?.strip_prefix(HEADER.as_slice())?.get(2..)?;
    let (mac, rest) = rest.split_first_chunk::<6>()?;
    let (sender, rest) = rest.split_first_chunk::<4>()?;
    let (target_mac, rest) = rest.split_first_chunk::<6>()?;
    let (sender, target) = (Ipv4Addr::from(*sender), Ipv4Addr::from(*rest.first_chunk::<4>()?));
    if sender.is_unspecified() {
        (*target_mac == CLAIM).then_some((target, Heard::Claimed, *mac))
    } else {
        Some((sender, Heard::Used, *mac))
    }
}

/// A non-blocking socket for the ARP packets of one link. It does not get those of pods, which are on another link.
#[derive(Debug)]
pub(super) struct Socket(OwnedFd);

impl Socket {
    pub(super) fn open(link: &LinkAddr) -> io::Result<Self> {
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket =
            Self(socket_with(AddressFamily::PACKET, SocketType::RAW, flags, Some(eth::ARP))?);
        bind(socket.0.as_raw_fd(), link)?;
        // Until it was bound, the socket received from all links.
        socket.read().for_each(drop);
        Ok(socket)
    }

    pub(super) fn send(&self, message: Message, own: Mac, address: Ipv4Addr) -> io::Result<()> {
        for frame in frames(message, own, address) {
            rustix::io::write(&self.0, &frame)?;
        }
        Ok(())
    }

    /// Sends an ordinary request for the MAC address of `target`.
    pub(super) fn ask(&self, own: Mac, sender: Ipv4Addr, target: Ipv4Addr) -> io::Result<()> {
        rustix::io::write(&self.0, &encode(REQUEST, (own, sender), ([0; 6], target)))?;
        Ok(())
    }

    /// Whether a reply to this machine has arrived, which shows that the link works in both directions.
    pub(super) fn has_reply(&self, own: Mac) -> bool {
        self.frames().any(|frame| frame.starts_with(&own) && frame.get(OPERATION) == Some(&REPLY))
    }

    /// The packets that have arrived.
    pub(super) fn read(&self) -> impl Iterator<Item = (Ipv4Addr, Heard, Mac)> {
        self.frames().filter_map(|frame| parse(&frame))
    }

    fn frames(&self) -> impl Iterator<Item = [u8; FRAME]> {
        let next = || {
            let mut frame = [0_u8; FRAME];
            let length = rustix::io::read(&self.0, &mut frame).ok()?;
            Some((length == FRAME).then_some(frame))
        };
        std::iter::from_fn(next).take(READ_MAX).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_is_understood_and_a_truncated_one_is_ignored() {
        let (mac, address) = ([2, 0, 0, 0, 0, 7], Ipv4Addr::new(192, 0, 2, 9));
        let cases = [
            (Message::Probe, None),
            (Message::Claim, Some(Heard::Claimed)),
            (Message::Announcement, Some(Heard::Used)),
        ];
        for (message, heard) in cases {
            for frame in frames(message, mac, address) {
                assert_eq!(frame.len(), FRAME);
                assert_eq!(parse(&frame), heard.map(|heard| (address, heard, mac)), "{message:?}");
                assert!((0..FRAME).all(|length| parse(&frame[..length]).is_none()));
            }
        }
    }
}
