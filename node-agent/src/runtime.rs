//! The container runtime interface, [`Runtime`], and its types. It has two implementations: Docker, and a simulated
//! runtime for tests, the simulator and the scale benchmark.
//!
//! An implementation makes no decisions. It never retries or restarts anything, and touches only containers with this
//! node's labels. The agent learns the state of containers from [`Runtime::list`].

mod archive_reader;
mod disk;
pub mod docker;
mod error;
mod mount_namespace;
mod observed;
mod process;
mod progress;
pub mod simulated;
mod spec;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{BoxStream, Stream};
use skiff_api::Millis;
use skiff_api::observation::ContainerFacts;
use skiff_node_contract::inspection::DockerProject;
use skiff_streams::{Overrides, Stdio};
use tokio::net::TcpStream;

use crate::host::counters::Counters;
use crate::host::sockets::Listeners;
use crate::host::stats::{ContainerStats, LimitCounters};

pub use crate::host::disk_usage::DiskUsage;
pub(crate) use archive_reader::BlockingArchiveReader;
pub use disk::Disk;
pub use error::{RuntimeError, RuntimeOperation};
pub use mount_namespace::MountNamespace;
pub use observed::{
    ContainerState, HealthCheck, ImageInfo, ImageInventory, ImageSummary, NodeNetwork, Observed,
    ObservedContainer, ObservedSandbox, RuntimeInfo,
};
pub use process::{Process, Resize};
pub use progress::Progress;
pub use skiff_network::catalog::Protocol;
pub use spec::{
    Container, ContainerId, ContainerSpec, Credentials, Driver, Mount, NetworkSpec, PodRef,
    PortMapping, Profile, Propagation, Resources, SandboxId, SandboxSpec, Security, Shared, Stdin,
};

/// The future of a runtime call. Dropping it only stops the wait: Docker may still complete the operation.
pub type RuntimeFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, RuntimeError>> + Send + 'a>>;

/// A stream of results from the runtime. It ends after its first error.
pub type RuntimeStream<T> = Pin<Box<dyn Stream<Item = Result<T, RuntimeError>> + Send>>;

/// The bytes of a tar archive, streamed.
pub type Archive = Pin<Box<dyn Stream<Item = std::io::Result<Bytes>> + Send>>;

