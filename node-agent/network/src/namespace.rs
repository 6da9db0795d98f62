//! Attaches a network namespace to the pod bridge with a veth pair, without Docker.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd as _;

use futures_util::TryStreamExt as _;
use rtnetlink::packet_route::link::{InfoData, InfoVeth, LinkAttribute, LinkMessage};
use rtnetlink::{Handle, LinkUnspec, LinkVeth, RouteMessageBuilder};
use tokio::sync::oneshot;

use crate::catalog::Cidr;

/// The interface in the namespace. Docker uses the same name.
const INTERFACE: &str = "eth0";

/// The pod bridge.
#[derive(Clone, Copy, Debug)]
pub struct Bridge<'a> {
    /// Its interface.
    pub name: &'a str,
    /// The MTU of pods.
    pub mtu: u32,
    /// The node's pod range.
    pub range: Cidr,
}

/// Handles into a network namespace, usable from any thread.
pub(crate) struct Namespace {
    file: File,
    netlink: Handle,
}

impl Namespace {
    /// Opens the namespace into which `enter` moves its thread. The sockets that it returns stay in that namespace.
    pub(crate) async fn open<T: Send + 'static>(
        enter: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<(Self, T)> {
        let (sender, opened) = oneshot::channel();
        let runtime = tokio::runtime::Handle::current();
        let open = move || {
            let _entered = runtime.enter();
            let sockets = enter()?;
            let file = File::open("/proc/thread-self/ns/net")?;
            Ok((Self { file, netlink: netlink()? }, sockets))
        };
        // Use a dedicated thread: it stays in the namespace, so it must not return to a pool.
        std::thread::Builder::new().spawn(move || drop(sender.send(open())))?;
        opened.await.map_err(io::Error::other)?
    }

    pub(crate) async fn has_interface(&self) -> bool {
        link(&self.netlink, INTERFACE).await.is_ok()
    }

    /// Adds an interface with this address, and a default route.
    pub(crate) async fn attach(&self, address: Ipv4Addr, bridge: Bridge<'_>) -> io::Result<()> {
        // The kernel removes an earlier namespace with this address asynchronously.
        detach(address).await?;
        self.add_veth(address, bridge).await?;
        self.configure(address, bridge.range).await
    }

    /// Gives the interface a further address, which only sockets that are bound to it use as their source.
    pub(crate) async fn add_address(&self, address: Ipv4Addr) -> io::Result<()> {
        let index = link(&self.netlink, INTERFACE).await?.header.index;
        let add = self.netlink.address().add(index, address.into(), 32);
        add.execute().await.map_err(io::Error::other)
    }

    async fn add_veth(&self, address: Ipv4Addr, bridge: Bridge<'_>) -> io::Result<()> {
        let host = netlink()?;
        let controller = link(&host, bridge.name).await?.header.index;
        // A fixed MAC address keeps the host's ARP entry valid across restarts.
        let mac = [&[0x02, 0x42][..], &address.octets()].concat();
        let inner = LinkUnspec::new_with_name(INTERFACE)
            .address(mac)
            .mtu(bridge.mtu)
            .setns_by_fd(self.file.as_raw_fd());
        let veth = LinkVeth::new(&veth_name(address), INTERFACE)
            .set_info_data(InfoData::Veth(InfoVeth::Peer(inner.build())))
            .mtu(bridge.mtu)
            .controller(controller)
            .up();
        let added = host.link().add(veth.build()).execute().await;
        added.map_err(io::Error::other)
    }

    async fn configure(&self, address: Ipv4Addr, range: Cidr) -> io::Result<()> {
        let netlink = &self.netlink;
        let index = link(netlink, INTERFACE).await?.header.index;
        let up = LinkUnspec::new_with_index(index).up().build();
        let IpAddr::V4(gateway) = range.gateway() else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        let route = RouteMessageBuilder::<Ipv4Addr>::new().gateway(gateway);
        let configured = async {
            netlink.link().set(up).execute().await?;
            let add = netlink.address().add(index, address.into(), range.prefix);
            add.execute().await?;
            netlink.route().add(route.build()).execute().await
        };
        configured.await.map_err(io::Error::other)
    }
}

/// Deletes the veth pair of an address, if there is one.
pub(crate) async fn detach(address: Ipv4Addr) -> io::Result<()> {
    let host = netlink()?;
    if let Ok(old) = link(&host, &veth_name(address)).await
        && let Err(error) = host.link().del(old.header.index).execute().await
    {
        tracing::debug!(%error, %address, "cannot delete a veth pair");
    }
    Ok(())
}

/// Whether the veth pair of an address is on a bridge.
pub(crate) async fn is_attached(address: Ipv4Addr) -> bool {
    let found = async { link(&netlink()?, &veth_name(address)).await };
    let is_master = |attribute: &LinkAttribute| matches!(attribute, LinkAttribute::Controller(_));
    found.await.is_ok_and(|veth| veth.attributes.iter().any(is_master))
}

/// The name of the veth's host end. It starts with `veth`, like Docker's, so that network managers ignore it.
fn veth_name(address: Ipv4Addr) -> String {
    format!("vethsk{:08x}", address.to_bits())
}

/// Connects to netlink in this thread's namespace. The connection closes when the handle is dropped.
fn netlink() -> io::Result<Handle> {
    let (connection, handle, _) = rtnetlink::new_connection()?;
    tokio::spawn(connection);
    Ok(handle)
}

async fn link(netlink: &Handle, name: &str) -> io::Result<LinkMessage> {
    let links = netlink.link().get().match_name(name).execute();
    let mut links: Vec<_> = links.try_collect().await.map_err(io::Error::other)?;
    links.pop().ok_or_else(|| io::ErrorKind::NotFound.into())
}
