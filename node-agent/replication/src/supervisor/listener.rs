//! The node's replication port. Passes each connection to the process of the volume that it names, so that one port
//! serves all volumes and replication continues while the agent restarts. Never reads past the preamble.

use std::io;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::volume::is_directory_name;
use skiff_conn_limit::{ConnectionLimiter, Limits};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::{Settings, monitor};
use crate::control::{PEER_SOCKET, PREAMBLE};

/// Handshakes in progress. A connection stops counting once it is authenticated.
const LIMITS: Limits = Limits { unauthenticated: 64, authenticated: 0 };
/// The time for a handshake. A primary gives up sooner.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// The interval between attempts to open a port that is in use.
const RETRY: Duration = Duration::from_secs(1);

pub(super) async fn serve(settings: Arc<Settings>, problem: watch::Sender<Option<String>>) {
    let listener = loop {
        match skiff_conn_limit::listen_freebind(settings.listen) {
            Ok(listener) => break listener,
            Err(error) => {
                problem.send_replace(Some(format!("cannot listen on {}: {error}", settings.listen)))
            }
        };
        tokio::time::sleep(RETRY).await;
    };
    problem.send_replace(None);
    let limiter = ConnectionLimiter::new(LIMITS);
    loop {
        let (stream, _, slot) = limiter.accept(&listener).await;
        let root = settings.root.clone();
        tokio::spawn(async move {
            tokio::select! {
                _ = tokio::time::timeout(HANDSHAKE, pass_on(stream, &root)) => {}
                () = slot.evicted() => {}
            }
        });
    }
}

/// Returns when the volume process has finished the handshake.
async fn pass_on(mut stream: TcpStream, root: &Path) -> io::Result<()> {
    let mut preamble = [0; PREAMBLE.len()];
    stream.read_exact(&mut preamble).await?;
    let mut name = vec![0; stream.read_u8().await?.into()];
    stream.read_exact(&mut name).await?;
    let name = String::from_utf8_lossy(&name);
    if preamble != PREAMBLE || !is_directory_name(&name) {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut process = monitor::connect(&root.join(&*name), PEER_SOCKET).await?;
    skiff_util::pass_sockets::send(&process, [stream.as_fd()]).await?;
    drop(stream);
    process.read(&mut [0]).await.map(drop)
}
