//! Relays the TCP connections of one host port.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::Forward;
use super::relay::Flows;

/// The pod is on this machine.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn serve(
    listener: TcpListener,
    forward: &watch::Receiver<Forward>,
    flows: &Flows,
) -> Infallible {
    loop {
        let (mut client, from, slot) = flows.limiter.accept(&listener).await;
        let is_own = client.local_addr().is_ok_and(|own| own.ip() == from.ip());
        if !is_own && !forward.borrow().allows(from.ip()) {
            reset(client);
            continue;
        }
        let to = forward.borrow().to;
        flows.connections.spawn(async move {
            let is_complete = tokio::select! {
                copied = copy(&mut client, to) => copied.is_ok(),
                () = slot.evicted() => false,
            };
            if !is_complete {
                reset(client);
            }
        });
    }
}

async fn copy(client: &mut TcpStream, to: SocketAddr) -> io::Result<()> {
    let mut pod = tokio::time::timeout(CONNECT_TIMEOUT, skiff_util::dial::tcp(to)).await??;
    tokio::io::copy_bidirectional(client, &mut pod).await.map(drop)
}

/// An orderly close would make an incomplete response look complete.
fn reset(client: TcpStream) {
    sockopt::set_socket_linger(client, Some(Duration::ZERO)).ok();
}
