//! `CONNECT UID:PORT`: proxies a TCP connection from a server to a port of one of this node's pods. No other
//! destination is allowed.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use http::Request;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use skiff_api::{Reason, Status};
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;

use super::Tunnel;
use super::router::TunnelResponse;
use crate::runtime::ObservedSandbox;

/// Timeout for connecting to a local pod.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

impl Tunnel {
    /// Connects to the pod's port, and relays bytes in both directions after the response is sent.
    ///
    /// # Errors
    /// 404 if the pod is not running on this node, 503 if the connection fails.
    pub(super) async fn connect(
        &self,
        request: Request<Incoming>,
    ) -> Result<TunnelResponse, Status> {
        let sandbox = self.sandbox(request.uri().host().unwrap_or(""))?;
        let port = request.uri().port_u16().unwrap_or(0);
        let mut pod = dial(&sandbox, port)
            .await
            .map_err(|err| Status::failure(Reason::ServiceUnavailable, err.to_string()))?;
        tokio::spawn(async move {
            if let Ok(server) = hyper::upgrade::on(request).await
                && let Err(error) = copy_bidirectional(&mut TokioIo::new(server), &mut pod).await
            {
                tracing::debug!(%error, port, "a proxied connection to a pod failed");
            }
        });
        Ok(TunnelResponse::default())
    }

    /// The running sandbox of a pod.
    ///
    /// # Errors
    /// 404 if the pod is not running on this node.
    pub(super) fn sandbox(&self, uid: &str) -> Result<ObservedSandbox, Status> {
        let view = self.view.borrow();
        let sandbox = view.observed_pods.get(uid).and_then(|pod| pod.sandbox());
        sandbox
            .cloned()
            .ok_or_else(|| Status::failure(Reason::NotFound, "the pod is not running on this node"))
    }
}

/// Connects to a port at a pod's IP address.
pub(super) async fn dial(sandbox: &ObservedSandbox, port: u16) -> io::Result<TcpStream> {
    let ip = if sandbox.host_network {
        Ipv4Addr::LOCALHOST.into()
    } else {
        sandbox.ip.ok_or(io::ErrorKind::AddrNotAvailable)?
    };
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((ip, port))).await??;
    stream.set_nodelay(true).map(|()| stream)
}
