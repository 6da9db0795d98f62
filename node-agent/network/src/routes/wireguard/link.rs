//! Creates, repairs and removes a cluster's WireGuard devices on this machine. A device that is right is not changed,
//! so a restarted agent loses no packet.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "only a few netlink attributes matter here, and the kernel keeps adding new ones"
)]

use std::io;
use std::net::IpAddr;

use futures_util::TryStreamExt as _;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo, LinkMessage};
use rtnetlink::packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteScope};
use rtnetlink::{Handle, LinkUnspec, LinkWireguard, RouteMessageBuilder};
use rustix::io::Errno;
use tokio::task::spawn_blocking;

use super::{Peers, PrivateKey, WireguardError, device_prefix, kernel, userspace};
use crate::catalog::Cidr;
use crate::routes::{Kernel, Overlay, PROTOCOL};

/// The desired WireGuard device of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tunnel {
    /// The interface name.
    pub name: String,
    /// The MTU in bytes.
    pub mtu: u32,
    /// The device's own address, used as the source of the host's traffic. It is in the node's pod CIDR, because peers
    /// accept no other source.
    pub address: IpAddr,
    /// The cluster's pod CIDR, which is routed into the device.
    pub pods: Cidr,
    /// The other nodes.
    pub peers: Peers,
}

/// A device as the kernel lists it.
#[derive(Clone, Debug)]
struct Device {
    name: String,
    index: u32,
    mtu: u32,
    is_up: bool,
    /// Whether it belongs to the kernel's WireGuard. Otherwise it is the TUN device of `wireguard-go`.
    is_kernel: bool,
}

/// The WireGuard devices that one cluster has on this machine.
#[derive(Debug)]
pub struct Devices {
    netlink: Handle,
    found: Vec<Device>,
}

impl Devices {
    /// Lists the cluster's devices.
    ///
    /// # Errors
    /// [`WireguardError::Device`] if the netlink request fails.
    pub async fn list(kernel: &Kernel, overlay: Overlay) -> Result<Self, WireguardError> {
        let netlink = kernel.handle();
        let found = list(&netlink, &device_prefix(overlay)).await?;
        Ok(Self { netlink, found })
    }

    /// Whether a device has this name.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.found.iter().any(|device| device.name == name)
    }

    /// Removes all devices except `kept`, with their addresses and routes. `wireguard-go` then exits.
    ///
    /// # Errors
    /// [`WireguardError::Device`] if the kernel refuses.
    pub async fn remove(&self, kept: Option<&str>) -> Result<(), WireguardError> {
        for device in &self.found {
            if Some(&*device.name) != kept {
                self.delete(device).await?;
            }
        }
        Ok(())
    }

    /// Makes `tunnel` the cluster's only device. Prefers the kernel's WireGuard to `wireguard-go`.
    ///
    /// # Errors
    /// [`WireguardError`] names the step that failed. The next call continues from there.
    pub async fn ensure(&self, tunnel: &Tunnel, key: &PrivateKey) -> Result<(), WireguardError> {
        self.remove(Some(&tunnel.name)).await?;
        let device = match self.found.iter().find(|device| device.name == tunnel.name) {
            Some(device) => device.clone(),
            None => self.create(&tunnel.name).await?,
        };
        if !device.is_up || device.mtu != tunnel.mtu {
            let link = LinkUnspec::new_with_index(device.index).mtu(tunnel.mtu);
            let set = self.netlink.link().set(link.up().build()).execute().await;
            set.map_err(refused("bring up"))?;
        }
        if let Err(error) = configure(&device, key, &tunnel.peers).await {
            // Without its socket, a running `wireguard-go` can never be configured again.
            let lost = [io::ErrorKind::NotFound, io::ErrorKind::ConnectionRefused];
            if !device.is_kernel && lost.contains(&error.kind()) {
                self.delete(&device).await?;
            }
            return Err(failed("configure", error));
        }
        let set = self.set_address(device.index, tunnel.address).await;
        set.map_err(refused("set the address of"))?;
        self.add_route(device.index, tunnel.pods).await
    }

    async fn create(&self, name: &str) -> Result<Device, WireguardError> {
        let link = LinkWireguard::new(name).build();
        match self.netlink.link().add(link).execute().await {
            Ok(()) => tracing::info!(device = name, "created a device of the kernel's WireGuard"),
            Err(error) if is(&error, Errno::OPNOTSUPP) => userspace::start(name).await?,
            Err(error) => return Err(refused("create")(error)),
        }
        let created = list(&self.netlink, name).await?.pop();
        created.ok_or_else(|| failed("find", io::ErrorKind::NotFound.into()))
    }

    async fn delete(&self, device: &Device) -> Result<(), WireguardError> {
        match self.netlink.link().del(device.index).execute().await {
            Err(error) if !is(&error, Errno::NODEV) => return Err(refused("remove")(error)),
            Ok(()) | Err(_) => tracing::info!(device = device.name, "removed a WireGuard device"),
        }
        if !device.is_kernel {
            userspace::remove_socket(&device.name);
        }
        Ok(())
    }

    /// Makes `address` the device's only address of its family.
    async fn set_address(&self, index: u32, address: IpAddr) -> Result<(), rtnetlink::Error> {
        let addresses = self.netlink.address();
        let all = addresses.get().set_link_index_filter(index).execute();
        let all: Vec<AddressMessage> = all.try_collect().await?;
        let mut has_address = false;
        for message in all {
            let found = message.attributes.iter().find_map(|attribute| match attribute {
                AddressAttribute::Address(found) => Some(*found),
                _ => None,
            });
            if found == Some(address) {
                has_address = true;
            } else if found.is_some_and(|found| found.is_ipv4() == address.is_ipv4()) {
                addresses.del(message).execute().await?;
            }
        }
        if has_address {
            return Ok(());
        }
        let bits = if address.is_ipv4() { 32 } else { 128 };
        addresses.add(index, address, bits).execute().await
    }

    async fn add_route(&self, index: u32, pods: Cidr) -> Result<(), WireguardError> {
        const STEP: &str = "route the pod range into";
        let route = RouteMessageBuilder::<IpAddr>::new()
            .output_interface(index)
            .scope(RouteScope::Link)
            .protocol(RouteProtocol::Other(PROTOCOL))
            .destination_prefix(pods.address, pods.prefix);
        let route = route.map_err(|error| failed(STEP, io::Error::other(error.to_string())))?;
        let route = route.build();
        let mut family = RouteMessage::default();
        family.header.address_family = route.header.address_family;
        let all = self.netlink.route().get(family).execute();
        let all: Vec<RouteMessage> = all.try_collect().await.map_err(refused(STEP))?;
        let exists = all.iter().any(|message| {
            message.header.protocol == route.header.protocol
                && message.header.destination_prefix_length == pods.prefix
                && message.attributes.contains(&RouteAttribute::Oif(index))
        });
        if exists {
            return Ok(());
        }
        let added = self.netlink.route().add(route).execute().await;
        added.map_err(refused(STEP))
    }
}

