//! Reads and changes a device of the kernel's WireGuard through generic netlink, as `linux/wireguard.h` specifies. The
//! calls block, so they must not run on the async runtime's threads.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "only a few netlink attributes matter here, and the kernel keeps adding new ones"
)]

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkDeserializable, NetlinkMessage, NetlinkPayload,
    NetlinkSerializable,
};
use netlink_packet_generic::GenlMessage;
use netlink_packet_generic::ctrl::{GenlCtrl, GenlCtrlCmd, nlas::GenlCtrlAttrs};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr, WireguardAttribute,
    WireguardCmd, WireguardMessage, WireguardPeer, WireguardPeerAttribute, WireguardPeerFlags,
};
use netlink_sys::{Socket, SocketAddr, protocols::NETLINK_GENERIC};
use rustix::net::sockopt::{Timeout, set_socket_timeout};

use super::config::{Config, Peer, Update};
use super::{PrivateKey, PublicKey};
use crate::catalog::Cidr;

/// Maximum peers per message. The list is one attribute, whose length has 16 bits, and a peer takes about 120 bytes.
const PEERS_PER_MESSAGE: usize = 128;

/// Timeout for the kernel's response, which normally exists as soon as the request is sent.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The alignment of netlink messages in a datagram.
const ALIGN: usize = 4;

/// A generic netlink socket, and the number that the kernel gave the WireGuard family.
struct Connection {
    socket: Socket,
    family: u16,
}

/// Reads the configuration of the device with this interface index.
pub(super) fn get(index: u32) -> io::Result<Config> {
    let attributes = vec![WireguardAttribute::IfIndex(index)];
    let parts = Connection::open()?.call(WireguardCmd::GetDevice, attributes, NLM_F_DUMP)?;
    Ok(parse(parts.into_iter().flatten()))
}

/// Applies an update to the device with this interface index. After an error, a part of it may be in effect.
pub(super) fn set(index: u32, update: &Update) -> io::Result<()> {
    let connection = Connection::open()?;
    for attributes in messages(index, update) {
        connection.call(WireguardCmd::SetDevice, attributes, NLM_F_ACK)?;
    }
    Ok(())
}

impl Connection {
    fn open() -> io::Result<Self> {
        let mut socket = Socket::new(NETLINK_GENERIC)?;
        socket.bind_auto()?;
        socket.connect(&SocketAddr::new(0, 0))?;
        set_socket_timeout(&socket, Timeout::Recv, Some(RESPONSE_TIMEOUT))?;
        let question = GenlMessage::from_payload(GenlCtrl {
            cmd: GenlCtrlCmd::GetFamily,
            nlas: vec![GenlCtrlAttrs::FamilyName("wireguard".to_owned())],
        });
        let replies = exchange(&socket, question, NLM_F_ACK)?;
        let mut attributes = replies.iter().flat_map(|reply| &reply.payload.nlas);
        let family = attributes.find_map(|attribute| match attribute {
            GenlCtrlAttrs::FamilyId(id) => Some(*id),
            _ => None,
        });
        let family = family.ok_or_else(|| io::Error::other("the kernel sent no family ID"))?;
        Ok(Self { socket, family })
    }

    /// Sends a command, and returns the attributes of each reply.
    fn call(
        &self,
        cmd: WireguardCmd,
        attributes: Vec<WireguardAttribute>,
        flags: u16,
    ) -> io::Result<Vec<Vec<WireguardAttribute>>> {
        let mut message = GenlMessage::from_payload(WireguardMessage { cmd, attributes });
        message.set_resolved_family_id(self.family);
        Ok(exchange(&self.socket, message, flags)?
            .into_iter()
            .map(|reply| reply.payload.attributes)
            .collect())
    }
}

/// Sends a request and collects the replies. `flags` must ask for a dump or an acknowledgement, which ends them.
fn exchange<T>(socket: &Socket, message: T, flags: u16) -> io::Result<Vec<T>>
where
    T: NetlinkSerializable + NetlinkDeserializable + Into<NetlinkPayload<T>>,
{
    let mut request = NetlinkMessage::new(Default::default(), message.into());
    request.header.flags = NLM_F_REQUEST | flags;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);
    socket.send(&bytes, 0)?;
    let mut replies = Vec::new();
    loop {
        let datagram = match socket.recv_from_full() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            received => received?.0,
        };
        let mut rest = datagram.as_slice();
        while !rest.is_empty() {
            let reply = NetlinkMessage::<T>::deserialize(rest).map_err(io::Error::other)?;
            let length = usize::try_from(reply.header.length).map_err(io::Error::other)?;
            let next = length.next_multiple_of(ALIGN);
            rest = rest.get(next..).unwrap_or_default();
            match reply.payload {
                NetlinkPayload::InnerMessage(inner) => replies.push(inner),
                NetlinkPayload::Error(error) if error.code.is_some() => return Err(error.to_io()),
                // A dump reports its error in the final message.
                NetlinkPayload::Done(done) if done.code < 0 => {
                    return Err(io::Error::from_raw_os_error(done.code.saturating_neg()));
                }
                NetlinkPayload::Error(_) | NetlinkPayload::Done(_) => return Ok(replies),
                _ => {}
            }
        }
    }
}

