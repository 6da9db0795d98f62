//! The complete specs of the sandboxes and containers that the agent asks a runtime to create.
//!
//! All values are final: references to ConfigMaps, Secrets and the downward API are resolved, volumes are host paths,
//! and quantities are numbers.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use skiff_network::catalog::Cidr;
pub use skiff_network::host_ports::PortMapping;

use crate::host::devices::Device;

/// Identifies a pod. The UID distinguishes it from earlier pods with the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PodRef {
    /// The pod's namespace.
    pub namespace: Arc<str>,
    /// The pod's name.
    pub name: Arc<str>,
    /// The pod's uid.
    pub uid: Arc<str>,
}

/// Formats as `shop/front-7x2kq`.
impl fmt::Display for PodRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// The runtime's ID of a sandbox.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SandboxId(pub Arc<str>);

impl fmt::Display for SandboxId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The runtime's ID of a container.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContainerId(pub Arc<str>);

impl fmt::Display for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The network that the node's pods are on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkSpec {
    /// The node's pod CIDR. The bridge gets its first host address.
    pub subnet: Cidr,
    /// The MTU in bytes.
    pub mtu: u32,
}

/// The part of a pod that its containers share: the network and IPC namespaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SandboxSpec {
    /// The pod that the sandbox belongs to.
    pub pod: PodRef,
    /// The number of earlier sandboxes of this pod.
    pub attempt: u32,
    /// The pod's host name, at most 63 bytes. Not used with `host_network`.
    pub hostname: String,
    /// Use the host network instead of the pod network.
    pub host_network: bool,
    /// Host ports that are forwarded to the pod. Not used with `host_network`.
    pub ports: Vec<PortMapping>,
    /// Use the host's IPC namespace.
    pub host_ipc: bool,
    /// Sysctls for the shared namespaces, such as (`net.core.somaxconn`, `1024`).
    pub sysctls: Vec<(String, String)>,
    /// Docker's name for the OCI runtime to use, or `None` for the default.
    pub runtime: Option<String>,
    /// Use the host's user namespace, even if Docker remaps users by default.
    pub host_users: bool,
    /// The container run that may hold the namespaces itself, so that the runtime can defer the sandbox's start. Set
    /// only for a pod's first sandbox, and only if that has default settings apart from its host name.
    pub sole_container: Option<Container>,
}

impl SandboxSpec {
    /// A sandbox on the pod network with default settings and the pod's name as its host name.
    #[must_use]
    pub fn new(pod: PodRef) -> Self {
        Self {
            hostname: pod.name.to_string(),
            pod,
            attempt: 0,
            host_network: false,
            host_ipc: false,
            ports: Vec::new(),
            sysctls: Vec::new(),
            sole_container: None,
            runtime: None,
            host_users: false,
        }
    }
}

/// Identifies one run of a pod's container.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Container {
    /// The pod that the container belongs to.
    pub pod: PodRef,
    /// Its name in the pod.
    pub name: Arc<str>,
    /// The number of earlier starts of this container in this pod.
    pub attempt: u32,
}

/// One container of a pod, ready to be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerSpec {
    /// The container's pod, name and attempt number.
    pub container: Container,
    /// The sandbox that it joins.
    pub sandbox: SandboxId,
    /// The image, by name or id; it must be on this machine.
    pub image: String,
    /// Replaces the image's entrypoint and discards the image's arguments (Kubernetes' `command`).
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's arguments (Kubernetes' `args`).
    pub args: Option<Vec<String>>,
    /// The environment, in order; later entries win.
    pub env: Vec<(String, String)>,
    /// Replaces the image's working directory.
    pub working_dir: Option<String>,
    /// Overrides the image's stop signal, for example with `SIGUSR1`.
    pub stop_signal: Option<String>,
    /// The grace period when the runtime itself stops the container, as at its own shutdown.
    pub stop_timeout: Option<std::time::Duration>,
    /// Whether an OOM kill of one process ends all of them, where the kernel can do that.
    pub oom_group: bool,
    /// The host paths and volumes to mount.
    pub mounts: Vec<Mount>,
    /// The host devices assigned exclusively to the container.
    pub devices: Vec<Device>,
    /// The resource limits.
    pub resources: Resources,
    /// The user, capabilities and security profiles.
    pub security: Security,
    /// Replaces the image's `USER`. The IDs in `security` take precedence.
    pub default_user: Option<String>,
    /// Run Docker's init process as PID 1.
    pub init: bool,
    /// The soft and the hard value of process limits, by name.
    pub ulimits: std::collections::BTreeMap<String, (i64, i64)>,
    /// The PID namespace to use.
    pub processes: Shared,
    /// See [`SandboxSpec::runtime`].
    pub runtime: Option<String>,
    /// See [`SandboxSpec::host_users`].
    pub host_users: bool,
    /// Allocate a terminal. This merges stdout and stderr.
    pub tty: bool,
    /// Its standard input.
    pub stdin: Stdin,
    /// Keep its streams from its start; see [`super::Runtime::take_streams`].
    pub is_attached: bool,
    /// A hash of the container's definition, stored as a label. If it changes, the container is replaced.
    pub spec_hash: String,
}

