//! ICMP echo to several addresses at once. A pod's kernel answers it whether or not the pod has ports.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};
use tokio::net::UdpSocket;
use tokio::time::timeout;

const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;

/// Requests to an address that does not answer, spread over the time limit.
const ATTEMPTS: u32 = 2;

/// Identifier, sequence number and payload of a request, which its reply repeats.
type Token = [u8; 12];

/// Returns the addresses that answer within `limit`, as soon as all have.
///
/// # Errors
/// The process may not open a raw socket, or the socket fails.
pub async fn ping(
    addresses: &BTreeSet<Ipv4Addr>,
    limit: Duration,
) -> io::Result<BTreeSet<Ipv4Addr>> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let raw = socket_with(
        AddressFamily::INET,
        SocketType::RAW,
        flags,
        Some(ipproto::ICMP),
    )?;
    // A raw socket takes the same system calls as a UDP socket.
    let socket = UdpSocket::from_std(raw.into())?;
    let token: Token = rand::random();
    let (request, mut silent) = (request(&token), addresses.clone());
    for _ in 0..ATTEMPTS {
        let attempt = async {
            for address in &silent {
                // An address without a route does not answer.
                socket.send_to(&request, (*address, 0)).await.ok();
            }
            let mut packet = [0; 128];
            while !silent.is_empty() {
                let length = socket.recv(&mut packet).await?;
                if let Some(sender) = packet
                    .get(..length)
                    .and_then(|packet| sender(packet, &token))
                {
                    silent.remove(&sender);
                }
            }
            io::Result::Ok(())
        };
        timeout(limit / ATTEMPTS, attempt).await.unwrap_or(Ok(()))?;
    }
    Ok(addresses - &silent)
}

/// An echo request (RFC 792).
fn request(token: &Token) -> Vec<u8> {
    let words = token.as_chunks().0.iter().chain([&[ECHO_REQUEST, 0]]);
    let checksum = words.fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    });
    [&[ECHO_REQUEST, 0][..], &(!checksum).to_be_bytes(), token].concat()
}

/// The source of an IP packet, if it is the reply to our request.
fn sender(packet: &[u8], token: &Token) -> Option<Ipv4Addr> {
    let header = usize::from(packet.first()? & 0x0f) * 4;
    let source: [u8; 4] = packet.get(12..16)?.try_into().ok()?;
    match packet.get(header..)? {
        [ECHO_REPLY, 0, _, _, rest @ ..] if rest == token => Some(source.into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_its_checksum() {
        assert_eq!(request(&[0; 12])[..4], [8, 0, 0xf7, 0xff]);
        assert_eq!(request(&[0x80; 12])[..4], [8, 0, 0xf4, 0xfc]);
    }

    #[test]
    fn only_the_reply_to_our_request_counts() {
        let header = [
            0x45, 0, 0, 36, 0, 0, 0, 0, 64, 1, 0, 0, 10, 42, 1, 7, 10, 42, 2, 1,
        ];
        let packet = |kind: u8, token: Token| [&header[..], &[kind, 0, 0, 0], &token].concat();
        let reply = packet(ECHO_REPLY, [7; 12]);
        assert_eq!(sender(&reply, &[7; 12]), Some([10, 42, 1, 7].into()));
        assert_eq!(sender(&reply, &[8; 12]), None);
        assert_eq!(sender(&packet(ECHO_REQUEST, [7; 12]), &[7; 12]), None);
        for length in 0..reply.len() {
            assert_eq!(sender(&reply[..length], &[7; 12]), None);
        }
    }
}
