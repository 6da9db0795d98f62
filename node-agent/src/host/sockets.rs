//! Lists the listening sockets of a container's network namespace.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};

/// Bounds the time for reading one table.
const LINES_MAX: usize = 4096;
/// The kernel's state of a listening TCP socket.
const LISTENING: u8 = 0x0A;
/// The kernel's state of an unconnected UDP socket.
const UNCONNECTED: u8 = 0x07;

/// The sockets of a network namespace that wait for clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listeners {
    /// The listening TCP sockets.
    pub tcp: Vec<Socket>,
    /// The unconnected UDP sockets.
    pub udp: Vec<Socket>,
}

/// A row of the kernel's socket table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Socket {
    /// The local address. An IPv4 address is never mapped to IPv6.
    pub address: SocketAddr,
    /// Whether connections wait to be accepted.
    has_backlog: bool,
    state: u8,
}

impl Listeners {
    /// Whether a TCP socket listens at this address, and has accepted all connections so far. The table does not show
    /// `IPV6_V6ONLY`, so `[::]` is taken to include IPv4.
    pub(crate) fn accepts(&self, to: SocketAddr) -> bool {
        let serves = |socket: &&Socket| {
            socket.address == to
                || (socket.address.port() == to.port() && socket.address.ip().is_unspecified())
        };
        let mut serving = self.tcp.iter().filter(serves).peekable();
        serving.peek().is_some() && serving.all(|socket| !socket.has_backlog)
    }
}

/// `None` if the process is gone, or not in that container.
pub(crate) fn listeners(id: &str, pid: i32) -> Option<Listeners> {
    let table = |name: &str| {
        let file = File::open(format!("/proc/{pid}/net/{name}")).ok()?;
        let lines = BufReader::new(file).lines().map_while(Result::ok);
        let sockets = lines.take(LINES_MAX).filter_map(|line| socket(&line));
        Some(
            sockets
                .filter(|socket| socket.address.ip() != skiff_network::rules::docker_dns::ADDRESS),
        )
    };
    let mut found = Listeners::default();
    for sockets in std::iter::once(table("tcp")?).chain(table("tcp6")) {
        // The kernel lists listening sockets first, so the rest of a long table need not be read.
        found.tcp.extend(sockets.take_while(|socket| socket.state == LISTENING));
    }
    for sockets in std::iter::once(table("udp")?).chain(table("udp6")) {
        found.udp.extend(sockets.filter(|socket| socket.state == UNCONNECTED));
    }
    super::counters::is_in_container(id, pid).then_some(found)
}

/// The network namespace itself. `None` if the process is gone, or not in that container.
pub(crate) fn namespace(id: &str, pid: i32) -> Option<File> {
    let file = File::open(format!("/proc/{pid}/ns/net")).ok()?;
    super::counters::is_in_container(id, pid).then_some(file)
}

fn socket(line: &str) -> Option<Socket> {
    let mut columns = line.split_whitespace();
    let (address, port) = columns.nth(1)?.split_once(':')?;
    let state = u8::from_str_radix(columns.nth(1)?, 16).ok()?;
    let (_, queued) = columns.next()?.split_once(':')?;
    // An address is printed as 32-bit words in the machine's byte order.
    let words = (0..4)
        .map_while(|index| u32::from_str_radix(address.get(index * 8..index * 8 + 8)?, 16).ok());
    let bytes: Vec<_> = words.flat_map(u32::to_ne_bytes).collect();
    let ip = <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|bytes| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    Some(Socket {
        address: SocketAddr::new(ip.ok()?.to_canonical(), u16::from_str_radix(port, 16).ok()?),
        has_backlog: u32::from_str_radix(queued, 16).ok()? > 0,
        state,
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream, UdpSocket};

    use super::*;

    fn own() -> Listeners {
        listeners("", std::process::id().cast_signed()).unwrap()
    }

    #[test]
    fn a_tcp_socket_accepts_at_its_address_unless_connections_wait() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap();
        assert!(own().accepts(address));
        assert!(!own().accepts(([127, 0, 0, 2], address.port()).into()));
        let client = TcpStream::connect(address).unwrap();
        assert!(!own().accepts(address));
        let _accepted = server.accept().unwrap();
        assert!(own().accepts(address));
        assert!(!own().accepts(client.local_addr().unwrap()));
    }

    #[test]
    fn a_udp_socket_is_listed_until_it_connects() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let is_listed = || own().udp.iter().any(|socket| socket.address == address);
        assert!(is_listed());
        socket.connect(address).unwrap();
        assert!(!is_listed());
    }
}
