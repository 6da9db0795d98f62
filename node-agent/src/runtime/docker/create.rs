//! Converts sandbox and container specs to the body of Docker's `POST /containers/create`. Pure.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use bollard::models::{
    ContainerCreateBody, DeviceMapping, DeviceRequest, EndpointIpamConfig, EndpointSettings,
    HealthConfig, HostConfig, HostConfigLogConfig, Mount as EngineMount, MountBindOptions,
    MountBindOptionsPropagationEnum, MountType, NetworkingConfig, ResourcesUlimits, RestartPolicy,
    RestartPolicyNameEnum,
};

use super::names::{Deferral, Owner, devices_label};
use super::pause::PAUSE_IMAGE;
use crate::host::devices::{Device, HostDevice};
use crate::runtime::{
    CPU_PERIOD_MICROS, ContainerSpec, Profile, Propagation, Resources, RuntimeError,
    RuntimeOperation, SandboxSpec, Security, Shared, Stdin,
};

/// The label of a container with [`ContainerSpec::oom_group`], for which Docker has no setting.
pub(super) const OOM_GROUP: &str = "io.skiff.oom-group";
/// Size at which a log file is rotated.
const LOG_FILE_SIZE: &str = "10m";

/// The smallest CPU quota that the kernel accepts.
const CPU_QUOTA_MICROS_MIN: i64 = 1_000;

/// The request body for a sandbox. `network` is the Docker ID of the pod network, or `None` for the host network.
pub(super) fn sandbox(
    owner: &Owner,
    spec: &SandboxSpec,
    network: Option<&str>,
) -> ContainerCreateBody {
    let on_pod_network = network.is_some();
    let host = HostConfig {
        network_mode: Some(network.unwrap_or("host").to_owned()),
        ipc_mode: Some(if spec.host_ipc { "host" } else { "shareable" }.to_owned()),
        sysctls: some(spec.sysctls.iter().cloned().collect()),
        cap_drop: Some(vec!["ALL".to_owned()]),
        security_opt: Some(vec!["no-new-privileges".to_owned()]),
        readonly_rootfs: Some(true),
        log_config: Some(HostConfigLogConfig { typ: Some("none".to_owned()), config: None }),
        restart_policy: Some(never_restart()),
        runtime: spec.runtime.clone(),
        userns_mode: users(spec.host_users),
        ..HostConfig::default()
    };
    ContainerCreateBody {
        image: Some(PAUSE_IMAGE.to_owned()),
        hostname: on_pod_network.then(|| spec.hostname.clone()),
        labels: Some(owner.sandbox_labels(&spec.pod, spec.attempt)),
        host_config: Some(host),
        ..ContainerCreateBody::default()
    }
}

/// The request body for a container. It shares its sandbox's network, host name and IPC namespace.
///
/// # Errors
/// [`RuntimeError::Refused`] if the spec cannot be expressed in Docker's API.
pub(super) fn container(
    owner: &Owner,
    spec: &ContainerSpec,
) -> Result<ContainerCreateBody, RuntimeError> {
    let mounts: Result<Vec<_>, _> = spec.mounts.iter().map(mount).collect();
    let mut host = HostConfig {
        network_mode: Some(format!("container:{}", spec.sandbox)),
        mounts: some(mounts?),
        log_config: Some(json_file_log()),
        restart_policy: Some(never_restart()),
        pid_mode: shared(&spec.processes, spec),
        // Sharing the IPC namespace also shares the sandbox's `/dev/shm`.
        ipc_mode: shared(&Shared::Pod, spec),
        runtime: spec.runtime.clone(),
        userns_mode: users(spec.host_users),
        init: spec.init.then_some(true),
        ulimits: some(spec.ulimits.iter().map(ulimit).collect()),
        ..limits(&spec.resources)
    };
    for device in &spec.devices {
        add_device(&mut host, device);
    }
    let mut labels = owner.container_labels(&spec.container, &spec.sandbox, &spec.spec_hash);
    labels.extend([devices_label(&spec.devices)]);
    if spec.oom_group {
        labels.insert(OOM_GROUP.to_owned(), String::new());
    }
    let env = spec.env.iter().map(|(key, value)| format!("{key}={value}"));
    secure(&mut host, &spec.security);
    Ok(ContainerCreateBody {
        image: Some(spec.image.clone()),
        entrypoint: spec.entrypoint.clone(),
        cmd: spec.args.clone(),
        env: some(env.collect()),
        working_dir: spec.working_dir.clone(),
        user: user(spec),
        tty: Some(spec.tty),
        open_stdin: Some(spec.stdin != Stdin::Closed),
        stdin_once: Some(spec.stdin == Stdin::Once),
        stop_signal: spec.stop_signal.clone(),
        stop_timeout: spec.stop_timeout.map(|limit| signed(limit.as_secs())),
        healthcheck: Some(no_healthcheck()),
        labels: Some(labels),
        host_config: Some(host),
        ..ContainerCreateBody::default()
    })
}

