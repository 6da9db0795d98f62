//! Finds Docker's mount namespace through the process that opened the Docker socket. That is the daemon itself, or the
//! service manager that started it and shares its mounts.

use std::path::Path;

use tokio::net::UnixStream;

use super::PING_TIMEOUT;
use crate::runtime::{MountNamespace, RuntimeError, RuntimeOperation};

/// Finds the mount namespace from the socket's peer credentials.
pub(super) async fn of_docker(socket: &Path) -> Result<MountNamespace, RuntimeError> {
    let step = RuntimeOperation::Connect;
    let connected = tokio::time::timeout(PING_TIMEOUT, UnixStream::connect(socket)).await;
    let stream = connected.map_err(|_| RuntimeError::TimedOut { step, after: PING_TIMEOUT })?;
    let peer = stream.and_then(|stream| stream.peer_cred());
    let peer =
        peer.map_err(|source| RuntimeError::Unreachable { step, source: Box::new(source) })?;
    // The PID is zero if the peer is outside the agent's PID namespace.
    let process = peer.pid().and_then(|pid| u32::try_from(pid).ok());
    let Some(process) = process.filter(|pid| *pid != 0) else {
        return Ok(MountNamespace::own());
    };
    let space = MountNamespace::of(process);
    Ok(space.unwrap_or_else(|error| {
        tracing::debug!(process, %error, "cannot open Docker's mount namespace; using the agent's own");
        MountNamespace::own()
    }))
}
