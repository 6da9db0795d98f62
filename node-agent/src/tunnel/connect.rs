//! `CONNECT UID:PORT`: a TCP connection from a server to a port of one of this node's pods, and to nothing else.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use http::Request;
use http::uri::Authority;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use skiff_api::{Reason, Status};
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;

use super::Tunnel;

/// How long a pod on this machine may take to accept a connection.
const CONNECT_MAX: Duration = Duration::from_secs(5);

impl Tunnel {
    /// Connects to the port, and carries bytes both ways once the request is answered.
    ///
    /// # Errors
    /// 404 if no such pod runs here, 503 if the port takes no connection.
    pub(super) async fn connect(&self, request: Request<Incoming>) -> Result<(), Status> {
        let address = request.uri().authority().and_then(|pod| self.address(pod));
        let address = address
            .ok_or_else(|| Status::failure(Reason::NotFound, "the pod does not run here"))?;
        let dialled = async {
            let stream = tokio::time::timeout(CONNECT_MAX, TcpStream::connect(address)).await??;
            stream.set_nodelay(true).map(|()| stream)
        };
        let mut pod = dialled
            .await
            .map_err(|err| Status::failure(Reason::ServiceUnavailable, err.to_string()))?;
        tokio::spawn(async move {
            if let Ok(server) = hyper::upgrade::on(request).await
                && let Err(error) = copy_bidirectional(&mut TokioIo::new(server), &mut pod).await
            {
                tracing::debug!(%error, %address, "a connection to a pod broke");
            }
        });
        Ok(())
    }

    fn address(&self, pod: &Authority) -> Option<SocketAddr> {
        let view = self.view.borrow();
        let sandbox = view.sights.get(pod.host())?.sandbox()?;
        let ip = match sandbox.host_network {
            true => Ipv4Addr::LOCALHOST.into(),
            false => sandbox.ip?,
        };
        Some(SocketAddr::new(ip, pod.port_u16()?))
    }
}
