//! Works on a sandbox's loopback interface: opens TCP connections to it, and redirects the address of Docker's DNS server.

use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsFd as _;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use skiff_network::rules::docker_dns;
use skiff_util::Chain;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::oneshot;

use super::{DockerRuntime, PING_TIMEOUT, list};
use crate::runtime::{RuntimeError, RuntimeOperation, SandboxId};

const STEP: RuntimeOperation = RuntimeOperation::Dial;

impl DockerRuntime {
    /// Connects to `port` on `127.0.0.1`, falling back to `::1`. The socket is created in the sandbox's network namespace
    /// and stays bound to it.
    pub(super) async fn dial(&self, id: &SandboxId, port: u16) -> Result<TcpStream, RuntimeError> {
        let sockets = || Ok((TcpSocket::new_v4()?, TcpSocket::new_v6().ok()));
        let sockets = self.in_namespace(id, sockets).await?;
        let (v4, v6) = sockets.ok_or_else(|| {
            refused(&io::Error::new(io::ErrorKind::NotFound, "the sandbox is not running"))
        })?;
        let dialling = async {
            match (v4.connect((Ipv4Addr::LOCALHOST, port).into()).await, v6) {
                (Err(err), Some(v6)) => {
                    v6.connect((Ipv6Addr::LOCALHOST, port).into()).await.or(Err(err))
                }
                (dialled, _) => dialled,
            }
        };
        let dialled = tokio::time::timeout(PING_TIMEOUT, dialling).await;
        let dialled =
            dialled.map_err(|_| RuntimeError::TimedOut { step: STEP, after: PING_TIMEOUT })?;
        dialled.map_err(|error| refused(&error))
    }

    pub(super) async fn redirect(
        &self,
        id: &SandboxId,
        server: IpAddr,
    ) -> Result<bool, RuntimeError> {
        let tokio = tokio::runtime::Handle::current();
        let redirect = move || tokio.block_on(docker_dns::redirect(server));
        Ok(self.in_namespace(id, redirect).await?.is_some())
    }

    /// Runs `work` on a thread in the network namespace of a sandbox. `None` if no process holds that.
    async fn in_namespace<T: Send + 'static>(
        &self,
        id: &SandboxId,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<Option<T>, RuntimeError> {
        let holder = list::holder(&self.docker, &self.owner, id).await?;
        let holder = holder.unwrap_or_else(|| id.to_string());
        let found = list::inspect(&self.docker, &holder).await?;
        let Some(pid @ 1..) = found.and_then(|found| found.state?.pid) else {
            return Ok(None);
        };
        let (sender, result) = oneshot::channel();
        let run = move || drop(sender.send(enter(pid, &holder).and_then(|()| work())));
        let done = async {
            // Use a dedicated thread, not a pooled one, because the thread never leaves the pod's network namespace.
            std::thread::Builder::new().spawn(run)?;
            result.await.map_err(io::Error::other)?
        };
        done.await.map(Some).map_err(|error| refused(&error))
    }
}

fn refused(error: &io::Error) -> RuntimeError {
    RuntimeError::Refused { step: STEP, message: format!("{STEP}: {}", Chain(error)) }
}

/// Moves this thread into the network namespace of the container `id`, whose process is `pid`.
fn enter(pid: i64, id: &str) -> io::Result<()> {
    let space = File::open(format!("/proc/{pid}/ns/net"))?;
    // Check the cgroup, because the PID may have been reused.
    if !fs::read_to_string(format!("/proc/{pid}/cgroup"))?.contains(id) {
        return Err(io::Error::new(
            io::ErrorKind::NotFound,
            "the agent cannot see the sandbox's process",
        ));
    }
    Ok(move_into_link_name_space(space.as_fd(), Some(LinkNameSpaceType::Network))?)
}
