//! Converts netlink messages to this crate's types. Pure. Routes and devices that do not match what Skiff creates yield
//! `None`.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "only a few netlink attributes matter here, and the kernel keeps adding new ones"
)]

use std::net::IpAddr;

use rtnetlink::packet_core::{NetlinkMessage, NetlinkPayload};
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::address::AddressAttribute;
pub(super) use rtnetlink::packet_route::address::AddressMessage;
use rtnetlink::packet_route::link::{
    InfoData, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState,
};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol,
};

use super::mark;
use crate::catalog::Cidr;
use crate::routes::desired::{Device, Hop};
use crate::routes::{Claim, FLOATING_LABEL, Link, Mac, PROTOCOL, VXLAN_PORT};

/// The first value that `extract` finds in a list of netlink attributes.
fn find<'a, A, T>(attributes: &'a [A], extract: impl Fn(&'a A) -> Option<T>) -> Option<T> {
    attributes.iter().find_map(extract)
}

pub(super) fn name(link: &LinkMessage) -> Option<&str> {
    find(&link.attributes, |attribute| match attribute {
        LinkAttribute::IfName(name) => Some(name.as_str()),
        _ => None,
    })
}

fn mtu(link: &LinkMessage) -> Option<u32> {
    find(&link.attributes, |attribute| match attribute {
        LinkAttribute::Mtu(mtu) => Some(*mtu),
        _ => None,
    })
}

pub(super) fn links(links: &[LinkMessage], addresses: &[AddressMessage]) -> Vec<Link> {
    let links = links.iter().map(|link| {
        let index = link.header.index;
        let here = addresses
            .iter()
            .filter(|message| message.header.index == index && !has_floating_label(message));
        Link {
            index,
            mtu: mtu(link).unwrap_or(crate::routes::MTU_DEFAULT),
            is_loopback: link.header.flags.contains(LinkFlags::Loopback),
            addresses: here.filter_map(address).collect(),
        }
    });
    links.collect()
}

/// Whether a notification is about a floating address that was added or renewed.
pub(super) fn is_floating(message: &NetlinkMessage<RouteNetlinkMessage>) -> bool {
    matches!(&message.payload, NetlinkPayload::InnerMessage(RouteNetlinkMessage::NewAddress(address))
        if has_floating_label(address))
}

fn has_floating_label(message: &AddressMessage) -> bool {
    message.attributes.iter().any(
        |attribute| matches!(attribute, AddressAttribute::Label(label) if label.starts_with(FLOATING_LABEL)),
    )
}

/// An interface address and its on-link subnet.
fn address(message: &AddressMessage) -> Option<(IpAddr, Cidr)> {
    let local = find(&message.attributes, |attribute| match attribute {
        AddressAttribute::Local(address) => Some(*address),
        _ => None,
    });
    // On a point-to-point link, `IFA_ADDRESS` is the peer's address.
    let peer = find(&message.attributes, |attribute| match attribute {
        AddressAttribute::Address(address) => Some(*address),
        _ => None,
    });
    let range = Cidr::new(peer.or(local)?, message.header.prefix_len);
    Some((local.or(peer)?, range))
}

/// Parses a link as Skiff's VXLAN device. Returns `None` if it is down or configured differently.
pub(super) fn device(link: &LinkMessage, addresses: &[AddressMessage]) -> Option<Device> {
    let infos = find(&link.attributes, |attribute| match attribute {
        LinkAttribute::LinkInfo(infos) => Some(infos),
        _ => None,
    })?;
    let vxlan = find(infos, |info| match info {
        LinkInfo::Data(InfoData::Vxlan(vxlan)) => Some(vxlan),
        _ => None,
    })?;
    let (mut vni, mut local, mut port, mut learns) = (None, None, None, true);
    for info in vxlan {
        match info {
            InfoVxlan::Id(id) => vni = Some(*id),
            InfoVxlan::Local(v4) => local = Some(IpAddr::V4(*v4)),
            InfoVxlan::Local6(v6) => local = Some(IpAddr::V6(*v6)),
            InfoVxlan::Port(number) => port = Some(*number),
            InfoVxlan::Learning(learning) => learns = *learning,
            _ => {}
        }
    }
    let is_expected =
        port == Some(VXLAN_PORT) && !learns && link.header.flags.contains(LinkFlags::Up);
    let mac = find(&link.attributes, |attribute| match attribute {
        LinkAttribute::Address(octets) => octets.as_slice().try_into().ok().map(Mac),
        _ => None,
    });
    let local = local.unwrap_or(std::net::Ipv4Addr::UNSPECIFIED.into());
    let mut own = addresses.iter().filter(|message| message.header.index == link.header.index);
    let address =
        own.find_map(|message| address(message).filter(|(at, _)| at.is_ipv4() == local.is_ipv4()));
    Some(Device {
        name: name(link)?.to_owned(),
        vni: vni?,
        local,
        mac: mac?,
        mtu: mtu(link)?,
        address: address?.0,
    })
    .filter(|_| is_expected)
}

/// Parses a route if `claim` selects it.
pub(super) fn route(
    message: &RouteMessage,
    claim: &Claim,
    device: Option<u32>,
) -> Option<(Cidr, Hop)> {
    let header = &message.header;
    if header.protocol != RouteProtocol::Other(PROTOCOL)
        || header.table != RouteHeader::RT_TABLE_MAIN
    {
        return None;
    }
    let (mut to, mut gateway, mut link, mut realm) = (None, None, None, None);
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(address) => to = ip(address),
            RouteAttribute::Gateway(address) => gateway = ip(address),
            RouteAttribute::Oif(index) => link = Some(*index),
            RouteAttribute::Realm(of) => realm = Some(*of),
            _ => {}
        }
    }
    let range = Cidr::new(to?, header.destination_prefix_length);
    let (gateway, link) = (gateway?, link?);
    let hop =
        if device == Some(link) { Hop::Tunnel { gateway } } else { Hop::Direct { link, gateway } };
    let is_ours = match realm {
        Some(realm) => realm == mark(claim.overlay),
        None => claim.pods.covers(&range),
    };
    is_ours.then_some((range, hop))
}

/// The destination range of a route.
pub(super) fn destination(message: &RouteMessage) -> Option<Cidr> {
    let to = find(&message.attributes, |attribute| match attribute {
        RouteAttribute::Destination(address) => ip(address),
        _ => None,
    });
    Some(Cidr::new(to?, message.header.destination_prefix_length))
}

fn ip(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(v4) => Some(IpAddr::V4(*v4)),
        RouteAddress::Inet6(v6) => Some(IpAddr::V6(*v6)),
        _ => None,
    }
}

/// Parses a permanent neighbour or FDB entry. Other entries were created by the kernel, not by Skiff.
pub(super) fn neighbour(message: &NeighbourMessage) -> Option<(IpAddr, Mac)> {
    if message.header.state != NeighbourState::Permanent {
        return None;
    }
    let (mut address, mut mac) = (None, None);
    for attribute in &message.attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(v4)) => {
                address = Some(IpAddr::V4(*v4));
            }
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(v6)) => {
                address = Some(IpAddr::V6(*v6));
            }
            NeighbourAttribute::LinkLayerAddress(octets) => {
                mac = octets.as_slice().try_into().ok().map(Mac);
            }
            _ => {}
        }
    }
    Some((address?, mac?))
}
