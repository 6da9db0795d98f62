//! Reads the machine's links and addresses, and adds and removes floating addresses. Makes no decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use futures_util::TryStreamExt as _;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{LinkAddr, SockaddrStorage};
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage, AddressScope, CacheInfo};
use rtnetlink::{AddressMessageBuilder, Handle, new_connection};

use super::arp::Mac;
use crate::catalog::Cidr;
use crate::routes::FLOATING_LABEL;

/// The index of the loopback link in every network namespace.
pub(super) const LOOPBACK: u32 = 1;

/// `ARPHRD_ETHER`.
const ETHERNET: u16 = 1;

/// One of the machine's own addresses.
#[derive(Clone, Debug)]
pub(super) struct Own {
    pub(super) address: Ipv4Addr,
    prefix: u8,
    pub(super) link: String,
}

impl Own {
    pub(super) fn is_beside(&self, address: Ipv4Addr) -> bool {
        Cidr::new(self.address.into(), self.prefix).contains(address.into())
    }
}

/// The machine's links and IPv4 addresses at one time.
#[derive(Clone, Debug, Default)]
pub(super) struct Machine {
    /// The Ethernet links that are up and have a carrier, by name.
    pub(super) links: BTreeMap<String, LinkAddr>,
    /// The Ethernet links that use ARP, also those that are down.
    pub(super) with_arp: BTreeSet<String>,
    pub(super) macs: BTreeSet<Mac>,
    pub(super) own: Vec<Own>,
    pub(super) floating: BTreeSet<Ipv4Addr>,
}

impl Machine {
    /// Blocks while another process changes a link.
    pub(super) fn read() -> io::Result<Self> {
        let mut machine = Self::default();
        let v4 = |address: Option<SockaddrStorage>| Some(address?.as_sockaddr_in()?.ip());
        for entry in getifaddrs()? {
            // For an address, the name is its label.
            let name = entry.interface_name;
            if let Some(link) = entry.address.as_ref().and_then(SockaddrStorage::as_link_addr) {
                machine.macs.extend(link.addr());
                let is_up =
                    entry.flags.contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING);
                if link.hatype() == ETHERNET && !entry.flags.contains(InterfaceFlags::IFF_NOARP) {
                    machine.with_arp.insert(name.clone());
                }
                if is_up && link.hatype() == ETHERNET {
                    machine.links.insert(name, *link);
                }
            } else if name.starts_with(FLOATING_LABEL) {
                machine.floating.extend(v4(entry.address));
            } else if let (Some(address), Some(mask)) = (v4(entry.address), v4(entry.netmask)) {
                machine.own.push(Own {
                    address,
                    prefix: u8::try_from(mask.to_bits().leading_ones()).unwrap_or(32),
                    link: name.split(':').next().unwrap_or_default().to_owned(),
                });
            }
        }
        Ok(machine)
    }

    pub(super) fn on_links(&self) -> impl Iterator<Item = (&Own, &LinkAddr)> {
        self.own.iter().filter_map(|own| Some((own, self.links.get(&own.link)?)))
    }

    /// The subnets in which the machine can answer ARP.
    pub(super) fn subnets(&self) -> Vec<(Ipv4Addr, u8)> {
        self.on_links().map(|(own, _)| (own.address, own.prefix)).collect()
    }

    /// The link with the smallest subnet that contains `address`.
    pub(super) fn link_for(&self, address: Ipv4Addr) -> Option<LinkAddr> {
        let found = self.on_links().filter(|(own, _)| own.is_beside(address));
        found.max_by_key(|(own, _)| own.prefix).map(|(_, link)| *link)
    }
}

/// The floating addresses of one node in the kernel.
#[derive(Debug)]
pub(super) struct Addresses {
    handle: Handle,
    label: String,
}

impl Addresses {
    pub(super) fn open(label: String) -> io::Result<Self> {
        let (connection, handle, _) = new_connection()?;
        tokio::spawn(connection);
        Ok(Self { handle, label })
    }

    /// Each address with the index of its link.
    pub(super) async fn list(&self) -> io::Result<Vec<(Ipv4Addr, u32)>> {
        let all = self.handle.address().get().execute();
        let all: Vec<AddressMessage> = all.try_collect().await.map_err(to_io)?;
        let label = AddressAttribute::Label(self.label.clone());
        let mut found = Vec::new();
        for message in all.iter().filter(|message| message.attributes.contains(&label)) {
            for attribute in &message.attributes {
                if let AddressAttribute::Local(IpAddr::V4(address)) = attribute {
                    found.push((*address, message.header.index));
                }
            }
        }
        Ok(found)
    }

    /// Adds an address or renews it. The kernel removes it after `lifetime`.
    pub(super) async fn hold(
        &self,
        address: Ipv4Addr,
        link: u32,
        lifetime: Duration,
    ) -> io::Result<()> {
        let mut times = CacheInfo::default();
        times.ifa_valid = u32::try_from(lifetime.as_secs()).unwrap_or(1).max(1);
        times.ifa_preferred = times.ifa_valid;
        let mut message = self.message(address, link);
        message.attributes.push(AddressAttribute::CacheInfo(times));
        let mut request = self.handle.address().add(link, address.into(), 32).replace();
        *request.message_mut() = message;
        request.execute().await.map_err(to_io)
    }

    /// Removes an address, if the kernel still has it.
    pub(super) async fn remove(&self, address: Ipv4Addr, link: u32) -> io::Result<()> {
        let request = self.handle.address().del(self.message(address, link));
        match request.execute().await.map_err(to_io) {
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(()),
            other => other,
        }
    }

    fn message(&self, address: Ipv4Addr, link: u32) -> AddressMessage {
        let mut message = AddressMessageBuilder::<Ipv4Addr>::new().index(link).build();
        // The kernel must not choose the address as the source of a connection or for masquerading. It prefers the
        // link's own address, whose subnet contains the next hop, and borrows only global addresses from loopback.
        message.header.prefix_len = 32;
        if link == LOOPBACK {
            message.header.scope = AddressScope::Link;
        }
        message.attributes = vec![
            AddressAttribute::Local(address.into()),
            AddressAttribute::Address(address.into()),
            AddressAttribute::Label(self.label.clone()),
        ];
        message
    }
}

fn to_io(error: rtnetlink::Error) -> io::Error {
    if let rtnetlink::Error::NetlinkError(error) = &error {
        return error.to_io();
    }
    io::Error::other(error)
}
