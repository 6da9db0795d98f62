//! Tests whether a pod's port accepts connections, and lists where the pod listens. Never sends data to the pod, and
//! never calls Docker.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use skiff_api::Status;
use skiff_api::observation::PortTest;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Tunnel;
use super::router::{TunnelResponse, bad_request, json_response};
use crate::host::sockets::{Listeners, Socket};
use crate::pod::observed::is_running;

/// Timeout for the connection. The pod is on this machine, and `skiff why` answers within a second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);
/// How long a passive test waits for the list of sockets before it connects instead.
const PASSIVE_TIMEOUT: Duration = Duration::from_millis(200);
/// The most sockets of one protocol in an answer.
const SOCKETS_MAX: usize = 64;

impl Tunnel {
    /// # Errors
    /// 404 if the pod is not running on this node, 400 for an invalid port.
    pub(super) async fn test_port(
        &self,
        uid: &str,
        port: &str,
        query: Option<&str>,
    ) -> Result<TunnelResponse, Status> {
        let sandbox = self.sandbox(uid)?;
        let port = port.parse().map_err(|_| bad_request(format!("invalid port {port:?}")))?;
        let is_passive = query.unwrap_or_default().split('&').any(|pair| pair == "passive=true");
        let ip = if sandbox.host_network {
            self.reported_ip(uid).or(Some(Ipv4Addr::LOCALHOST.into()))
        } else {
            sandbox.ip
        };
        let listing = self.listeners(uid.into()).shared();
        let connect = async {
            let address = SocketAddr::new(ip.ok_or(io::ErrorKind::AddrNotAvailable)?, port);
            if is_passive
                && let Ok(Some(listeners)) = timeout(PASSIVE_TIMEOUT, listing.clone()).await
                && listeners.accepts(address)
            {
                return Ok(());
            }
            timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await?.map(drop)
        };
        let (connected, listeners) = tokio::join!(connect, listing.clone());
        let list = |sockets: &[Socket]| addresses(sockets, port, sandbox.host_network);
        let test = PortTest {
            error: connected.err().map(|error| error.to_string()),
            listening: listeners.as_ref().map(|all| list(&all.tcp)).unwrap_or_default(),
            listening_udp: listeners.map(|all| list(&all.udp)),
        };
        Ok(json_response(serde_json::to_vec(&test).unwrap_or_default()))
    }

    /// The address in a pod's status, to which Services send their traffic.
    fn reported_ip(&self, uid: &str) -> Option<IpAddr> {
        let view = self.view.borrow();
        let status = view.desired.pods.get(uid)?.wire.status.as_ref()?;
        status.pod_ip.as_ref()?.parse().ok()
    }

    /// A pod's sockets, as any of its running containers sees them.
    async fn listeners(&self, uid: Arc<str>) -> Option<Listeners> {
        let pods = Arc::clone(&self.view.borrow().observed_pods);
        let runtime = Arc::clone(&self.runtime);
        let read = tokio::task::spawn_blocking(move || {
            let mut running = pods.get(&uid)?.all().filter(|container| is_running(container));
            running.find_map(|container| runtime.listeners(&container.id))
        });
        timeout(PASSIVE_TIMEOUT + CONNECT_TIMEOUT, read).await.ok()?.ok()?
    }
}

/// The addresses to report, those of the tested port first. The sockets on the host's network are not all the pod's.
fn addresses(sockets: &[Socket], port: u16, host_network: bool) -> Vec<SocketAddr> {
    let mut addresses: Vec<_> = sockets.iter().map(|socket| socket.address).collect();
    addresses.retain(|address| !host_network || address.port() == port);
    addresses.sort_by_key(|address| (address.port() != port, address.port(), address.ip()));
    addresses.dedup();
    addresses.truncate(SOCKETS_MAX);
    addresses
}
