//! Reads and changes the kernel's routes, links and neighbours through netlink. Makes no decisions.

mod read;

use std::fmt::Display;
use std::net::IpAddr;

use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::link::LinkMessage;
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteRealm};
use rtnetlink::{
    Handle, LinkVxlan, MulticastGroup, RouteMessageBuilder, new_connection,
    new_multicast_connection,
};
use rustix::io::Errno;

use super::desired::{Device, Hop};
use super::diff::{Change, Observed};
use super::{Claim, Link, Mac, Overlay, PROTOCOL, VXLAN_PORT};
use crate::catalog::Cidr;
use crate::routes::wireguard::WireguardError;

/// A failed netlink operation.
#[derive(Debug, thiserror::Error)]
#[error("cannot {step}: {message}")]
pub struct KernelError {
    step: String,
    message: String,
}

impl From<WireguardError> for KernelError {
    fn from(error: WireguardError) -> Self {
        Self::new("update WireGuard", skiff_util::Chain(&error))
    }
}

impl KernelError {
    fn new(step: impl Display, message: impl Display) -> Self {
        let (step, message) = (step.to_string(), message.to_string());
        Self { step, message }
    }

    fn netlink(step: impl Display, error: &rtnetlink::Error) -> Self {
        if let rtnetlink::Error::NetlinkError(error) = error {
            return Self::new(step, error.to_io());
        }
        Self::new(step, error)
    }
}

/// A netlink connection in this process's network namespace.
#[derive(Clone, Debug)]
pub struct Kernel {
    handle: Handle,
}

impl Kernel {
    /// Connects. A background task drives the connection until all clones are dropped.
    ///
    /// # Errors
    /// [`KernelError`] if the netlink socket cannot be opened.
    pub fn open() -> Result<Self, KernelError> {
        let (connection, handle, _) = new_connection().map_err(open_error)?;
        tokio::spawn(connection);
        Ok(Self { handle })
    }

    /// The connection, for requests that this type does not cover.
    pub(crate) fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// A stream that yields whenever any process changes a link, address or route.
    ///
    /// # Errors
    /// [`KernelError`] if the netlink socket cannot be opened.
    pub fn changes() -> Result<impl Stream<Item = ()> + Unpin + Send, KernelError> {
        let groups = [
            MulticastGroup::Link,
            MulticastGroup::Ipv4Ifaddr,
            MulticastGroup::Ipv4Route,
            MulticastGroup::Ipv6Ifaddr,
            MulticastGroup::Ipv6Route,
        ];
        let (connection, handle, messages) =
            new_multicast_connection(&groups).map_err(open_error)?;
        tokio::spawn(connection);
        // Move the handle into the stream: the connection closes when its last handle is dropped.
        // Floating addresses are renewed twice a second, and no route depends on them.
        let messages =
            messages.filter(|(message, _)| std::future::ready(!read::is_floating(message)));
        Ok(messages.map(move |_| {
            let _open = &handle;
        }))
    }

    /// All links with their addresses.
    ///
    /// # Errors
    /// [`KernelError`] if the netlink request fails.
    pub async fn links(&self) -> Result<Vec<Link>, KernelError> {
        let (links, addresses) = self.dump_links().await?;
        Ok(read::links(&links, &addresses))
    }

    /// All IPv4 ranges in this machine's interface addresses and routes, except the default route.
    ///
    /// # Errors
    /// [`KernelError`] if a netlink request fails.
    pub async fn ranges(&self) -> Result<Vec<Cidr>, KernelError> {
        let links = self.links().await?;
        let links = links.into_iter().flat_map(|link| link.addresses);
        let mut ranges: Vec<Cidr> = links.map(|(_, range)| range).collect();
        let routes = self.dump_routes(AddressFamily::Inet).await?;
        ranges.extend(routes.iter().filter_map(read::destination));
        ranges.retain(|range| range.address.is_ipv4() && range.prefix > 0);
        Ok(ranges)
    }