/// Changes a sandbox's body to that of a deferred sandbox.
pub(super) fn defer(body: &mut ContainerCreateBody, network: &str, deferral: &Deferral) {
    hold_namespaces(body, network, deferral.address);
    let labels = body.labels.get_or_insert_default();
    labels.extend(deferral.labels());
}

/// Gives a container its own namespaces, which others can join, and a fixed address on the pod network.
pub(super) fn hold_namespaces(body: &mut ContainerCreateBody, network: &str, address: Ipv4Addr) {
    let endpoint = EndpointSettings {
        ipam_config: Some(EndpointIpamConfig {
            ipv4_address: Some(address.to_string()),
            ..EndpointIpamConfig::default()
        }),
        ..EndpointSettings::default()
    };
    body.networking_config = Some(NetworkingConfig {
        endpoints_config: Some(HashMap::from([(network.to_owned(), endpoint)])),
    });
    let host = body.host_config.get_or_insert_default();
    host.network_mode = Some(network.to_owned());
    host.ipc_mode = Some("shareable".to_owned());
}

/// Makes a container join the namespaces of the container `holder` instead of its sandbox's.
pub(super) fn join(body: &mut ContainerCreateBody, holder: &str) {
    let host = body.host_config.get_or_insert_default();
    host.network_mode = Some(format!("container:{holder}"));
    host.ipc_mode.clone_from(&host.network_mode);
}

fn ulimit((name, (soft, hard)): (&String, &(i64, i64))) -> ResourcesUlimits {
    ResourcesUlimits { name: Some(name.clone()), soft: Some(*soft), hard: Some(*hard) }
}

fn add_device(host: &mut HostConfig, device: &Device) {
    match &device.part {
        HostDevice::Path(path) => {
            let path = Some(path.display().to_string());
            let mapping = DeviceMapping {
                path_on_host: path.clone(),
                path_in_container: path,
                cgroup_permissions: Some("rwm".to_owned()),
            };
            host.devices.get_or_insert_default().push(mapping);
        }
        HostDevice::Gpu(id) => {
            let request = DeviceRequest {
                device_ids: Some(vec![id.clone()]),
                capabilities: Some(vec![vec!["gpu".to_owned()]]),
                ..DeviceRequest::default()
            };
            host.device_requests.get_or_insert_default().push(request);
        }
    }
}

/// A `HostConfig` with only the resource limits set.
pub(super) fn limits(resources: &Resources) -> HostConfig {
    let quota = resources.cpu_quota_micros;
    let memory = resources.memory_bytes.map(signed);
    HostConfig {
        cpu_shares: resources.cpu_shares.map(signed),
        cpu_period: quota.map(|_| CPU_PERIOD_MICROS.into()),
        cpu_quota: quota.map(|quota| signed(quota).max(CPU_QUOTA_MICROS_MIN)),
        memory,
        // This limit is memory plus swap. Setting it to the memory limit disables swap, as in Kubernetes.
        memory_swap: memory,
        pids_limit: resources.pids.map(signed),
        oom_score_adj: resources.oom_score_adj.map(i64::from),
        ..HostConfig::default()
    }
}

fn secure(host: &mut HostConfig, security: &Security) {
    host.privileged = Some(security.privileged);
    host.readonly_rootfs = Some(security.read_only_root);
    host.cap_add = some(security.add_capabilities.clone());
    host.cap_drop = some(security.drop_capabilities.clone());
    let groups = security.supplemental_groups.iter();
    host.group_add = some(groups.map(ToString::to_string).collect());
    let rights = security.no_new_privileges.then(|| "no-new-privileges".to_owned());
    let labels = security.selinux.iter().map(|part| format!("label={part}"));
    let profiles = [("seccomp", &security.seccomp), ("apparmor", &security.app_armor)];
    let profiles = profiles.into_iter().filter_map(|(name, profile)| match profile {
        Profile::Engine => None,
        Profile::Unconfined => Some(format!("{name}=unconfined")),
        Profile::Custom(profile) => Some(format!("{name}={profile}")),
    });
    host.security_opt = some(rights.into_iter().chain(profiles).chain(labels).collect());
    if security.all_of_proc {
        // The lists must be present and empty. If they were omitted, Docker would apply its defaults.
        host.masked_paths = Some(Vec::new());
        host.readonly_paths = Some(Vec::new());
    }
}

