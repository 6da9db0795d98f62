//! Finds the ports on which the machine's programs listen, such as an SSH server. The leader gives no Service such a
//! port on this node.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use super::kernel::Machine;

/// The states of a listening TCP socket and of an unconnected UDP socket in `/proc/net`.
const TCP_LISTEN: &str = "0A";
const UDP_UNCONNECTED: &str = "07";

/// How the name of a pod bridge starts.
const POD_BRIDGE: &str = "sk";
const DNS_PORT: u16 = 53;

/// Maximum number of ports in a report, for each protocol. The lowest are reported.
const PORTS_MAX: usize = 8192;

/// The addresses of the listening TCP sockets.
pub(super) fn tcp() -> io::Result<Vec<SocketAddr>> {
    // The kernel lists them before the connections, of which there may be very many.
    Ok(lines("tcp")?.flat_map(|lines| lines.map_while(|line| parse(&line, TCP_LISTEN))).collect())
}

/// The addresses of the unconnected UDP sockets.
pub(super) fn udp() -> io::Result<Vec<SocketAddr>> {
    Ok(lines("udp")?.flatten().filter_map(|line| parse(&line, UDP_UNCONNECTED)).collect())
}

/// The lines of a protocol's tables for IPv4 and, if the kernel has it, IPv6.
fn lines(protocol: &'static str) -> io::Result<impl Iterator<Item = impl Iterator<Item = String>>> {
    let v4 = File::open(format!("/proc/net/{protocol}"))?;
    let files = [v4].into_iter().chain(File::open(format!("/proc/net/{protocol}6")).ok());
    Ok(files.map(|file| BufReader::new(file).lines().map_while(Result::ok).skip(1)))
}

/// The local address in a line of such a table, if the socket is in this state.
fn parse(line: &str, state: &str) -> Option<SocketAddr> {
    let mut fields = line.split_whitespace();
    let (address, port) = fields.nth(1)?.split_once(':')?;
    if fields.nth(1)? != state {
        return None;
    }
    // Each group of eight digits is a word in the machine's byte order.
    let mut octets = Vec::new();
    for start in (0..address.len()).step_by(8) {
        octets.extend(u32::from_str_radix(address.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let address = match <[u8; 4]>::try_from(octets.as_slice()) {
        Ok(v4) => IpAddr::from(v4),
        Err(_) => Ipv6Addr::from(<[u8; 16]>::try_from(octets).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
}

/// The ports of the sockets that other machines can reach over IPv4. The DNS server on the pod bridge is not among
/// them.
pub(super) fn exposed(sockets: Vec<SocketAddr>, machine: &Machine) -> BTreeSet<u16> {
    let is_exposed = |socket: &SocketAddr| {
        let ip = socket.ip();
        let mut bridges = machine.own.iter().filter(|own| own.link.starts_with(POD_BRIDGE));
        let is_dns = socket.port() == DNS_PORT && bridges.any(|own| own.address == ip);
        ip.is_unspecified() || (ip.is_ipv4() && !ip.is_loopback() && !is_dns)
    };
    let ports: BTreeSet<u16> =
        sockets.into_iter().filter(is_exposed).map(|socket| socket.port()).collect();
    ports.into_iter().take(PORTS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sockets_of_this_process_are_found() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let datagram = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        assert!(tcp().unwrap().contains(&listener.local_addr().unwrap()));
        assert!(udp().unwrap().contains(&datagram.local_addr().unwrap()));
    }

    #[test]
    fn only_ports_that_other_machines_reach_count() {
        let sockets = ["0.0.0.0:1", "[::]:2", "192.0.2.1:3", "127.0.0.53:4", "[::1]:5"];
        let sockets = sockets.map(|socket| socket.parse().unwrap()).to_vec();
        assert_eq!(exposed(sockets, &Machine::default()), [1, 2, 3].into());
    }
}
