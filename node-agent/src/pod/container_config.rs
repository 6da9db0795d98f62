//! Converts a pod's spec into sandbox and container configs for the runtime. Pure: the caller passes in everything that
//! needs a lookup.

mod deferral;
mod limits;
mod security;

use std::sync::Arc;

use skiff_api::k8s_openapi::api::core::v1::{Container as WireContainer, ContainerPort, PodSpec};
use skiff_node_contract::compose::Options;

pub use deferral::sole_container;
pub use limits::resources;
pub use security::{SecurityError, seccomp_file, security};

use crate::host::devices::Device;
use crate::pod::downward_api::NodeContext;
use crate::pod::env::expand;
use crate::pod::hosts::hostname;
use crate::pod::node_policy::NodePolicy;
use crate::pod::{DesiredPod, protocol, regular_containers};
use crate::runtime::{
    Container, ContainerSpec, ImageInfo, Mount, PortMapping, Resources, SandboxId, SandboxSpec,
    Shared, Stdin,
};

/// The values that must be resolved before a container can be created.
#[derive(Clone, Debug)]
pub struct ContainerInputs<'a> {
    /// The sandbox that the container joins.
    pub sandbox: &'a SandboxId,
    /// The container's environment variables.
    pub env: Vec<(String, String)>,
    /// The container's mounts.
    pub mounts: Vec<Mount>,
    /// The container's image.
    pub image: &'a ImageInfo,
    /// The node's properties.
    pub node: &'a NodeContext,
    /// The host features that the container may use.
    pub policy: &'a NodePolicy,
    /// The content of the container's seccomp profile; see [`seccomp_file`].
    pub seccomp: Option<String>,
    /// The devices allocated to the container.
    pub devices: Vec<Device>,
}

/// Builds the config of a pod's sandbox.
#[must_use]
pub fn sandbox(pod: &DesiredPod, attempt: u32) -> SandboxSpec {
    let spec = pod.spec();
    SandboxSpec {
        attempt,
        hostname: hostname(pod),
        host_network: pod.host_network(),
        host_ipc: spec.host_ipc == Some(true),
        ports: host_ports(pod),
        sysctls: sysctls(&spec),
        runtime: runtime(pod),
        host_users: host_users(&spec),
        ..SandboxSpec::new(pod.pod.clone())
    }
}

/// The Docker runtime of a pod; `None` for Docker's default.
fn runtime(pod: &DesiredPod) -> Option<String> {
    let class = pod.wire.spec.as_ref()?.runtime_class_name.as_ref();
    let class = class.filter(|name| !name.is_empty())?;
    let annotations = pod.wire.metadata.annotations.as_ref();
    let handler = annotations.and_then(|all| all.get(skiff_api::runtime_class::HANDLER));
    Some(handler.filter(|name| !name.is_empty()).unwrap_or(class).clone())
}

/// Whether a pod uses the host's user namespace: it sets `hostUsers`, or uses a host feature that Docker allows only in
/// that namespace.
fn host_users(spec: &PodSpec) -> bool {
    let on = |flag: Option<bool>| flag == Some(true);
    let mut contexts = regular_containers(spec).flat_map(|container| &container.security_context);
    on(spec.host_users)
        || on(spec.host_network)
        || on(spec.host_pid)
        || on(spec.host_ipc)
        || contexts.any(|context| on(context.privileged))
}

/// The sysctls that a pod sets.
fn sysctls(spec: &PodSpec) -> Vec<(String, String)> {
    let context = spec.security_context.iter();
    let all = context.flat_map(|context| context.sysctls.iter().flatten());
    // Sysctl names may use slashes, but Docker requires dots.
    all.map(|sysctl| (sysctl.name.replace('/', "."), sysctl.value.clone())).collect()
}

/// The PID namespace of a pod's containers.
fn processes(spec: &PodSpec) -> Shared {
    match (spec.host_pid, spec.share_process_namespace) {
        (Some(true), _) => Shared::Host,
        (_, Some(true)) => Shared::Pod,
        (_, Some(false) | None) => Shared::Nothing,
    }
}

/// Builds the config of a container.
///
/// # Errors
/// [`SecurityError`] if the security context cannot be satisfied, for example `runAsNonRoot` with a root image.
pub fn container(
    pod: &DesiredPod,
    wire: &WireContainer,
    attempt: u32,
    inputs: ContainerInputs<'_>,
) -> Result<ContainerSpec, SecurityError> {
    let spec = pod.spec();
    let id = Container { pod: pod.pod.clone(), name: wire.name.as_str().into(), attempt };
    let expand_args = |list: &Option<Vec<String>>| {
        let list = list.as_ref().filter(|list| !list.is_empty())?;
        Some(expand(list, &inputs.env))
    };
    let image = wire.image.clone().unwrap_or_default();
    let lifecycle = wire.lifecycle.as_ref();
    let options = Options::of_container(&pod.wire, &wire.name);
    let pids = [inputs.policy.grants.pids_limit.0, options.pids.filter(|pids| *pids > 0)];
    let user = options.user.filter(|user| !user.is_empty() && !user.starts_with(':'));
    let mut defaults = inputs.image.clone();
    defaults.user = user.clone().unwrap_or(defaults.user);
    Ok(ContainerSpec {
        default_user: user,
        init: options.init,
        is_attached: options.attached,
        ulimits: limits::granted(options.ulimits, wire),
        stop_timeout: Some(pod.shutdown_grace()),
        // Compose services keep Docker's behaviour.
        oom_group: !skiff_node_contract::compose::is_service(&pod.wire),
        entrypoint: expand_args(&wire.command),
        args: expand_args(&wire.args),
        working_dir: wire.working_dir.clone().filter(|dir| !dir.is_empty()),
        stop_signal: lifecycle.and_then(|lifecycle| lifecycle.stop_signal.clone()),
        resources: Resources {
            pids: pids.into_iter().flatten().min(),
            ..resources(pod, wire, inputs.node.memory_bytes)
        },
        security: security(&spec, wire, &defaults, inputs.seccomp)?,
        processes: processes(&spec),
        runtime: runtime(pod),
        host_users: host_users(&spec),
        tty: wire.tty.unwrap_or(false),
        stdin: match (wire.stdin, wire.stdin_once) {
            (Some(true), Some(true)) => Stdin::Once,
            (Some(true), _) => Stdin::Open,
            (Some(false) | None, _) => Stdin::Closed,
        },
        spec_hash: pod.part(&wire.name).map(|part| part.hash.to_string()).unwrap_or_default(),
        env: inputs.env,
        mounts: inputs.mounts,
        devices: inputs.devices,
        ..ContainerSpec::new(id, SandboxId(Arc::clone(&inputs.sandbox.0)), image)
    })
}

/// The ports of the node that lead to a pod on the pod network.
pub(crate) fn host_ports(pod: &DesiredPod) -> Vec<PortMapping> {
    if pod.host_network() {
        return Vec::new();
    }
    pod.containers()
        .flat_map(|container| container.ports.iter().flatten())
        .filter_map(port)
        .collect()
}

fn port(port: &ContainerPort) -> Option<PortMapping> {
    Some(PortMapping {
        host_ip: port.host_ip.as_deref().and_then(|ip| ip.parse().ok()),
        host_port: u16::try_from(port.host_port?).ok().filter(|port| *port != 0)?,
        container_port: u16::try_from(port.container_port).ok()?,
        protocol: protocol(port),
    })
}