/// Docker's mode string for a shared namespace. `None` gives the container a private one.
fn shared(with: &Shared, spec: &ContainerSpec) -> Option<String> {
    match with {
        Shared::Nothing => None,
        Shared::Pod => Some(format!("container:{}", spec.sandbox)),
        Shared::Container(id) => Some(format!("container:{id}")),
        Shared::Host => Some("host".to_owned()),
    }
}

fn users(of_host: bool) -> Option<String> {
    of_host.then(|| "host".to_owned())
}

/// Docker's user string: `USER` or `USER:GROUP`. With only a group it is `:GROUP`, and the caller prepends the image's
/// user.
fn user(spec: &ContainerSpec) -> Option<String> {
    let user = spec
        .security
        .run_as_user
        .map(|user| user.to_string())
        .or_else(|| spec.default_user.clone());
    match spec.security.run_as_group {
        Some(group) => {
            let user = user.as_deref().and_then(|user| user.split(':').next());
            Some(format!("{}:{group}", user.unwrap_or_default()))
        }
        None => user,
    }
}

/// Whether processes on this machine can get a negative OOM score. That needs `CAP_SYS_RESOURCE`, which some virtual
/// machines withhold. Without it, Docker fails to start the container.
pub(super) fn can_lower_oom_scores() -> bool {
    const CAP_SYS_RESOURCE: u64 = 1 << 24;
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let bounding = status.lines().find_map(|line| line.strip_prefix("CapBnd:"));
    let bounding = bounding.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok());
    bounding.is_none_or(|set| set & CAP_SYS_RESOURCE != 0)
}

fn mount(mount: &crate::runtime::Mount) -> Result<EngineMount, RuntimeError> {
    let source = mount.source.to_str().ok_or_else(|| RuntimeError::Refused {
        step: RuntimeOperation::CreateContainer,
        message: format!("the mount source {} is not UTF-8", mount.source.display()),
    })?;
    // Keep submounts writable, as Kubernetes does: since Docker 25, a read-only mount is recursive by default. For
    // `recursiveReadOnly`, the agent has already made the submounts of `source` read-only.
    let non_recursive = (mount.read_only && mount.driver.is_none()).then_some(true);
    let bind = MountBindOptions {
        propagation: propagation(mount.propagation),
        read_only_non_recursive: non_recursive,
        ..MountBindOptions::default()
    };
    Ok(EngineMount {
        // Use `Mounts` rather than `Binds`, so that a missing source is an error instead of being created.
        typ: Some(if mount.driver.is_some() { MountType::VOLUME } else { MountType::BIND }),
        volume_options: mount.driver.as_ref().map(super::volume::options),
        source: Some(source.to_owned()),
        target: Some(mount.target.clone()),
        read_only: Some(mount.read_only),
        bind_options: Some(bind).filter(|bind| *bind != MountBindOptions::default()),
        ..EngineMount::default()
    })
}

/// Docker's propagation mode. `None` leaves Docker's default, which is no propagation.
const fn propagation(wanted: Propagation) -> Option<MountBindOptionsPropagationEnum> {
    match wanted {
        Propagation::None => None,
        Propagation::HostToContainer => Some(MountBindOptionsPropagationEnum::RSLAVE),
        Propagation::Bidirectional => Some(MountBindOptionsPropagationEnum::RSHARED),
    }
}

/// Forces uncompressed `json-file` logs, which [`super::logs`] can read, whatever the daemon's defaults are.
fn json_file_log() -> HostConfigLogConfig {
    let files = super::log_paths::FILES.to_string();
    let config = [("max-size", LOG_FILE_SIZE), ("max-file", &files), ("compress", "false")];
    let config = config.map(|(key, value)| (key.to_owned(), value.to_owned()));
    HostConfigLogConfig { typ: Some("json-file".to_owned()), config: Some(HashMap::from(config)) }
}

/// Disables the image's health check. The pod's probes determine health.
fn no_healthcheck() -> HealthConfig {
    HealthConfig { test: Some(vec!["NONE".to_owned()]), ..HealthConfig::default() }
}

/// Disables Docker's restart policy. The agent restarts containers itself, with backoff.
fn never_restart() -> RestartPolicy {
    RestartPolicy { name: Some(RestartPolicyNameEnum::NO), maximum_retry_count: None }
}

/// Converts a limit to Docker's `i64`. A larger value saturates, which is effectively unlimited.
fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// Returns `None` for an empty collection, so that it is omitted from the request.
fn some<C: IntoIterator + Default + PartialEq>(collection: C) -> Option<C> {
    (collection != C::default()).then_some(collection)
}

#[cfg(test)]
mod tests;
