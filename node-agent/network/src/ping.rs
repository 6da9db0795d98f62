//! Pings several addresses at once. A pod's kernel replies even if the pod has no open ports.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::icmp;

/// Maximum pings per address, spread over the time limit.
const ATTEMPTS: u32 = 2;

/// The identifier and sequence number of a request, which its reply repeats.
type Token = (u16, u16);

/// Returns the addresses that reply within `limit`. Returns early once all have replied.
///
/// # Errors
/// The process may not open a raw socket, or the socket fails.
pub async fn ping(
    addresses: &BTreeSet<Ipv4Addr>,
    limit: Duration,
) -> io::Result<BTreeSet<Ipv4Addr>> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let protocol = Some(ipproto::ICMP);
    let raw = socket_with(AddressFamily::INET, SocketType::RAW, flags, protocol)?;
    // A raw socket uses the same system calls as a UDP socket, so tokio's `UdpSocket` can drive it.
    let socket = UdpSocket::from_std(raw.into())?;
    let token: Token = rand::random();
    let (request, mut pending) = (icmp::request(token.0, token.1, 0), addresses.clone());
    for _ in 0..ATTEMPTS {
        let attempt = async {
            for address in &pending {
                // Ignore send errors: an address without a route simply gets no reply.
                socket.send_to(&request, (*address, 0)).await.ok();
            }
            let mut packet = [0; 128];
            while !pending.is_empty() {
                let length = socket.recv(&mut packet).await?;
                let received = packet.get(..length).unwrap_or_default();
                if let Some(sender) = sender(received, token) {
                    pending.remove(&sender);
                }
            }
            io::Result::Ok(())
        };
        timeout(limit / ATTEMPTS, attempt).await.unwrap_or(Ok(()))?;
    }
    Ok(addresses - &pending)
}

/// The source of an IP packet, if it is the reply to our request.
fn sender(packet: &[u8], token: Token) -> Option<Ipv4Addr> {
    let reply = icmp::reply(packet)?;
    let source: [u8; 4] = packet.get(12..16)?.try_into().ok()?;
    (!reply.expired && (reply.id, reply.sequence) == token).then(|| source.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_reply_to_our_request_counts() {
        let header = [0x45, 0, 0, 28, 0, 0, 0, 0, 64, 1, 0, 0, 10, 42, 1, 7, 10, 42, 2, 1];
        let request = [&header[..], &icmp::request(7, 8, 0)].concat();
        let reply = [&header[..], &[0, 0, 0, 0, 0, 7, 0, 8]].concat();
        assert_eq!(sender(&reply, (7, 8)), Some([10, 42, 1, 7].into()));
        assert_eq!(sender(&reply, (7, 9)), None);
        assert_eq!(sender(&request, (7, 8)), None);
        for length in 0..reply.len() {
            assert_eq!(sender(&reply[..length], (7, 8)), None);
        }
    }
}
