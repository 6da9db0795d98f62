//! What the agent and a volume process tell each other, as JSON lines on a Unix socket. Each line carries the whole
//! state. A process outlives upgrades of the agent, so fields may be added but never changed.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use skiff_api::volume::replication::{Assignment, Report};
use skiff_api::volume::scrub::ScrubRequest;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};

/// The socket for [`Desired`] and [`Status`].
pub(crate) const CONTROL_SOCKET: &str = "control.sock";
/// The socket over which the agent passes connections from other nodes.
pub(crate) const PEER_SOCKET: &str = "peer.sock";
/// Starts a connection between nodes. The length of the volume's name (one byte), the name and TLS follow.
pub(crate) const PREAMBLE: [u8; 8] = *b"skiffv1\n";

/// What the agent wants of a volume process.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Desired {
    /// Changes with each request, and comes back in the status that reflects it.
    pub(crate) serial: u64,
    pub(crate) node: String,
    /// The node's private key, PEM.
    pub(crate) key: String,
    pub(crate) build: String,
    /// `None` keeps the stored one.
    pub(crate) assignment: Option<Assignment>,
    /// The scrub that belongs to the assignment.
    pub(crate) scrub: Option<ScrubRequest>,
    /// `None` leaves the volume as it is.
    pub(crate) open: Option<bool>,
    /// The id of the snapshot to hold.
    pub(crate) snapshot: Option<u64>,
    /// The [`Opened::id`] under which the kernel has found damage in the file system.
    pub(crate) damaged: Option<u64>,
}

/// An open volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opened {
    /// The FUSE file, for a loop device.
    pub file: PathBuf,
    /// Changes each time the volume is opened. A file of an earlier id returns only errors.
    pub id: u64,
    /// The file's size, which grows with an expansion.
    pub size_bytes: u64,
}

/// The state of a volume process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// What to tell the leader.
    pub report: Report,
    /// Set while the volume can be read and written here.
    pub opened: Option<Opened>,
    pub(crate) serial: u64,
    /// The build of the agent that started the process.
    pub(crate) build: String,
    /// The requested snapshot's file, or why there is none.
    pub(crate) snapshot: Option<Result<PathBuf, String>>,
}

/// The path of a socket in `dir`. The directory's own path may exceed the 108 bytes that a socket address allows.
pub(crate) fn socket_path(dir: &File, name: &str) -> String {
    format!("/proc/self/fd/{}/{name}", dir.as_raw_fd())
}

pub(crate) async fn write_line(
    to: &mut (impl AsyncWrite + Unpin),
    value: &impl Serialize,
) -> io::Result<()> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    to.write_all(&line).await
}

/// Runs file operations off the runtime's thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}
