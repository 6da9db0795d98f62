//! Opens sockets of the test process inside a pod's network namespace. Used for clients that must keep one socket open,
//! and for servers that no test image provides.

use std::fs::File;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::thread;
use std::time::Duration;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// How long a client waits for a response. It is short, because callers retry lost packets.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(300);

/// Runs `work` in a network namespace. Sockets that it creates stay in that namespace, whichever thread uses them.
///
/// # Panics
/// Without root, or if `work` panics.
pub fn inside<T: Send>(namespace: &Path, work: impl FnOnce() -> T + Send) -> T {
    // Use a temporary thread, so that no other socket is created in the namespace by accident.
    let done = thread::scope(|scope| {
        let moved = || {
            let file = File::open(namespace).expect("open the pod's network namespace");
            move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))
                .expect("enter the namespace (needs root)");
            work()
        };
        scope.spawn(moved).join()
    });
    done.expect("the closure does not panic")
}

/// Binds a UDP socket in a network namespace.
///
/// # Panics
/// Without root, or if the address is in use.
#[must_use]
pub fn udp(namespace: &Path, address: &str) -> UdpSocket {
    inside(namespace, || UdpSocket::bind(address)).expect("a free address")
}

/// Replies to every UDP packet with `text`, until this process exits.
///
/// # Panics
/// Without root, or if the port is in use.
pub fn serve_udp(namespace: &Path, port: u16, text: String) {
    let socket = udp(namespace, &format!("0.0.0.0:{port}"));
    thread::spawn(move || {
        let mut packet = [0; 512];
        while let Ok((_, from)) = socket.recv_from(&mut packet) {
            // Ignore errors: the client may be gone.
            socket.send_to(text.as_bytes(), from).unwrap_or_default();
        }
    });
}

/// A UDP client that keeps one socket, and therefore one source port.
pub struct UdpClient(UdpSocket);

impl UdpClient {
    /// Creates a client for `server` in a network namespace.
    ///
    /// # Panics
    /// Without root, or if there is no route to the server.
    #[must_use]
    pub fn new(namespace: &Path, server: SocketAddr) -> Self {
        let socket = udp(namespace, "0.0.0.0:0");
        socket.connect(server).expect("there is a route");
        socket.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("the timeout is not zero");
        Self(socket)
    }

    /// Sends one packet and returns the response.
    ///
    /// # Errors
    /// If sending fails or no response arrives in time.
    pub fn request(&self) -> Result<String, String> {
        let mut packet = [0; 512];
        self.0.send(b"?").map_err(|err| format!("send: {err}"))?;
        let count = self.0.recv(&mut packet).map_err(|err| format!("receive: {err}"))?;
        Ok(String::from_utf8_lossy(&packet[..count]).into_owned())
    }
}