/// The attributes of each message of an update.
pub(super) fn messages(index: u32, update: &Update) -> Vec<Vec<WireguardAttribute>> {
    let mut own: Vec<_> = update.port.map(WireguardAttribute::ListenPort).into_iter().collect();
    let key = update.key.as_ref();
    own.extend(key.map(|key| WireguardAttribute::PrivateKey(key.0)));
    let peers = update.peers.chunks(PEERS_PER_MESSAGE).map(|chunk| {
        let peers = chunk.iter().map(|(key, peer)| encode(*key, peer.as_ref()));
        vec![WireguardAttribute::Peers(peers.collect())]
    });
    std::iter::once(own)
        .chain(peers)
        .filter(|attributes| !attributes.is_empty())
        .map(|attributes| [vec![WireguardAttribute::IfIndex(index)], attributes].concat())
        .collect()
}

fn encode(key: PublicKey, peer: Option<&Peer>) -> WireguardPeer {
    let mut attributes = vec![WireguardPeerAttribute::PublicKey(key.0)];
    let Some(peer) = peer else {
        attributes.push(WireguardPeerAttribute::Flags(WireguardPeerFlags::RemoveMe));
        return WireguardPeer(attributes);
    };
    let allowed = peer.allowed.iter().map(|range| {
        let family = match range.address {
            IpAddr::V4(_) => WireguardAddressFamily::Ipv4,
            IpAddr::V6(_) => WireguardAddressFamily::Ipv6,
        };
        WireguardAllowedIp(vec![
            WireguardAllowedIpAttr::Family(family),
            WireguardAllowedIpAttr::IpAddr(range.address),
            WireguardAllowedIpAttr::Cidr(range.prefix),
        ])
    });
    let replace = WireguardPeerFlags::ReplaceAllowedIps;
    attributes.push(WireguardPeerAttribute::Flags(replace));
    attributes.extend(peer.endpoint.map(WireguardPeerAttribute::Endpoint));
    attributes.push(WireguardPeerAttribute::AllowedIps(allowed.collect()));
    WireguardPeer(attributes)
}

/// Combines the attributes of a dump. A peer can be split across messages, each with a part of its allowed ranges.
pub(super) fn parse(attributes: impl Iterator<Item = WireguardAttribute>) -> Config {
    let mut config = Config::default();
    for attribute in attributes {
        match attribute {
            WireguardAttribute::PrivateKey(key) => config.key = Some(PrivateKey(key)),
            WireguardAttribute::ListenPort(port) => config.port = port,
            WireguardAttribute::Peers(peers) => {
                for peer in &peers {
                    add_peer(&mut config, peer);
                }
            }
            _ => {}
        }
    }
    config
}

fn add_peer(config: &mut Config, attributes: &[WireguardPeerAttribute]) {
    let key = attributes.iter().find_map(|attribute| match attribute {
        WireguardPeerAttribute::PublicKey(key) => Some(PublicKey(*key)),
        _ => None,
    });
    let Some(key) = key else { return };
    let peer = config.peers.entry(key).or_default();
    for attribute in attributes {
        match attribute {
            WireguardPeerAttribute::Endpoint(endpoint) => peer.endpoint = Some(*endpoint),
            WireguardPeerAttribute::AllowedIps(all) => {
                peer.allowed.extend(all.iter().filter_map(range));
            }
            _ => {}
        }
    }
}

fn range(allowed: &WireguardAllowedIp) -> Option<Cidr> {
    let (mut address, mut prefix) = (None, None);
    for attribute in &allowed.0 {
        match attribute {
            WireguardAllowedIpAttr::IpAddr(found) => address = Some(*found),
            WireguardAllowedIpAttr::Cidr(found) => prefix = Some(*found),
            _ => {}
        }
    }
    Some(Cidr::new(address?, prefix?))
}
