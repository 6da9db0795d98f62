//! What the agent needs from a machine that runs containers, and the words for it.
//!
//! Step 11 of the walk: `plan` decides, this does. Two implementations stand behind [`Runtime`]:
//! the Docker Engine, and a simulated one for tests, the simulator and the scale benchmark.
//!
//! An implementation never decides: it retries nothing, restarts nothing, and touches nothing that
//! does not carry this node's labels. It is the agent's only memory of what runs; whatever the
//! agent believes about containers comes from [`Runtime::list`].

mod disk;
pub mod docker;
mod error;
mod observed;
mod process;
mod progress;
pub mod simulated;
mod space;
mod spec;

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{BoxStream, Stream};
use skiff_api::Millis;
use skiff_streams::Stdio;
use tokio::net::TcpStream;

use crate::usage::Counters;

pub use disk::Disk;
pub use error::{RuntimeError, Step};
pub use observed::{
    ContainerState, EngineInfo, ImageInfo, ImageSummary, NodeNetwork, Observed, ObservedContainer,
    ObservedSandbox, Stock,
};
pub use process::{Process, Resize};
pub use progress::Progress;
pub use space::MountSpace;
pub use spec::{
    Container, ContainerId, ContainerSpec, Credentials, Driver, Mount, NetworkSpec, PodRef,
    PortMapping, Profile, Propagation, Protocol, Resources, SandboxId, SandboxSpec, Security,
    Shared, Stdin,
};

/// An answer that is being waited for. Dropping it abandons the wait, not the work: the Engine may
/// still carry out what it was asked.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, RuntimeError>> + Send + 'a>>;

/// A sequence of answers; it ends after its first error.
pub type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, RuntimeError>> + Send>>;

/// The bytes of an archive, as they come.
pub type Archive = Pin<Box<dyn Stream<Item = std::io::Result<Bytes>> + Send>>;