/// Gives a device this key and exactly these peers.
async fn configure(device: &Device, key: &PrivateKey, peers: &Peers) -> io::Result<()> {
    let index = device.index;
    let found = if device.is_kernel {
        spawn_blocking(move || kernel::get(index)).await??
    } else {
        userspace::get(&device.name).await?
    };
    let Some(update) = found.update(key, peers) else {
        return Ok(());
    };
    tracing::debug!(changed_peers = update.peers.len(), "configuring WireGuard");
    if device.is_kernel {
        spawn_blocking(move || kernel::set(index, &update)).await?
    } else {
        userspace::set(&device.name, &update).await
    }
}

async fn list(netlink: &Handle, prefix: &str) -> Result<Vec<Device>, WireguardError> {
    let links = netlink.link().get().execute();
    let links: Vec<LinkMessage> = links.try_collect().await.map_err(refused("find"))?;
    Ok(links.iter().map(device).filter(|device| device.name.starts_with(prefix)).collect())
}

fn device(link: &LinkMessage) -> Device {
    let mut device = Device {
        name: String::new(),
        index: link.header.index,
        mtu: 0,
        is_up: link.header.flags.contains(LinkFlags::Up),
        is_kernel: false,
    };
    for attribute in &link.attributes {
        match attribute {
            LinkAttribute::IfName(name) => device.name.clone_from(name),
            LinkAttribute::Mtu(mtu) => device.mtu = *mtu,
            LinkAttribute::LinkInfo(infos) => {
                device.is_kernel = infos.contains(&LinkInfo::Kind(InfoKind::Wireguard));
            }
            _ => {}
        }
    }
    device
}

fn is(error: &rtnetlink::Error, errno: Errno) -> bool {
    matches!(error, rtnetlink::Error::NetlinkError(error) if error.raw_code() == -errno.raw_os_error())
}

fn refused(step: &'static str) -> impl Fn(rtnetlink::Error) -> WireguardError {
    move |error| match error {
        rtnetlink::Error::NetlinkError(error) => failed(step, error.to_io()),
        other => failed(step, io::Error::other(other)),
    }
}

fn failed(step: &'static str, source: io::Error) -> WireguardError {
    match source.kind() {
        io::ErrorKind::AddrInUse => WireguardError::PortInUse,
        _ => WireguardError::Device { step, source },
    }
}
