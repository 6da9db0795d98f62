//! Converts Docker's description of the machine.

use bollard::models::{SystemInfo, SystemInfoCgroupVersionEnum};

use crate::runtime::RuntimeInfo;

pub(super) fn runtime_info(info: SystemInfo) -> RuntimeInfo {
    // Each option looks like `name=seccomp,profile=default`.
    let security = info.security_options.unwrap_or_default().into_iter().filter_map(|option| {
        let name = option.strip_prefix("name=")?;
        Some(name.split(',').next()?.to_owned())
    });
    RuntimeInfo {
        security: security.collect(),
        has_live_restore: info.live_restore_enabled == Some(true),
        version: info.server_version.unwrap_or_default(),
        runtime_name: "docker".to_owned(),
        handlers: info.runtimes.unwrap_or_default().into_keys().collect(),
        os: info.os_type.unwrap_or_default(),
        os_image: info.operating_system.unwrap_or_default(),
        arch: go_arch(info.architecture.unwrap_or_default()),
        kernel: info.kernel_version.unwrap_or_default(),
        cpus: u32::try_from(info.ncpu.unwrap_or_default()).unwrap_or_default(),
        memory_bytes: u64::try_from(info.mem_total.unwrap_or_default()).unwrap_or_default(),
        cgroup_version: match info.cgroup_version {
            Some(SystemInfoCgroupVersionEnum::_2) => 2,
            Some(SystemInfoCgroupVersionEnum::_1 | SystemInfoCgroupVersionEnum::EMPTY) | None => 1,
        },
    }
}

/// Converts the kernel's architecture name from `/info` to Go's, which node labels and image platforms use.
fn go_arch(uname: String) -> String {
    match uname.as_str() {
        "x86_64" => "amd64".to_owned(),
        "aarch64" => "arm64".to_owned(),
        _ => uname,
    }
}