/// Runs containers for one node.
///
/// Every call has its own timeout and then fails with [`RuntimeError::TimedOut`]. The caller limits concurrency; Docker
/// gets no faster beyond about two concurrent starts per core.
///
/// Remove and stop calls are idempotent: they succeed if the target is already removed or stopped.
pub trait Runtime: Send + Sync + 'static {
    /// Information about the runtime and its host. It is slow, so it is called at startup and rarely afterwards.
    fn info(&self) -> RuntimeFuture<'_, RuntimeInfo>;

    /// Checks that the runtime responds. Cheap enough to call every second.
    fn ping(&self) -> RuntimeFuture<'_, ()>;

    /// The file system view in which the runtime resolves the source paths of [`Mount`]s.
    fn mount_space(&self) -> RuntimeFuture<'_, MountNamespace>;

    /// Removes a [`Driver`] volume and its data. Succeeds if the volume does not exist.
    fn remove_volume<'a>(&'a self, name: &'a str) -> RuntimeFuture<'a, ()>;

    /// Sets up the pause image and the node's pod network. The runtime remembers the spec, so that it can recreate a
    /// lost network when it starts a sandbox.
    ///
    /// Idempotent. An existing network with a different range is replaced, which disconnects its containers. A network
    /// that differs only in MTU is replaced only if it is unused.
    fn prepare<'a>(&'a self, network: &'a NetworkSpec) -> RuntimeFuture<'a, NodeNetwork>;

    /// All sandboxes and containers of this node, running or not, ordered by creation.
    fn list(&self) -> RuntimeFuture<'_, Observed>;

    /// Creates and starts the sandbox of a pod. A sandbox that was created but failed to start is listed as not
    /// running. One whose start is deferred (see [`SandboxSpec::sole_container`]) is listed as running.
    ///
    /// # Errors
    /// - [`RuntimeError::NameTaken`] if the sandbox of this pod and attempt exists. List and adopt it.
    /// - [`RuntimeError::NoNetwork`] before [`Runtime::prepare`], unless the pod uses the host network.
    fn run_sandbox<'a>(&'a self, spec: &'a SandboxSpec) -> RuntimeFuture<'a, SandboxId>;

    /// The pod IP of a running sandbox. `None` if it uses the host network.
    fn sandbox_ip<'a>(&'a self, id: &'a SandboxId) -> RuntimeFuture<'a, Option<IpAddr>>;

    /// Creates a container in a running sandbox; [`Runtime::start_container`] starts it. After a crash between the two
    /// calls, the agent adopts the created container.
    ///
    /// # Errors
    /// [`RuntimeError::ImageMissing`] if the image is not on this node, [`RuntimeError::NameTaken`] if the container of
    /// this pod and attempt already exists.
    fn create_container<'a>(&'a self, spec: &'a ContainerSpec) -> RuntimeFuture<'a, ContainerId>;

    /// Starts a created container. Succeeds if it is already running.
    fn start_container<'a>(&'a self, id: &'a ContainerId) -> RuntimeFuture<'a, ()>;

    /// Changes the CPU and memory limits of a running container. A limit that is not given stays unchanged.
    ///
    /// # Errors
    /// [`RuntimeError::Refused`] if the container uses more memory than the new limit.
    fn resize_container<'a>(
        &'a self,
        id: &'a ContainerId,
        resources: &'a Resources,
    ) -> RuntimeFuture<'a, ()>;

    /// Sends the stop signal, then SIGKILL after `grace`, and returns when the container has exited. The stop signal is
    /// the container's, or else the image's, or else SIGTERM.
    fn stop_container<'a>(&'a self, id: &'a ContainerId, grace: Duration) -> RuntimeFuture<'a, ()>;

    /// The means to pause containers, if the runtime has any.
    fn freezer(&self) -> Option<&docker::Freezer> {
        None
    }

    /// Sends a signal by name, such as `SIGTERM`. Does not wait for its effect.
    fn signal_container<'a>(
        &'a self,
        id: &'a ContainerId,
        signal: &'a str,
    ) -> RuntimeFuture<'a, ()>;

    /// Removes a container and its logs. Kills it first if it is running.
    fn remove_container<'a>(&'a self, id: &'a ContainerId) -> RuntimeFuture<'a, ()>;

    /// Waits until the closed sockets of a sandbox have sent their data. Resets those that need longer than `limit`.
    fn linger<'a>(
        &'a self,
        _id: &'a SandboxId,
        _limit: Duration,
    ) -> futures_util::future::BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Kills and removes the sandbox. Stop its containers first, because they lose their network.
    fn remove_sandbox<'a>(&'a self, id: &'a SandboxId) -> RuntimeFuture<'a, ()>;

    /// Looks up a local image by name.
    ///
    /// # Errors
    /// [`RuntimeError::ImageName`] if the name is invalid.
    fn image<'a>(&'a self, image: &'a str) -> RuntimeFuture<'a, Option<ImageInfo>>;

    /// All images on this machine, and which of them are in use.
    fn images(&self) -> RuntimeFuture<'_, ImageInventory>;

    /// Removes an image and all its tags.
    ///
    /// # Errors
    /// [`RuntimeError::Refused`] if a container uses the image.
    fn remove_image<'a>(&'a self, image: &'a ImageSummary) -> RuntimeFuture<'a, ()>;

    /// The size and free space of the file system that stores images.
    fn disk(&self) -> RuntimeFuture<'_, Disk>;

    /// The runtime's data directories. The last one that exists holds the containers' writable layers.
    fn directories(&self) -> RuntimeFuture<'_, Vec<PathBuf>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Pulls an image from its registry and reports to `progress`. A name without a tag or digest means `:latest`.
    ///
    /// # Errors
    /// [`RuntimeError::Pull`] with the runtime's error message.
    fn pull<'a>(
        &'a self,
        image: &'a str,
        credentials: Option<&'a Credentials>,
        progress: &'a Progress,
    ) -> RuntimeFuture<'a, ImageInfo>;

    /// Asks an image's registry for its digest, and pulls nothing.
    ///
    /// # Errors
    /// [`RuntimeError::Pull`] with the runtime's error message.
    fn registry_digest<'a>(
        &'a self,
        image: &'a str,
        _credentials: Option<&'a Credentials>,
    ) -> RuntimeFuture<'a, String> {
        let message = "this runtime cannot ask a registry".to_owned();
        Box::pin(async { Err(RuntimeError::Pull { image: image.to_owned(), message }) })
    }

    /// Gives a pulled image a tag of its own, without which `docker image prune` removes it.
    fn mark_pulled<'a>(&'a self, _image: &'a ImageInfo) -> RuntimeFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Loads the images of a `docker save` archive and returns their names. Fails if the archive stream fails.
    fn load_images(&self, archive: Archive) -> RuntimeFuture<'_, Vec<String>>;

    /// Exports an image like `docker save`.
    fn save_image(&self, _image: &str) -> Archive {
        Box::pin(futures_util::stream::empty())
    }

    /// Exports an image's file system as an archive, through a container that is created but never started. An existing
    /// container of that name is replaced. The caller removes the container after reading the archive.
    ///
    /// # Errors
    /// [`RuntimeError::ImageMissing`] if the image is not on this node.
    fn image_files<'a>(
        &'a self,
        container: &'a Container,
        image: &'a str,
    ) -> RuntimeFuture<'a, (ContainerId, Archive)>;

    /// Copies the files at `mount.target` in an image to the empty directory `mount.source`, with their owners, through
    /// a temporary container. Copies nothing if the image has no such path.
    fn copy_image_files<'a>(
        &'a self,
        _container: &'a Container,
        _image: &'a str,
        _mount: &'a Mount,
    ) -> RuntimeFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// The disk usage of a container: its writable layer and its logs. May be slow, because the runtime may
    /// have to visit every file.
    fn disk_use<'a>(&'a self, id: &'a ContainerId) -> RuntimeFuture<'a, DiskUsage>;

    /// The kernel's usage counters of a container that was listed as running, if the agent can read them. Does blocking
    /// file I/O.
    fn counters(&self, id: &ContainerId) -> Option<Counters>;

    /// Like [`Runtime::counters`], with all counters that the node's metrics need. Does blocking file I/O.
    fn stats(&self, _id: &ContainerId) -> Option<ContainerStats> {
        None
    }

    /// The sockets that listen in a running container's network namespace. Does blocking file I/O.
    fn listeners(&self, _id: &ContainerId) -> Option<Listeners> {
        None
    }

    /// A running container's network namespace.
    fn network_namespace(&self, _id: &ContainerId) -> Option<std::fs::File> {
        None
    }

    /// How often a running container has reached its limits. Does blocking file I/O.
    fn limit_counters(&self, _id: &ContainerId) -> Option<LimitCounters> {
        None
    }

    /// The CRC-32 of a small regular file in a running container, unless its path has a symlink. Does blocking file I/O.
    fn file_checksum(&self, _id: &ContainerId, _path: &str) -> Option<u32> {
        None
    }

    /// The variables, command, user and working directory of a container in any state, if the runtime has them.
    fn facts<'a>(&'a self, _id: &'a ContainerId) -> RuntimeFuture<'a, Option<ContainerFacts>> {
        Box::pin(async { Ok(None) })
    }

    /// The volumes that the runtime has made for a container's `VOLUME`: the directory of each in
    /// [`Runtime::mount_space`], by its path in the container.
    fn anonymous_volumes<'a>(
        &'a self,
        _id: &'a ContainerId,
    ) -> RuntimeFuture<'a, BTreeMap<String, PathBuf>> {
        Box::pin(async { Ok(BTreeMap::new()) })
    }

    /// What a project of Docker Compose has on this machine.
    fn compose_project<'a>(&'a self, _name: &'a str) -> RuntimeFuture<'a, DockerProject> {
        Box::pin(async { Ok(DockerProject::default()) })
    }

    /// A container's log, oldest first. It stays available after the container exits, until the container is removed.
    fn logs(&self, id: &ContainerId, options: LogOptions) -> RuntimeStream<LogChunk>;

    /// The newest file of a container's log, in Docker's `json-file` format. `None` if there is no such file, or the
    /// container no longer exists.
    fn log_file<'a>(&'a self, id: &'a ContainerId) -> RuntimeFuture<'a, Option<PathBuf>>;

    /// Runs a command in a running container and collects its output. Dropping the future terminates the command.
    fn exec<'a>(
        &'a self,
        id: &'a ContainerId,
        exec: &'a ExecSpec,
    ) -> RuntimeFuture<'a, ExecOutcome>;

    /// Starts a command in a running container and returns its standard streams. Without a command, attaches to the
    /// container's main process.
    fn open<'a>(
        &'a self,
        id: &'a ContainerId,
        command: Option<(&'a [String], &'a Overrides)>,
        stdio: Stdio,
    ) -> RuntimeFuture<'a, Process>;

    /// The streams of a container with [`ContainerSpec::is_attached`], from its start. They can be taken once, within a
    /// minute.
    fn take_streams(&self, _: &ContainerId) -> Option<Process> {
        None
    }

    /// Sends what a sandbox's containers ask Docker's DNS server to `server` instead. Returns `false` if the sandbox has
    /// no network namespace, as when its start is deferred.
    fn redirect_dns<'a>(&'a self, _: &'a SandboxId, _server: IpAddr) -> RuntimeFuture<'a, bool> {
        Box::pin(async { Ok(true) })
    }

    /// Connects to a port on the loopback of a running sandbox.
    fn dial_loopback<'a>(&'a self, id: &'a SandboxId, port: u16) -> RuntimeFuture<'a, TcpStream>;

    /// Yields a [`Wake`] for each event on this node's containers, as a hint to call [`Runtime::list`] again. The
    /// stream ends if the runtime becomes unreachable; the caller must then reopen it and list the containers once.
    fn events(&self) -> RuntimeStream<Wake>;

    /// Yields the id of each container from [`Runtime::list`] that exits from now on, if the exit can be detected
    /// without asking the runtime. The stream keeps working while the runtime is unreachable.
    fn exits(&self) -> BoxStream<'static, ContainerId>;
}

