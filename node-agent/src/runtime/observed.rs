//! The observed state that a runtime reports about its host, containers and images.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use skiff_api::Millis;
use skiff_network::catalog::Cidr;

use super::{Container, ContainerId, PodRef, Resources, SandboxId};
use crate::host::devices::Device;

/// All sandboxes and containers of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// Sandboxes, oldest first. A pod has more than one while its sandbox is being replaced.
    pub sandboxes: Vec<ObservedSandbox>,
    /// Containers, oldest first. Exited ones are included until they are removed.
    pub containers: Vec<ObservedContainer>,
}

/// The observed state of a pod's sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedSandbox {
    /// The runtime's ID of the sandbox.
    pub id: SandboxId,
    /// The pod that the sandbox belongs to.
    pub pod: PodRef,
    /// The sandbox's attempt number within the pod.
    pub attempt: u32,
    /// The pod IP. `None` if the sandbox is not running or uses the host network.
    pub ip: Option<IpAddr>,
    /// Whether the sandbox is running. A stopped one is never reused and should be removed.
    pub running: bool,
    /// Whether the sandbox uses the host network.
    pub host_network: bool,
    /// When it was created.
    pub created_at: Millis,
}

/// The observed state of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedContainer {
    /// The runtime's ID of the container.
    pub id: ContainerId,
    /// The container's pod, name and attempt number.
    pub container: Container,
    /// The sandbox that it was created in.
    pub sandbox: SandboxId,
    /// The image's name at creation.
    pub image: Arc<str>,
    /// The image's ID, such as `sha256:…`.
    pub image_id: Arc<str>,
    /// The container's lifecycle state.
    pub state: ContainerState,
    /// The hash of the spec from which the container was created.
    pub spec_hash: Arc<str>,
    /// The devices assigned exclusively to the container.
    pub devices: Vec<Device>,
    /// The container's resizable limits, or `None` if they are unknown.
    pub resources: Option<Resources>,
    /// When it was created.
    pub created_at: Millis,
}

/// The lifecycle state of a container. It only moves forward: a container is never started twice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContainerState {
    /// Created but not started, or its start failed for a possibly transient reason.
    Created,
    /// Running.
    Running {
        /// When the container started.
        started_at: Millis,
    },
    /// Exited, or permanently unable to start because its command cannot be run.
    Exited {
        /// The exit code; 128 + n after signal n.
        code: i64,
        /// Whether the OOM killer killed the container.
        oom_killed: bool,
        /// When the container started. Equal to `finished_at` if it never started.
        started_at: Millis,
        /// When it exited.
        finished_at: Millis,
        /// The runtime's error message, if the container could not be run.
        error: Arc<str>,
    },
}

/// Information about the container runtime and its host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuntimeInfo {
    /// The runtime's version, such as `20.10.24`.
    pub version: String,
    /// `docker` or `simulated`: the scheme of container ids and of `containerRuntimeVersion`.
    pub runtime_name: String,
    /// The names of the OCI runtimes that containers can select, such as `runc`.
    pub handlers: std::collections::BTreeSet<String>,
    /// The operating system as Go names it: `linux`.
    pub os: String,
    /// The distribution's name, such as `Debian GNU/Linux 12 (bookworm)`.
    pub os_image: String,
    /// The architecture as Go names it: `amd64`, `arm64`.
    pub arch: String,
    /// The kernel's version.
    pub kernel: String,
    /// The number of logical CPUs.
    pub cpus: u32,
    /// Memory, in bytes.
    pub memory_bytes: u64,
    /// The cgroup version: 1 or 2.
    pub cgroup_version: u8,
    /// The enabled security features, such as `seccomp`, `apparmor` and `userns`.
    pub security: Vec<String>,
    /// Whether containers keep running while the runtime restarts.
    pub has_live_restore: bool,
}

/// The network that this node's pods are on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeNetwork {
    /// The runtime's name for the network.
    pub name: String,
    /// The interface name of the bridge.
    pub bridge: String,
    /// The node's pod CIDR.
    pub subnet: Cidr,
    /// The MTU in bytes.
    pub mtu: u32,
}

/// An entry in the list of this machine's images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageSummary {
    /// The image's ID, such as `sha256:…`.
    pub id: Arc<str>,
    /// Its names: tags and digests.
    pub names: Vec<String>,
    /// Size of its layers, in bytes.
    pub size_bytes: u64,
}

/// The images on this machine, including those that Skiff did not pull.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageInventory {
    /// The images that have a name.
    pub images: Vec<ImageSummary>,
    /// The IDs of the images used by any container, including stopped and non-Skiff ones.
    pub used: BTreeSet<Arc<str>>,
}

/// A local image, with the part of its configuration that the agent needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageInfo {
    /// Identity and size.
    pub summary: ImageSummary,
    /// The image's `USER` as written: `""`, `1000`, `app` or `1000:1000`.
    pub user: String,
    /// The image's `HEALTHCHECK`.
    pub health_check: Option<HealthCheck>,
    /// The paths of the image's `VOLUME`.
    pub volumes: Vec<String>,
}

/// An image's `HEALTHCHECK`. `None` stands for Docker's default.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are the instruction's options")]
pub struct HealthCheck {
    pub command: Vec<String>,
    pub interval_seconds: Option<i32>,
    pub timeout_seconds: Option<i32>,
    pub retries: Option<i32>,
}
