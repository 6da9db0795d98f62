//! Captures the packets on the links between test hosts, as someone with access to the network could.

use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd as _, OwnedFd};

use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, eth, socket_with, sockopt};

use crate::hosts::Hosts;
use crate::netns;

/// The size of the socket's buffer, which holds all packets until they are read.
const BUFFER_BYTES: usize = 256 << 20;

/// The protocol number of UDP.
const UDP: u8 = 17;

/// A running capture on all ports of the hosts' switches. It sees a packet on each link that the packet crosses.
pub struct Capture(OwnedFd);

/// A captured IPv4 packet, from its IP header on.
pub struct Packet(Vec<u8>);

impl Capture {
    /// Starts capturing.
    ///
    /// # Panics
    /// Without root.
    #[must_use]
    pub fn start(hosts: &Hosts) -> Self {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let open = || socket_with(AddressFamily::PACKET, SocketType::DGRAM, flags, Some(eth::ALL));
        let socket = netns::inside(&hosts.switch_file(), open).expect("a packet socket");
        sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES).expect("a large buffer");
        Self(socket)
    }

    /// Starts capturing on one port of a switch.
    ///
    /// # Panics
    /// If there is no such port.
    #[must_use]
    pub fn of_link(hosts: &Hosts, name: &str) -> Self {
        let capture = Self::start(hosts);
        let links = || nix::ifaddrs::getifaddrs().map(Vec::from_iter);
        let links = netns::inside(&hosts.switch_file(), links).expect("list the ports");
        let mut named = links.into_iter().filter(|link| link.interface_name == name);
        let link = named.find_map(|link| link.address?.as_link_addr().copied()).expect("the port");
        nix::sys::socket::bind(capture.0.as_raw_fd(), &link).expect("bind to the port");
        capture
    }

    /// Ends the capture and returns its IPv4 packets.
    ///
    /// # Panics
    /// If the socket cannot be read.
    #[must_use]
    pub fn finish(self) -> Vec<Packet> {
        let (mut packets, mut buffer) = (Vec::new(), vec![0; 1 << 16]);
        loop {
            match rustix::net::recv(&self.0, &mut buffer[..], RecvFlags::empty()) {
                Ok((length, _)) if length >= 20 && buffer[0] >> 4 == 4 => {
                    packets.push(Packet(buffer[..length].to_vec()));
                }
                Ok(_) => {}
                Err(Errno::AGAIN) => return packets,
                Err(error) => panic!("read the capture: {error}"),
            }
        }
    }
}

impl Packet {
    /// Whether the packet contains this text.
    #[must_use]
    pub fn contains(&self, text: &str) -> bool {
        self.0.windows(text.len()).any(|window| window == text.as_bytes())
    }

    /// Whether this address is the packet's source or destination.
    #[must_use]
    pub fn involves(&self, address: &str) -> bool {
        let octets = address.parse::<Ipv4Addr>().map(|address| address.octets());
        octets.is_ok_and(|octets| self.0[12..16] == octets || self.0[16..20] == octets)
    }

    /// Whether the packet is a part of a larger one.
    #[must_use]
    pub fn is_fragment(&self) -> bool {
        u16::from_be_bytes([self.0[6], self.0[7]]) & 0x3fff != 0
    }

    /// The size of the UDP payload, if the packet is sent to this UDP port.
    #[must_use]
    pub fn udp_bytes_to(&self, port: u16) -> Option<usize> {
        let udp = self.0.get(usize::from(self.0[0] & 0x0f) * 4..)?;
        let (header, payload) = udp.split_at_checked(8)?;
        (self.0[9] == UDP && header[2..4] == port.to_be_bytes()).then_some(payload.len())
    }
}