/// A notification that one of this node's containers changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wake {
    /// The UID of the affected pod.
    pub pod_uid: Arc<str>,
    /// The container, if the event is its exit. [`Runtime::list`] may still show it as running for a while.
    pub ended: Option<ContainerId>,
}

/// Which part of a container's log is wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOptions {
    /// Keep streaming new output until the container exits.
    pub follow: bool,
    /// Only this many of the last lines; all if `None`.
    pub tail: Option<u64>,
    /// Only output written at or after this time.
    pub since: Option<Millis>,
    /// Prefix each line with its RFC 3339 timestamp, in nanoseconds, and a space.
    pub timestamps: bool,
    /// Begin with a line that has only a time, if wanted lines before that time may have been dropped.
    pub gaps: bool,
}

/// A chunk of a container's log. It usually ends at a line break, but may end anywhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogChunk {
    /// The stream that the bytes were written to. A container with a terminal has only stdout.
    pub stream: LogStream,
    /// The bytes, including line breaks.
    pub bytes: Bytes,
}

/// An output stream of a container.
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
    /// The program and its arguments. No shell is involved.
    pub command: Vec<String>,
    /// How long to wait for the command to exit.
    pub timeout: Duration,
}

/// The scheduler's period for CPU limits: the kernel's default, as in Kubernetes.
pub(crate) const CPU_PERIOD_MICROS: u32 = 100_000;

/// Maximum bytes of a command's output that are kept. The rest is read and discarded.
pub const EXEC_OUTPUT_MAX: usize = 16 * 1024;

/// The result of running a command in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecOutcome {
    /// The command exited within the timeout.
    Exited {
        /// Its exit code.
        code: i64,
        /// The first [`EXEC_OUTPUT_MAX`] bytes of its combined stdout and stderr.
        output: Bytes,
    },
    /// The timeout expired. The command and its descendants are being killed.
    TimedOut,
}

/// An additional repository name, with a numeric tag, that marks images imported by `skiff image load`.
pub const LOADED: &str = "skiff.io/loaded";
