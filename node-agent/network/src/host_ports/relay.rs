//! Keeps the sockets of the host ports open. It runs in the DNS server's process, and so outlives the agent.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustix::net::sockopt;
use skiff_conn_limit::{ConnectionLimiter, DescriptorShare, Limits};
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::{Forward, tcp, udp};
use crate::catalog::Protocol;

/// The limit on TCP connections and UDP flows, for all ports together. At the limit, the client with the most loses one.
const FLOWS_MAX: usize = 8192;
/// The relay's share of the process's file descriptors. The rest is for DNS.
const DESCRIPTORS_PERCENT: u64 = 50;
const BACKLOG: i32 = 1024;
/// Delay before another attempt to bind a port. Docker still holds those of pods that an older agent has started.
const RETRY: Duration = Duration::from_secs(5);

/// What all sockets share.
#[derive(Clone)]
pub(super) struct Flows {
    pub(super) limiter: ConnectionLimiter,
    pub(super) connections: TaskTracker,
}

/// Serves the `wanted` ports until dropped. Open TCP connections then continue in `connections`.
pub(crate) async fn run(mut wanted: watch::Receiver<Vec<Forward>>, connections: TaskTracker) {
    if wanted.wait_for(|all| !all.is_empty()).await.is_err() {
        return;
    }
    let descriptors = DescriptorShare::take(2 * FLOWS_MAX, DESCRIPTORS_PERCENT);
    let limiter = ConnectionLimiter::new(Limits {
        unauthenticated: descriptors.count() / 2,
        authenticated: 0,
    });
    let flows = Flows { limiter, connections };
    let mut open = BTreeMap::new();
    loop {
        let mut before = std::mem::take(&mut open);
        for forward in wanted.borrow_and_update().iter() {
            let key = (forward.protocol, forward.from);
            let port =
                before.remove(&key).unwrap_or_else(|| Port::start(forward.clone(), flows.clone()));
            port.forward.send_replace(forward.clone());
            open.entry(key).or_insert(port);
        }
        drop(before);
        if wanted.changed().await.is_err() {
            return;
        }
    }
}

struct Port {
    forward: watch::Sender<Forward>,
    _task: AbortOnDropHandle<()>,
}

impl Port {
    fn start(forward: Forward, flows: Flows) -> Self {
        let (forward, current) = watch::channel(forward);
        let task = tokio::spawn(maintain(current, flows));
        Self { forward, _task: AbortOnDropHandle::new(task) }
    }
}

async fn maintain(forward: watch::Receiver<Forward>, flows: Flows) {
    let address = forward.borrow().from;
    let mut is_logged = false;
    loop {
        let Err(error) = serve(address, &forward, &flows).await;
        if !is_logged {
            tracing::warn!(%address, %error, "cannot listen on a host port; will retry");
        }
        is_logged = true;
        sleep(RETRY).await;
    }
}

async fn serve(
    address: SocketAddr,
    forward: &watch::Receiver<Forward>,
    flows: &Flows,
) -> io::Result<Infallible> {
    let protocol = forward.borrow().protocol;
    let socket = super::open(protocol, address)?;
    // In an upgrade, the next process binds the port before this one closes it.
    sockopt::set_socket_reuseport(&socket, true)?;
    rustix::net::bind(&socket, &address)?;
    if protocol == Protocol::Udp {
        return udp::serve(UdpSocket::from_std(socket.into())?, forward, &flows.limiter).await;
    }
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(tcp::serve(TcpListener::from_std(socket.into())?, forward, flows).await)
}
