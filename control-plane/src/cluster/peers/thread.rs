//! The thread that sends and receives Raft messages. On the threads that serve clients, a burst of requests would delay
//! them for longer than the election timeout. A server without peers never starts it.

use std::io;
use std::os::fd::AsFd as _;
use std::sync::LazyLock;

use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle, Runtime};

/// The thread's runtime, or the caller's if it cannot be started.
pub(super) fn runtime() -> Handle {
    static RUNTIME: LazyLock<Option<Runtime>> = LazyLock::new(|| {
        let built =
            Builder::new_multi_thread().worker_threads(1).thread_name("peers").enable_all().build();
        built
            .inspect_err(
                |error| tracing::warn!(%error, "cannot start the thread for Raft messages"),
            )
            .ok()
    });
    RUNTIME.as_ref().map_or_else(Handle::current, |runtime| runtime.handle().clone())
}

/// Lets that thread wait for a socket that another runtime has accepted.
pub(super) fn adopt(socket: &mut TcpStream) -> io::Result<()> {
    let runtime = runtime();
    let _entered = runtime.enter();
    *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
    Ok(())
}