impl ContainerSpec {
    /// A container with the image's defaults and no resource limits.
    #[must_use]
    pub fn new(container: Container, sandbox: SandboxId, image: impl Into<String>) -> Self {
        Self {
            container,
            sandbox,
            image: image.into(),
            entrypoint: None,
            args: None,
            env: Vec::new(),
            working_dir: None,
            stop_signal: None,
            stop_timeout: None,
            oom_group: false,
            mounts: Vec::new(),
            devices: Vec::new(),
            resources: Resources::default(),
            security: Security::default(),
            default_user: None,
            init: false,
            ulimits: std::collections::BTreeMap::new(),
            processes: Shared::Nothing,
            runtime: None,
            host_users: false,
            tty: false,
            stdin: Stdin::Closed,
            is_attached: false,
            spec_hash: String::new(),
        }
    }
}

/// The standard input of a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stdin {
    /// Not connected.
    #[default]
    Closed,
    /// Stays open while clients attach and detach.
    Open,
    /// Closes when the first attached client disconnects.
    Once,
}

/// Which kernel namespace a container uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Shared {
    /// A private namespace.
    #[default]
    Nothing,
    /// The namespace shared by the pod's containers.
    Pod,
    /// The namespace of one other container in the pod.
    Container(ContainerId),
    /// The host's namespace.
    Host,
}

/// A host path or volume that is mounted into a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The path on this machine; it must exist.
    pub source: PathBuf,
    /// The path in the container.
    pub target: String,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// The mount propagation mode.
    pub propagation: Propagation,
    /// If set, `source` is the name of a Docker volume, which this driver creates if it is missing.
    pub driver: Option<Driver>,
}

/// A Docker volume driver and its options.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Driver {
    /// The driver's name.
    pub name: String,
    /// The options for creating a volume.
    pub options: Vec<(String, String)>,
}

impl Mount {
    /// A writable bind mount without propagation.
    #[must_use]
    pub fn new(source: PathBuf, target: impl Into<String>) -> Self {
        Self {
            source,
            target: target.into(),
            read_only: false,
            propagation: Propagation::None,
            driver: None,
        }
    }
}

/// Mount propagation: which side sees mounts that are created below the path while the container runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Propagation {
    /// New mounts are not propagated.
    #[default]
    None,
    /// The container sees the host's new mounts.
    HostToContainer,
    /// The container and the host see each other's new mounts.
    Bidirectional,
}

/// The resource limits of a container. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    /// The relative weight under CPU contention; `None` for that of any Docker container.
    pub cpu_shares: Option<u64>,
    /// CPU time per 100 ms period, in microseconds; 50,000 is half a core.
    pub cpu_quota_micros: Option<u64>,
    /// The limit for memory plus swap, in bytes. Exceeding it triggers the OOM killer.
    pub memory_bytes: Option<u64>,
    /// Number of processes and threads.
    pub pids: Option<u64>,
    /// The OOM score adjustment, from -1000 (killed last) to 1000 (killed first).
    pub oom_score_adj: Option<i32>,
}

impl Resources {
    /// Keeps only the limits that can be changed on a running container.
    #[must_use]
    pub const fn changeable(self) -> Self {
        Self { pids: None, oom_score_adj: None, ..self }
    }
}

/// The user, capabilities and security profiles of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    /// The numeric user; the image's if `None`.
    pub run_as_user: Option<i64>,
    /// The numeric primary group; the image's if `None`.
    pub run_as_group: Option<i64>,
    /// Additional group IDs.
    pub supplemental_groups: Vec<i64>,
    /// Grant all privileges of root on the host.
    pub privileged: bool,
    /// Capabilities to add, such as `NET_ADMIN`.
    pub add_capabilities: Vec<String>,
    /// Capabilities to drop, or `ALL`.
    pub drop_capabilities: Vec<String>,
    /// Make the container's own file system read-only.
    pub read_only_root: bool,
    /// Prevent gaining privileges through setuid programs.
    pub no_new_privileges: bool,
    /// The seccomp profile. A custom one holds the profile's JSON text.
    pub seccomp: Profile,
    /// The AppArmor profile. A custom one holds the name of a profile that must already be loaded.
    pub app_armor: Profile,
    /// Parts of the SELinux label, such as `level:s0:c1`. Ignored on hosts without SELinux.
    pub selinux: Vec<String>,
    /// Expose the parts of `/proc` that are normally masked or read-only.
    pub all_of_proc: bool,
}

/// A seccomp or AppArmor profile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Profile {
    /// Docker's default profile.
    #[default]
    Engine,
    /// No confinement.
    Unconfined,
    /// A custom profile.
    Custom(String),
}

/// A name and password for a registry.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The user name.
    pub username: String,
    /// The password or token.
    pub password: String,
    /// The registry's address.
    pub server: String,
}

/// Shows only the registry, because this output is logged and some registries take a token as the user name.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", self.server)
    }
}

#[cfg(test)]
mod tests {
    use super::Credentials;

    #[test]
    fn debug_output_of_credentials_omits_the_user_name_and_the_password() {
        let credentials = Credentials {
            username: "token-as-user".to_owned(),
            password: "hunter2".to_owned(),
            server: "registry.example".to_owned(),
        };
        assert_eq!(format!("{credentials:?}"), "Credentials(registry.example)");
        assert_eq!(format!("{credentials:#?}"), "Credentials(registry.example)");
    }
}