/// Runs containers for one node.
///
/// Every call has its own bound in time and fails with [`RuntimeError::TimedOut`] beyond it. How
/// many calls are under way at once is the caller's business; about two starts per core is where
/// the Docker Engine stops gaining.
///
/// Calls that remove or stop are idempotent: what is already gone, or already stopped, is success.
pub trait Runtime: Send + Sync + 'static {
    /// What the engine and its machine are. Asked once at the start and rarely after: it is slow.
    fn info(&self) -> Answer<'_, EngineInfo>;

    /// Whether the engine answers at all. Cheap enough for every second.
    fn ping(&self) -> Answer<'_, ()>;

    /// Where the engine looks up the paths of [`Mount`]s.
    fn mount_space(&self) -> Answer<'_, MountSpace>;

    /// Removes a volume of a [`Driver`] with its data. One that does not exist counts as removed.
    fn remove_volume<'a>(&'a self, name: &'a str) -> Answer<'a, ()>;

    /// Makes ready what every pod of the node needs: the pause image and the node's network, which
    /// is remembered: a sandbox that finds it lost makes it again.
    ///
    /// Idempotent. A network of the node with another range is replaced, and whatever is still on
    /// it is cut off; one that differs only in its packet size is replaced when nothing is on it.
    fn prepare<'a>(&'a self, network: &'a NetworkSpec) -> Answer<'a, NodeNetwork>;

    /// All sandboxes and containers of this node, running or not, ordered by creation.
    fn list(&self) -> Answer<'_, Observed>;

    /// Creates and starts the sandbox of a pod.
    ///
    /// # Errors
    /// [`RuntimeError::NameTaken`] if a sandbox of this pod and attempt exists: list and adopt it.
    /// [`RuntimeError::NoNetwork`] before [`Runtime::prepare`], unless it is on the machine's own
    /// network.
    /// A failure after the creation leaves a sandbox that is listed as not running.
    fn run_sandbox<'a>(&'a self, spec: &'a SandboxSpec) -> Answer<'a, SandboxId>;

    /// The address of a running sandbox on the pod network; none with the machine's own network.
    fn sandbox_ip<'a>(&'a self, id: &'a SandboxId) -> Answer<'a, Option<IpAddr>>;

    /// Creates a container in a running sandbox; [`Runtime::start_container`] sets it off. They are
    /// separate so that a crash in between leaves a created container to adopt, not a lost one.
    ///
    /// # Errors
    /// [`RuntimeError::ImageMissing`] if the image is not here, [`RuntimeError::NameTaken`] if this
    /// pod, container and attempt exists already.
    fn create_container<'a>(&'a self, spec: &'a ContainerSpec) -> Answer<'a, ContainerId>;

    /// Starts a created container. Starting a running one is success.
    fn start_container<'a>(&'a self, id: &'a ContainerId) -> Answer<'a, ()>;

    /// Changes the bounds of a running container that can be changed: processor time and memory. A bound
    /// that is not given stays as it is.
    ///
    /// # Errors
    /// [`RuntimeError::Refused`] if the container uses more memory than it may then.
    fn resize_container<'a>(
        &'a self,
        id: &'a ContainerId,
        resources: &'a Resources,
    ) -> Answer<'a, ()>;

    /// Sends the container's stop signal (the image's if it has none of its own, SIGTERM if that names
    /// none either), then SIGKILL after `grace`; returns when the container has ended.
    fn stop_container<'a>(&'a self, id: &'a ContainerId, grace: Duration) -> Answer<'a, ()>;

    /// Sends a signal, named as `SIGTERM`, and does not wait for its effect.
    fn signal_container<'a>(&'a self, id: &'a ContainerId, signal: &'a str) -> Answer<'a, ()>;

    /// Removes a container with its logs, by force if it runs.
    fn remove_container<'a>(&'a self, id: &'a ContainerId) -> Answer<'a, ()>;

    /// Kills the sandbox and removes it. Containers that are still in it lose their network: stop
    /// them before.
    fn remove_sandbox<'a>(&'a self, id: &'a SandboxId) -> Answer<'a, ()>;

    /// The image under that name, if it is on this machine.
    ///
    /// # Errors
    /// [`RuntimeError::ImageName`] if that cannot be an image's name.
    fn image<'a>(&'a self, image: &'a str) -> Answer<'a, Option<ImageInfo>>;

    /// All images on this machine, and which of them are in use.
    fn images(&self) -> Answer<'_, Stock>;

    /// Removes an image with all its names, unless a container is made of it.
    ///
    /// # Errors
    /// [`RuntimeError::Refused`] if one is.
    fn remove_image<'a>(&'a self, image: &'a ImageSummary) -> Answer<'a, ()>;

    /// The disk that images are kept on.
    fn disk(&self) -> Answer<'_, Disk>;

    /// Fetches an image from its registry, and says meanwhile how far that is. A name without a tag or
    /// digest means `:latest`.
    ///
    /// # Errors
    /// [`RuntimeError::Pull`] carries the engine's own words.
    fn pull<'a>(
        &'a self,
        image: &'a str,
        credentials: Option<&'a Credentials>,
        progress: &'a Progress,
    ) -> Answer<'a, ImageInfo>;

    /// Takes in the images of an archive as `docker save` makes it, and returns their names. It ends
    /// with an error if the archive does.
    fn load_images(&self, archive: Archive) -> Answer<'_, Vec<String>>;

    /// The files of an image as an archive, from a container that is made of the image and never started.
    /// The caller removes the container when it has read the archive. One of that name is replaced.
    ///
    /// # Errors
    /// [`RuntimeError::ImageMissing`] if the image is not here.
    fn image_files<'a>(
        &'a self,
        container: &'a Container,
        image: &'a str,
    ) -> Answer<'a, (ContainerId, Archive)>;

    /// What a container takes of the disk, in bytes: its own file system without the image, and its
    /// logs. The engine may have to look at every file.
    fn disk_use<'a>(&'a self, id: &'a ContainerId) -> Answer<'a, i64>;

    /// The kernel's counters of a container that was listed as running, if the agent can see them. Blocks on files.
    fn counters(&self, id: &ContainerId) -> Option<Counters>;

    /// What a container wrote, oldest first; of a dead container as well, until it is removed.
    fn logs(&self, id: &ContainerId, options: LogOptions) -> Answers<LogChunk>;

    /// Runs a command in a running container and collects what it says. Dropping the answer ends the
    /// command.
    fn exec<'a>(&'a self, id: &'a ContainerId, exec: &'a ExecSpec) -> Answer<'a, ExecOutcome>;

    /// Starts a command in a running container, with its streams open. Without a command, attaches to the
    /// container's main process.
    fn open<'a>(
        &'a self,
        id: &'a ContainerId,
        command: Option<&'a [String]>,
        stdio: Stdio,
    ) -> Answer<'a, Process>;

    /// Connects to a port on the loopback of a running sandbox.
    fn dial_loopback<'a>(&'a self, id: &'a SandboxId, port: u16) -> Answer<'a, TcpStream>;

    /// Wake-ups: one for each change the engine reports on this node's containers. A wake-up only
    /// says "look again". The stream ends when the engine goes away; opening it again, and listing
    /// once after that, is the caller's part.
    fn events(&self) -> Answers<Wake>;

    /// The listed containers that end from now on, as far as that is known without the engine. This
    /// stream goes on while the engine is away.
    fn exits(&self) -> BoxStream<'static, ContainerId>;
}

/// Something about this node's containers changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wake {
    /// The uid of the pod it happened to.
    pub pod_uid: Arc<str>,
    /// The container, if what happened is that it ended. A list may go on showing it for a while.
    pub ended: Option<ContainerId>,
}

/// Which part of a container's log is wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOptions {
    /// Stay and deliver what is written later, until the container ends.
    pub follow: bool,
    /// Only the last so many lines; all if `None`.
    pub tail: Option<u64>,
    /// Only what was written at this time or later.
    pub since: Option<Millis>,
    /// Put the time of writing, RFC 3339 with nanoseconds, and a space before each line.
    pub timestamps: bool,
}

/// Some bytes of a container's log. A chunk may end anywhere; the engine mostly cuts at lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogChunk {
    /// Where they were written to. A container with a terminal has only stdout.
    pub stream: LogStream,
    /// The bytes, with their line ends.
    pub bytes: Bytes,
}

/// Where a container wrote to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogStream {
    /// File descriptor 1.
    Stdout,
    /// File descriptor 2.
    Stderr,
}

/// A command to run in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecSpec {
    /// Program and arguments; no shell is put in between.
    pub command: Vec<String>,
    /// How long to wait for its end.
    pub timeout: Duration,
}

/// Bytes of a command's output that are kept; the rest is read and dropped.
pub const EXEC_OUTPUT_MAX: usize = 16 * 1024;

/// How a command in a container ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecOutcome {
    /// It ended by itself.
    Exited {
        /// Its exit code.
        code: i64,
        /// What it wrote to stdout and stderr, at most [`EXEC_OUTPUT_MAX`] bytes from the start.
        output: Bytes,
    },
    /// It still ran when the time was up. It is being ended, with all that it has started.
    TimedOut,
}