    /// Reads the routes that `claim` selects, and the cluster's VXLAN device with its entries.
    ///
    /// # Errors
    /// [`KernelError`] if a netlink request fails.
    pub async fn observe(&self, claim: &Claim) -> Result<Observed, KernelError> {
        let device = claim.overlay.device();
        let (links, addresses) = self.dump_links().await?;
        let found = links.iter().find(|link| read::name(link) == Some(&*device));
        let index = found.map(|link| link.header.index);
        let mut observed = Observed {
            device: found.and_then(|link| read::device(link, &addresses)),
            has_device: found.is_some(),
            ..Observed::default()
        };
        let family = family(claim.pods.address);
        for route in self.dump_routes(family).await? {
            observed.routes.extend(read::route(&route, claim, index));
        }
        let Some(index) = index else {
            return Ok(observed);
        };
        for of in [family, AddressFamily::Bridge] {
            let neighbours = self.handle.neighbours().get().set_address_family(of);
            let entries = collect("neighbours", neighbours.execute()).await?;
            let on_device = entries.iter().filter(|entry| entry.header.ifindex == index);
            for (address, mac) in on_device.filter_map(read::neighbour) {
                if of == AddressFamily::Bridge {
                    observed.forwarding.insert((mac, address));
                } else {
                    observed.neighbours.insert((address, mac));
                }
            }
        }
        Ok(observed)
    }

    async fn dump_routes(&self, family: AddressFamily) -> Result<Vec<RouteMessage>, KernelError> {
        let mut wanted = RouteMessage::default();
        wanted.header.address_family = family;
        collect("routes", self.handle.route().get(wanted).execute()).await
    }

    async fn dump_links(
        &self,
    ) -> Result<(Vec<LinkMessage>, Vec<read::AddressMessage>), KernelError> {
        let links = collect("links", self.handle.link().get().execute()).await?;
        let addresses = collect("addresses", self.handle.address().get().execute()).await?;
        Ok((links, addresses))
    }

    /// Applies a change. Removing something that does not exist succeeds.
    ///
    /// # Errors
    /// [`KernelError`] with the kernel's reason.
    pub async fn change(&self, change: &Change, overlay: Overlay) -> Result<(), KernelError> {
        let device = &*overlay.device();
        let done = match change {
            Change::CreateDevice(device) => self.create_device(device).await,
            Change::RemoveDevice => match self.index(device).await? {
                Some(index) => ignore_not_found(self.handle.link().del(index).execute().await),
                None => Ok(()),
            },
            Change::RemoveRoute(range, hop) => {
                let route = self.route(*range, hop, device).await?;
                ignore_not_found(self.handle.route().del(route).execute().await)
            }
            Change::AddRoute(range, hop) | Change::ReplaceRoute(range, hop) => {
                let mut route = self.route(*range, hop, device).await?;
                // Mark the route with the cluster's realm only when adding it. A delete request omits the realm, so
                // that it also matches a route without one.
                route.attributes.push(RouteAttribute::Realm(mark(overlay)));
                let mut request = self.handle.route().add(route);
                if matches!(change, Change::ReplaceRoute(..)) {
                    request = request.replace();
                }
                request.execute().await
            }
            Change::RemoveNeighbour(address, mac) => {
                let entry = entry(family(*address), *address, *mac);
                self.remove_entry(entry, device).await?
            }
            Change::RemoveForwarding(mac, address) => {
                let entry = entry(AddressFamily::Bridge, *address, *mac);
                self.remove_entry(entry, device).await?
            }
            Change::SetNeighbour(address, Mac(mac)) => {
                let index = self.required_index(device).await?;
                let neighbours = self.handle.neighbours();
                let entry = neighbours.add(index, *address).link_layer_address(mac);
                entry.replace().execute().await
            }
            Change::AddForwarding(Mac(mac), address) => {
                let index = self.required_index(device).await?;
                let neighbours = self.handle.neighbours();
                let entry = neighbours.add_bridge(index, mac).destination(*address);
                let entry = entry.flags(NeighbourFlags::Own);
                entry.replace().execute().await
            }
        };
        done.map_err(|error| KernelError::netlink(change, &error))
    }

    async fn create_device(&self, device: &Device) -> Result<(), rtnetlink::Error> {
        let Mac(mac) = device.mac;
        let link = LinkVxlan::new(&device.name, device.vni)
            .port(VXLAN_PORT)
            .learning(false)
            .address(mac.to_vec())
            .mtu(device.mtu);
        let link = match device.local {
            IpAddr::V4(local) => link.local(local),
            IpAddr::V6(local) => link.local6(local),
        };
        self.handle.link().add(link.up().build()).execute().await?;
        // If the device has disappeared again, the next pass recreates it.
        let Ok(Some(index)) = self.index(&device.name).await else {
            return Ok(());
        };
        let bits = if device.address.is_ipv4() { 32 } else { 128 };
        let addresses = self.handle.address();
        addresses.add(index, device.address, bits).execute().await
    }

