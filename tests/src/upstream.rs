//! Minimal in-process HTTP backends that return a fixed response.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::thread;

/// This machine's non-loopback address, needed because EndpointSlices cannot contain loopback addresses. Finding it
/// sends no packets.
///
/// # Panics
/// If the machine has no such address or no route.
#[must_use]
pub fn own_address() -> IpAddr {
    let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
    let connected = socket.connect("198.51.100.1:9");
    let own = connected.and_then(|()| socket.local_addr());
    own.expect("this machine has an address and a route").ip()
}

/// Starts a server that responds to every request with this status and body, until this process exits.
///
/// # Panics
/// If no port can be bound.
#[must_use]
pub fn fixed_response(status: u16, text: &'static str) -> SocketAddr {
    let listener = TcpListener::bind((own_address(), 0)).expect("a free port");
    let address = listener.local_addr().expect("the port's address");
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || respond(&stream, status, text));
        }
    });
    address
}

/// Serves one request on a connection. Write errors are ignored, because the client may disconnect at any time.
fn respond(stream: &TcpStream, status: u16, text: &str) {
    let lines = BufReader::new(stream).lines();
    let whole_head = lines.map_while(Result::ok).any(|line| line.is_empty());
    if whole_head {
        let length = text.len();
        let mut writer = stream;
        write!(
            writer,
            "HTTP/1.1 {status} Said\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{text}"
        )
        .unwrap_or_default();
    }
}
