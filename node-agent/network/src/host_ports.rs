//! The pods' host ports. The nftables rules translate IPv4 connections to them. A relay holds their sockets, which
//! keeps other programs from the ports, and serves the clients that no rule can: those on IPv6 and on loopback.

pub(crate) mod relay;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
use serde::{Deserialize, Serialize};

use crate::catalog::{Cidr, Protocol};

const DNS_PORT: u16 = 53;

/// A host port that is forwarded to a pod's port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortMapping {
    /// The host's address; all addresses of both families if `None`.
    pub host_ip: Option<IpAddr>,
    /// The port on the host.
    pub host_port: u16,
    /// The pod's port.
    pub container_port: u16,
    /// The transport protocol.
    pub protocol: Protocol,
}

impl PortMapping {
    /// The addresses at which the relay listens.
    pub(crate) fn sockets(&self) -> Vec<SocketAddr> {
        let addresses = match self.host_ip {
            _ if self.protocol == Protocol::Sctp => Vec::new(),
            Some(address) => vec![address],
            None => vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()],
        };
        let socket = |address: IpAddr| match (address, self.host_port) {
            // The cluster's DNS server and systemd-resolved each have this port on one address.
            (IpAddr::V4(Ipv4Addr::UNSPECIFIED), DNS_PORT) => (Ipv4Addr::LOCALHOST, DNS_PORT).into(),
            other => SocketAddr::from(other),
        };
        addresses.into_iter().map(socket).collect()
    }

    /// Checks that the port can be opened.
    ///
    /// # Errors
    /// A program or another pod has the port, or the machine lacks the address.
    pub fn check_free(&self) -> io::Result<()> {
        for address in self.sockets() {
            match open(self.protocol, address) {
                Err(Errno::AFNOSUPPORT) if self.host_ip.is_none() => {}
                socket => rustix::net::bind(socket?, &address)?,
            }
        }
        Ok(())
    }
}

/// Creates a socket that is ready to be bound to `address`.
fn open(protocol: Protocol, address: SocketAddr) -> Result<OwnedFd, Errno> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let is_tcp = protocol == Protocol::Tcp;
    let kind = if is_tcp { SocketType::STREAM } else { SocketType::DGRAM };
    let socket =
        rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
    sockopt::set_socket_reuseaddr(&socket, is_tcp)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, true)?;
    }
    Ok(socket)
}

/// One socket of the relay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forward {
    pub(crate) protocol: Protocol,
    pub(crate) from: SocketAddr,
    pub(crate) to: SocketAddr,
    /// `None` allows all.
    pub(crate) clients: Option<Vec<Clients>>,
}

/// An address range that a NetworkPolicy allows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Clients {
    pub(crate) range: Cidr,
    pub(crate) except: Vec<Cidr>,
}

impl Forward {
    /// The relay must decide this, because the rules take its connections for the node's own.
    pub(crate) fn allows(&self, client: IpAddr) -> bool {
        let contains = |range: &Cidr| range.contains(client);
        let matches =
            |clients: &Clients| contains(&clients.range) && !clients.except.iter().any(contains);
        client.is_loopback() || self.clients.as_ref().is_none_or(|all| all.iter().any(matches))
    }
}
