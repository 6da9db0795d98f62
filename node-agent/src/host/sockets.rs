//! Lists the listening TCP sockets of a process's network namespace.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Where Docker's own DNS server listens in each namespace.
const DOCKER_DNS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// The kernel lists listening sockets first, so the rest of a long table need not be read.
const LINES_MAX: usize = 256;

/// `None` if the process is gone.
pub(crate) fn listeners(pid: i32) -> Option<Vec<SocketAddr>> {
    let open = |name: &str| File::open(format!("/proc/{pid}/net/{name}")).ok();
    let tables = std::iter::once(open("tcp")?).chain(open("tcp6"));
    let lines = tables.flat_map(|file| {
        BufReader::new(file)
            .lines()
            .map_while(Result::ok)
            .take(LINES_MAX)
    });
    Some(
        lines
            .filter_map(|line| listener(&line))
            .filter(|socket| socket.ip() != DOCKER_DNS)
            .collect(),
    )
}

fn listener(line: &str) -> Option<SocketAddr> {
    let mut columns = line.split_whitespace();
    let (address, port) = columns.nth(1)?.split_once(':')?;
    columns.nth(1).filter(|state| *state == "0A")?;
    // An address is printed as 32-bit words in the machine's byte order.
    let words = (0..4)
        .map_while(|index| u32::from_str_radix(address.get(index * 8..index * 8 + 8)?, 16).ok());
    let bytes = Vec::from_iter(words.flat_map(u32::to_ne_bytes));
    let ip = <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|bytes| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    Some(SocketAddr::new(
        ip.ok()?,
        u16::from_str_radix(port, 16).ok()?,
    ))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_listening_socket_is_found_and_a_connected_one_is_not() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = std::net::TcpStream::connect(server.local_addr().unwrap()).unwrap();
        let found = super::listeners(std::process::id().cast_signed()).unwrap();
        assert!(found.contains(&server.local_addr().unwrap()), "{found:?}");
        assert!(!found.contains(&client.local_addr().unwrap()));
    }
}
