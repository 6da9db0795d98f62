//! Looks up this machine's routes. Sends no packets.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};

/// Addresses that are reserved for documentation, and so select the default routes.
pub const ANYWHERE: &str = "192.0.2.1:9";
/// The same for IPv6.
pub const ANYWHERE_V6: &str = "[2001:db8::1]:9";

/// The two ends of a route.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// This machine's address.
    pub from: IpAddr,
    /// The destination.
    pub to: SocketAddr,
}

/// The route to a destination, over IPv4 if it has both families. Blocks while it resolves a name.
pub fn to(destination: impl ToSocketAddrs) -> Option<Route> {
    ["0.0.0.0:0", "[::]:0"].into_iter().find_map(|any| {
        let socket = UdpSocket::bind(any).ok()?;
        socket.connect(&destination).ok()?;
        Some(Route { from: socket.local_addr().ok()?.ip(), to: socket.peer_addr().ok()? })
    })
}

/// The source address of the default route for IPv4.
#[must_use]
pub fn default_source() -> Option<IpAddr> {
    to(ANYWHERE).map(|route| route.from)
}

/// Whether an interface of this machine has the address.
#[must_use]
pub fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}
