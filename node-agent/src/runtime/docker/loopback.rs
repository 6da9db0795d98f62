//! Opens TCP connections to a sandbox's loopback interface. The socket is created in the sandbox's network namespace
//! and stays bound to it.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::AsFd as _;

use bollard::Docker;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::oneshot;

use super::PING_TIMEOUT;
use super::error::{Subject, within};
use crate::runtime::{RuntimeError, Step};

/// Connects to `port` on `127.0.0.1`, falling back to `::1`. `id` is the container that holds the namespace.
pub(super) async fn dial(docker: &Docker, id: &str, port: u16) -> Result<TcpStream, RuntimeError> {
    let step = Step::Dial;
    let inspect = docker.inspect_container(id, None);
    let found = within(step, Subject::Existing(id), PING_TIMEOUT, inspect).await?;
    let pid = found.state.and_then(|state| state.pid).unwrap_or(0);
    let id = id.to_owned();
    let dialling = async {
        let (sender, sockets) = oneshot::channel();
        // Use a dedicated thread, not a pooled one, because the thread never leaves the pod's network namespace.
        std::thread::Builder::new().spawn(move || drop(sender.send(sockets_in(pid, &id))))?;
        let (v4, v6) = sockets.await.map_err(io::Error::other)??;
        match (v4.connect((Ipv4Addr::LOCALHOST, port).into()).await, v6) {
            (Err(err), Some(v6)) => v6
                .connect((Ipv6Addr::LOCALHOST, port).into())
                .await
                .or(Err(err)),
            (dialled, _) => dialled,
        }
    };
    let dialled = tokio::time::timeout(PING_TIMEOUT, dialling).await;
    let dialled = dialled.map_err(|_| RuntimeError::TimedOut {
        step,
        after: PING_TIMEOUT,
    })?;
    dialled.map_err(|err| RuntimeError::Refused {
        step,
        message: format!("{step}: {err}"),
    })
}

/// Moves this thread into a sandbox's network namespace, and creates an IPv4 and an IPv6 socket there.
fn sockets_in(pid: i64, id: &str) -> io::Result<(TcpSocket, Option<TcpSocket>)> {
    let space = File::open(format!("/proc/{pid}/ns/net"))?;
    // Check the cgroup, because the PID may have been reused.
    if !fs::read_to_string(format!("/proc/{pid}/cgroup"))?.contains(id) {
        return Err(io::Error::other(
            "the agent cannot see the sandbox's process",
        ));
    }
    move_into_link_name_space(space.as_fd(), Some(LinkNameSpaceType::Network))?;
    Ok((TcpSocket::new_v4()?, TcpSocket::new_v6().ok()))
}