    /// Builds the netlink message for a route.
    async fn route(
        &self,
        range: Cidr,
        hop: &Hop,
        device: &str,
    ) -> Result<RouteMessage, KernelError> {
        let (link, gateway) = match hop {
            Hop::Direct { link, gateway } => (*link, *gateway),
            Hop::Tunnel { gateway } => (self.required_index(device).await?, *gateway),
        };
        let builder = RouteMessageBuilder::<IpAddr>::new()
            .output_interface(link)
            .protocol(RouteProtocol::Other(PROTOCOL));
        let builder = builder.destination_prefix(range.address, range.prefix);
        let builder = builder.and_then(|builder| builder.gateway(gateway));
        let builder =
            builder.map_err(|error| KernelError::new(Change::AddRoute(range, *hop), error))?;
        Ok(match hop {
            Hop::Direct { .. } => builder.build(),
            // `onlink` is needed because the gateway is not in any subnet of the device.
            Hop::Tunnel { .. } => builder.onlink().build(),
        })
    }

    async fn remove_entry(
        &self,
        mut entry: NeighbourMessage,
        device: &str,
    ) -> Result<Result<(), rtnetlink::Error>, KernelError> {
        let Some(index) = self.index(device).await? else {
            return Ok(Ok(()));
        };
        entry.header.ifindex = index;
        let deleted = self.handle.neighbours().del(entry).execute().await;
        Ok(ignore_not_found(deleted))
    }

    /// The interface index of a device. Fails if the device does not exist.
    async fn required_index(&self, device: &str) -> Result<u32, KernelError> {
        let missing =
            || KernelError::new("find the VXLAN device", format!("{device} does not exist"));
        self.index(device).await?.ok_or_else(missing)
    }

    async fn index(&self, device: &str) -> Result<Option<u32>, KernelError> {
        let links = self.handle.link().get().match_name(device).execute();
        match links.try_collect::<Vec<_>>().await {
            Ok(links) => Ok(links.first().map(|link| link.header.index)),
            Err(error) if is_not_found(&error) => Ok(None),
            Err(error) => Err(KernelError::netlink("find the VXLAN device", &error)),
        }
    }
}

/// The route realm that distinguishes the clusters on one machine. The kernel stores and reports it, but it does not
/// affect routing.
pub(super) fn mark(overlay: Overlay) -> RouteRealm {
    let [_, high, middle, low] = overlay.vni.to_be_bytes();
    RouteRealm { source: high.into(), destination: u16::from_be_bytes([middle, low]) }
}

async fn collect<T>(
    what: &'static str,
    stream: impl Stream<Item = Result<T, rtnetlink::Error>>,
) -> Result<Vec<T>, KernelError> {
    let all = stream.try_collect().await;
    all.map_err(|error| KernelError::netlink(format!("list the kernel's {what}"), &error))
}

fn open_error(error: std::io::Error) -> KernelError {
    KernelError::new("open a netlink socket", error)
}

fn family(address: IpAddr) -> AddressFamily {
    match address {
        IpAddr::V4(_) => AddressFamily::Inet,
        IpAddr::V6(_) => AddressFamily::Inet6,
    }
}

/// The netlink message that identifies a neighbour or FDB entry for deletion.
fn entry(family: AddressFamily, address: IpAddr, Mac(mac): Mac) -> NeighbourMessage {
    let mut entry = NeighbourMessage::default();
    entry.header.family = family;
    entry.header.state = NeighbourState::Permanent;
    if family == AddressFamily::Bridge {
        entry.header.flags = NeighbourFlags::Own;
    }
    let address = match address {
        IpAddr::V4(v4) => NeighbourAddress::Inet(v4),
        IpAddr::V6(v6) => NeighbourAddress::Inet6(v6),
    };
    entry.attributes = vec![
        NeighbourAttribute::Destination(address),
        NeighbourAttribute::LinkLayerAddress(mac.to_vec()),
    ];
    entry
}

fn ignore_not_found(done: Result<(), rtnetlink::Error>) -> Result<(), rtnetlink::Error> {
    match done {
        Err(error) if is_not_found(&error) => Ok(()),
        other => other,
    }
}

/// Whether the error means "not found": ENODEV, ENOENT, or ESRCH for a route.
fn is_not_found(error: &rtnetlink::Error) -> bool {
    let rtnetlink::Error::NetlinkError(error) = error else {
        return false;
    };
    let not_found = [Errno::NODEV, Errno::NOENT, Errno::SRCH].map(|errno| -errno.raw_os_error());
    not_found.contains(&error.raw_code())
}
