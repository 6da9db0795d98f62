//! Creates a node's probe: a network namespace with a veth pair on the pod bridge. Only the probe's sockets keep the
//! namespace alive, so the kernel removes it when the agent exits, even on SIGKILL.

use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::{fs, io};

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with, sockopt};
use rustix::thread::UnshareFlags;

use super::Context;
use crate::catalog::{Cidr, probe_address, trial_addresses};
use crate::namespace::{self, Bridge, Namespace};

/// Why the probe could not be created.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// The node's pod CIDR is too small, or not IPv4.
    #[error("the pod CIDR {0} has no spare IPv4 address for the pod network check")]
    NoAddress(Cidr),
    /// The network namespace cannot be created, usually because the agent is not root.
    #[error("cannot create a network namespace (the agent must run as root)")]
    Namespace(#[source] io::Error),
    /// The bridge is missing, or the kernel refuses the veth pair.
    #[error("cannot attach the pod network check's veth interface to the bridge {bridge}")]
    Attach {
        /// The pod bridge.
        bridge: String,
        /// The kernel's error.
        #[source]
        source: io::Error,
    },
}

/// A network namespace attached to the pod bridge, so that it sees the network as a pod does. Other nodes ping it, and
/// the kernel replies.
#[derive(Debug)]
pub struct Probe {
    /// The probe's address on the pod bridge.
    pub address: Ipv4Addr,
    pub(super) context: Context,
    pub(super) sockets: Sockets,
}

#[derive(Debug)]
pub(super) struct Sockets {
    /// A raw ICMP socket, wrapped in `UdpSocket` for its send and receive methods. It receives for all addresses.
    pub(super) icmp: UdpSocket,
    /// Raw ICMP sockets that only send, each from one of the [`trial_addresses`].
    pub(super) trials: [UdpSocket; 2],
    pub(super) dns: UdpSocket,
}

impl Probe {
    /// Creates the probe of the node whose pod CIDR is `range`, replacing any earlier probe.
    ///
    /// # Errors
    /// [`ProbeError`] names the step that failed. Nothing is left behind.
    pub async fn create(range: Cidr, context: Context) -> Result<Self, ProbeError> {
        let address = probe_address(range).ok_or(ProbeError::NoAddress(range))?;
        let (namespace, sockets) = Namespace::open(enter).await.map_err(ProbeError::Namespace)?;
        let bridge = Bridge { name: &context.bridge, mtu: context.mtu, range };
        let attached = async {
            namespace.attach(address, bridge).await?;
            for (socket, source) in sockets.trials.iter().zip(trial_addresses(address)) {
                namespace.add_address(source).await?;
                rustix::net::bind(socket, &SocketAddrV4::new(source, 0))?;
                sockopt::set_socket_recv_buffer_size(socket, 0)?;
            }
            io::Result::Ok(())
        };
        attached
            .await
            .map_err(|source| ProbeError::Attach { bridge: context.bridge.clone(), source })?;
        Ok(Self { address, context, sockets })
    }

    /// Whether the probe is still attached to a bridge. Docker may have recreated the bridge under the same name.
    pub async fn is_attached(&self) -> bool {
        namespace::is_attached(self.address).await
    }
}

/// Moves this thread into a new namespace, and opens the probe's ICMP and DNS sockets there.
fn enter() -> io::Result<Sockets> {
    #[expect(deprecated, reason = "only unsharing the file table is unsound")]
    rustix::thread::unshare(UnshareFlags::NEWNET)?;
    if let Err(error) = fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1") {
        tracing::debug!(%error, "cannot disable IPv6 in the network namespace of the pod network check");
    }
    let socket = |kind, protocol| {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        socket_with(AddressFamily::INET, kind, flags, protocol).map(UdpSocket::from)
    };
    let icmp = || socket(SocketType::RAW, Some(ipproto::ICMP));
    Ok(Sockets { icmp: icmp()?, trials: [icmp()?, icmp()?], dns: socket(SocketType::DGRAM, None)? })
}
