//! Relays the UDP flows of one host port. Each client gets its own socket to the pod.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use skiff_conn_limit::{ClientKey, ConnectionLimiter, ConnectionSlot};
use tokio::net::UdpSocket;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Forward;

/// A flow ends after this long without a datagram, as in the kernel's connection tracking.
const IDLE_MAX: Duration = Duration::from_secs(120);
const DATAGRAM_MAX: usize = 1 << 16;

struct Flow {
    client: SocketAddr,
    pod: UdpSocket,
    used: Notify,
}

pub(super) async fn serve(
    socket: UdpSocket,
    forward: &watch::Receiver<Forward>,
    limiter: &ConnectionLimiter,
) -> io::Result<Infallible> {
    let socket = Arc::new(socket);
    let mut flows = HashMap::<(SocketAddr, SocketAddr), Arc<Flow>>::new();
    let mut tasks = JoinSet::new();
    loop {
        let (datagram, client) = tokio::select! {
            biased;
            Some(ended) = tasks.join_next() => {
                flows.remove(&ended?);
                continue;
            }
            received = receive(&socket) => received?,
        };
        let to = forward.borrow().to;
        if !forward.borrow().allows(client.ip()) {
            continue;
        }
        if !flows.contains_key(&(client, to))
            && let Ok(flow) = Flow::open(client, to).await
        {
            flows.insert((client, to), Arc::clone(&flow));
            let slot = limiter.register(ClientKey::of(client.ip()));
            let socket = Arc::clone(&socket);
            tasks.spawn(async move {
                flow.return_replies(&socket, slot).await.ok();
                (client, to)
            });
        }
        if let Some(flow) = flows.get(&(client, to)) {
            flow.used.notify_one();
            flow.pod.send(&datagram).await.ok();
        }
    }
}

impl Flow {
    async fn open(client: SocketAddr, to: SocketAddr) -> io::Result<Arc<Self>> {
        let pod = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
        pod.connect(to).await?;
        Ok(Arc::new(Self { client, pod, used: Notify::new() }))
    }

    async fn return_replies(&self, socket: &UdpSocket, slot: ConnectionSlot) -> io::Result<()> {
        loop {
            let (reply, _) = tokio::select! {
                received = receive(&self.pod) => received?,
                () = self.used.notified() => continue,
                () = slot.evicted() => return Ok(()),
                () = sleep(IDLE_MAX) => return Ok(()),
            };
            socket.send_to(&reply, self.client).await?;
        }
    }
}

/// Holds no buffer while it waits, because there may be thousands of flows.
async fn receive(socket: &UdpSocket) -> io::Result<(Vec<u8>, SocketAddr)> {
    loop {
        socket.readable().await?;
        let mut datagram = Vec::with_capacity(DATAGRAM_MAX);
        match socket.try_recv_buf_from(&mut datagram) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            received => return Ok((datagram, received?.1)),
        }
    }
}
