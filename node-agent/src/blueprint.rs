//! From a pod's spec to what the runtime is asked for. Pure: everything that had to be looked up
//! comes as an argument.

mod limits;
mod security;

use std::sync::Arc;

use skiff_api::k8s_openapi::api::core::v1::{Container as WireContainer, ContainerPort, PodSpec};

pub use limits::resources;
pub use security::{SecurityError, seccomp_file, security};

use crate::allowance::Allowance;
use crate::devices::Device;
use crate::env::expand;
use crate::fields::Place;
use crate::hosts::hostname;
use crate::pod::DesiredPod;
use crate::report::qos;
use crate::runtime::{
    Container, ContainerSpec, ImageInfo, Mount, PortMapping, Protocol, Resources, SandboxId,
    SandboxSpec, Shared, Stdin,
};

/// What had to be found out before a container can be made.
#[derive(Clone, Debug)]
pub struct Found<'a> {
    /// The sandbox that it joins.
    pub sandbox: &'a SandboxId,
    /// Its environment.
    pub env: Vec<(String, String)>,
    /// Its volumes.
    pub mounts: Vec<Mount>,
    /// Its image.
    pub image: &'a ImageInfo,
    /// The node.
    pub place: &'a Place,
    /// What it may have of the node.
    pub allowance: &'a Allowance,
    /// The text of the seccomp profile that it names; see [`seccomp_file`].
    pub seccomp: Option<String>,
    /// What it has for itself.
    pub devices: Vec<Device>,
}

/// A pod's sandbox.
#[must_use]
pub fn sandbox(pod: &DesiredPod, attempt: u32) -> SandboxSpec {
    let spec = pod.spec();
    SandboxSpec {
        attempt,
        hostname: hostname(pod),
        host_network: pod.host_network(),
        host_ipc: spec.host_ipc == Some(true),
        ports: if pod.host_network() {
            Vec::new()
        } else {
            ports(pod)
        },
        sysctls: sysctls(&spec),
        runtime: spec.runtime_class_name.clone(),
        host_users: host_users(&spec),
        ..SandboxSpec::new(pod.pod.clone())
    }
}

/// Whether a pod has the users of the machine: it says so, or uses something else of the machine that
/// the engine gives only together with them.
fn host_users(spec: &PodSpec) -> bool {
    let on = |flag: Option<bool>| flag == Some(true);
    let inits = spec.init_containers.iter().flatten();
    let mut contexts = spec
        .containers
        .iter()
        .chain(inits)
        .flat_map(|one| &one.security_context);
    on(spec.host_users)
        || on(spec.host_network)
        || on(spec.host_pid)
        || on(spec.host_ipc)
        || contexts.any(|context| on(context.privileged))
}

/// The settings of the kernel that a pod wants.
fn sysctls(spec: &PodSpec) -> Vec<(String, String)> {
    let context = spec.security_context.iter();
    let all = context.flat_map(|context| context.sysctls.iter().flatten());
    // The kernel's own spelling has slashes where the Engine wants dots.
    all.map(|sysctl| (sysctl.name.replace('/', "."), sysctl.value.clone()))
        .collect()
}

/// Whose processes the containers of a pod see.
fn processes(spec: &PodSpec) -> Shared {
    match (spec.host_pid, spec.share_process_namespace) {
        (Some(true), _) => Shared::Host,
        (_, Some(true)) => Shared::Pod,
        (_, Some(false) | None) => Shared::Nothing,
    }
}

/// A container, ready to be created.
///
/// # Errors
/// [`SecurityError`] if the image would run as root though the pod forbids it.
pub fn container(
    pod: &DesiredPod,
    wire: &WireContainer,
    attempt: u32,
    found: Found<'_>,
) -> Result<ContainerSpec, SecurityError> {
    let spec = pod.spec();
    let id = Container {
        pod: pod.pod.clone(),
        name: wire.name.as_str().into(),
        attempt,
    };
    let words = |list: &Option<Vec<String>>| {
        let list = list.as_ref().filter(|list| !list.is_empty())?;
        Some(expand(list, &found.env))
    };
    let image = wire.image.clone().unwrap_or_default();
    Ok(ContainerSpec {
        entrypoint: words(&wire.command),
        args: words(&wire.args),
        working_dir: wire.working_dir.clone().filter(|dir| !dir.is_empty()),
        stop_signal: wire
            .lifecycle
            .as_ref()
            .and_then(|lifecycle| lifecycle.stop_signal.clone()),
        resources: Resources {
            pids: found.allowance.grants.pids_limit.0,
            ..resources(
                wire,
                spec.resources.as_ref(),
                qos::class(&spec),
                found.place.memory_bytes,
            )
        },
        security: security(&spec, wire, found.image, found.seccomp)?,
        processes: processes(&spec),
        runtime: spec.runtime_class_name.clone(),
        host_users: host_users(&spec),
        tty: wire.tty.unwrap_or(false),
        stdin: match (wire.stdin, wire.stdin_once) {
            (Some(true), Some(true)) => Stdin::Once,
            (Some(true), _) => Stdin::Open,
            (Some(false) | None, _) => Stdin::Closed,
        },
        spec_hash: pod
            .part(&wire.name)
            .map(|part| part.hash.to_string())
            .unwrap_or_default(),
        env: found.env,
        mounts: found.mounts,
        devices: found.devices,
        ..ContainerSpec::new(id, SandboxId(Arc::clone(&found.sandbox.0)), image)
    })
}

fn ports(pod: &DesiredPod) -> Vec<PortMapping> {
    let all = pod
        .containers()
        .flat_map(|container| container.ports.iter().flatten());
    all.filter_map(port).collect()
}

fn port(port: &ContainerPort) -> Option<PortMapping> {
    Some(PortMapping {
        host_ip: port.host_ip.as_deref().and_then(|ip| ip.parse().ok()),
        host_port: u16::try_from(port.host_port?)
            .ok()
            .filter(|port| *port != 0)?,
        container_port: u16::try_from(port.container_port).ok()?,
        protocol: match port.protocol.as_deref() {
            Some("UDP") => Protocol::Udp,
            Some("SCTP") => Protocol::Sctp,
            _ => Protocol::Tcp,
        },
    })
}
