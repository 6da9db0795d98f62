//! The controls of the `baseline` level, which blocks known privilege escalations.

use serde_json::Value;
use skiff_objects::SecurityContext;

use super::Violation;
use crate::policy::pod_security::inspect::{Pod, named, other_than, plural, quote, strings};

pub(super) fn app_armor(pod: &Pod<'_>) -> Option<Violation> {
    const ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";
    let found = pod.contexts(|context| {
        let profile = context.app_armor_profile().type_json();
        other_than(profile, &["RuntimeDefault", "Localhost"])
    });
    let is_allowed = |profile: &str| {
        matches!(profile, "" | "runtime/default") || profile.starts_with("localhost/")
    };
    let annotations: Vec<String> = pod
        .annotations
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(key, _)| key.starts_with(ANNOTATION))
        .filter_map(|(key, profile)| Some((key, profile.as_str()?)))
        .filter(|(_, profile)| !is_allowed(profile))
        .map(|(key, profile)| format!("{key}={profile:?}"))
        .collect();
    let mut by = Vec::new();
    if !found.is_empty() {
        by.push(found.by());
    }
    if !annotations.is_empty() {
        by.push(plural("annotation", annotations.len()));
    }
    let profiles: Vec<&String> = found.what.iter().chain(&annotations).collect();
    (!by.is_empty()).then(|| {
        let reason = plural("forbidden AppArmor profile", profiles.len());
        let (by, profiles) = (by.join(" and "), quote(&profiles));
        let detail = format!("{by} must not set AppArmor profile type to {profiles}");
        Violation::new(reason, detail)
    })
}

pub(super) fn capabilities(pod: &Pod<'_>) -> Option<Violation> {
    const DEFAULT: [&str; 13] = [
        "AUDIT_WRITE",
        "CHOWN",
        "DAC_OVERRIDE",
        "FOWNER",
        "FSETID",
        "KILL",
        "MKNOD",
        "NET_BIND_SERVICE",
        "SETFCAP",
        "SETGID",
        "SETPCAP",
        "SETUID",
        "SYS_CHROOT",
    ];
    let detail = added_capabilities(pod, &DEFAULT)?;
    Some(Violation::new("non-default capabilities", detail))
}

/// Describes the containers that add capabilities outside `allowed`, if there are any.
pub(super) fn added_capabilities(pod: &Pod<'_>, allowed: &[&str]) -> Option<String> {
    let found = pod.containers(|container| {
        let added = strings(container.security_context().capabilities().add());
        added.filter(|name| !allowed.contains(name)).map(str::to_owned).collect()
    });
    let (by, names) = (found.by(), found.quoted());
    (!found.is_empty())
        .then(|| format!("{by} must not include {names} in securityContext.capabilities.add"))
}

pub(super) fn host_namespaces(pod: &Pod<'_>) -> Option<Violation> {
    let shared: Vec<String> = ["hostNetwork", "hostPID", "hostIPC"]
        .into_iter()
        .filter(|name| pod.spec[*name] == true)
        .map(|name| format!("{name}=true"))
        .collect();
    (!shared.is_empty()).then(|| Violation::new("host namespaces", shared.join(", ")))
}

pub(super) fn host_paths(pod: &Pod<'_>) -> Option<Violation> {
    let volumes = pod.spec.volumes().iter().filter(|volume| volume.has_host_path());
    let names: Vec<&str> = volumes.filter_map(|volume| volume.name_opt()).collect();
    (!names.is_empty()).then(|| Violation::new("hostPath volumes", named("volume", &names)))
}

pub(super) fn host_ports(pod: &Pod<'_>) -> Option<Violation> {
    let found = pod.containers(|container| {
        let ports = container
            .ports()
            .iter()
            .filter_map(|port| port.host_port_json().as_u64())
            .filter(|port| *port != 0);
        ports.map(|port| port.to_string()).collect()
    });
    Violation::by(&found, "hostPort", |by, _| {
        let ports: Vec<&str> = found.what.iter().map(String::as_str).collect();
        let what = plural("hostPort", ports.len());
        format!("{by} {} {what} {}", found.use_(), ports.join(", "))
    })
}

pub(super) fn probed_hosts(pod: &Pod<'_>) -> Option<Violation> {
    let found = pod.containers(|container| {
        let probes = ["livenessProbe", "readinessProbe", "startupProbe"];
        let probes = probes.iter().map(|name| &container[*name]);
        let hooks = ["postStart", "preStop"];
        let hooks = hooks.iter().map(|name| &container.lifecycle()[*name]);
        let hosts = probes.chain(hooks).flat_map(|asked| {
            ["httpGet", "tcpSocket"].map(|way| other_than(&asked[way]["host"], &[""]))
        });
        hosts.flatten().collect()
    });
    Violation::by(&found, "probe or lifecycle host", |by, hosts| {
        let what = plural("probe or lifecycle host", found.what.len());
        format!("{by} {} {what} {hosts}", found.use_())
    })
}

pub(super) fn privileged(pod: &Pod<'_>) -> Option<Violation> {
    let found =
        pod.containers(|container| is(container.security_context().privileged_json(), true));
    Violation::by(&found, "privileged", |by, _| {
        format!("{by} must not set securityContext.privileged=true")
    })
}

pub(super) fn proc_mount(pod: &Pod<'_>) -> Option<Violation> {
    let found = pod.containers(|container| {
        other_than(container.security_context().proc_mount_json(), &["Default"])
    });
    Violation::by(&found, "procMount", |by, types| {
        format!("{by} must not set securityContext.procMount to {types}")
    })
}

pub(super) fn se_linux(pod: &Pod<'_>) -> Option<Violation> {
    let types = |context: &SecurityContext| {
        let mut allowed = vec!["", "container_t", "container_init_t", "container_kvm_t"];
        if pod.minor >= 31 {
            allowed.push("container_engine_t");
        }
        other_than(context.se_linux_options().type_json(), &allowed)
    };
    let given = |context: &SecurityContext, name: &str| {
        other_than(&context.se_linux_options()[name], &[""])
    };
    let found = pod.contexts(|context| {
        let others = ["user", "role"].map(|name| given(context, name));
        others.into_iter().flatten().chain(types(context)).collect()
    });
    Violation::by(&found, "seLinuxOptions", |by, _| {
        let types = pod.contexts(types);
        let mut what = Vec::new();
        if !types.is_empty() {
            let word = plural("type", types.what.len());
            what.push(format!("{word} {}", types.quoted()));
        }
        for name in ["user", "role"] {
            if !pod.contexts(|context| given(context, name)).is_empty() {
                what.push(format!("{name} may not be set"));
            }
        }
        let what = what.join("; ");
        format!("{by} set forbidden securityContext.seLinuxOptions: {what}")
    })
}

/// Rejects seccomp profile types other than `RuntimeDefault` and `Localhost`.
pub(super) fn seccomp(pod: &Pod<'_>) -> Option<Violation> {
    let found = pod.contexts(|context| {
        let profile = context.seccomp_profile().type_json();
        other_than(profile, &["RuntimeDefault", "Localhost"])
    });
    Violation::by(&found, "seccompProfile", |by, types| {
        format!("{by} must not set securityContext.seccompProfile.type to {types}")
    })
}

pub(super) fn sysctls(pod: &Pod<'_>) -> Option<Violation> {
    /// The safe (pod-isolated) sysctls, each with the minor version that first allowed it.
    const SAFE: [(&str, u16); 14] = [
        ("kernel.shm_rmid_forced", 0),
        ("net.ipv4.ip_local_port_range", 0),
        ("net.ipv4.tcp_syncookies", 0),
        ("net.ipv4.ping_group_range", 0),
        ("net.ipv4.ip_unprivileged_port_start", 0),
        ("net.ipv4.ip_local_reserved_ports", 27),
        ("net.ipv4.tcp_keepalive_time", 29),
        ("net.ipv4.tcp_fin_timeout", 29),
        ("net.ipv4.tcp_keepalive_intvl", 29),
        ("net.ipv4.tcp_keepalive_probes", 29),
        ("net.ipv4.tcp_rmem", 32),
        ("net.ipv4.tcp_wmem", 32),
        ("net.ipv4.tcp_slow_start_after_idle", 37),
        ("net.ipv4.tcp_notsent_lowat", 37),
    ];
    let is_safe =
        |name: &str| SAFE.iter().any(|(safe, since)| *safe == name && *since <= pod.minor);
    let names: Vec<&str> = pod
        .spec
        .security_context()
        .sysctls()
        .iter()
        .filter_map(|sysctl| sysctl.name_opt())
        .filter(|name| !is_safe(name))
        .collect();
    (!names.is_empty()).then(|| Violation::new("forbidden sysctls", names.join(", ")))
}

pub(super) fn host_process(pod: &Pod<'_>) -> Option<Violation> {
    let found = pod.contexts(|context| is(context.windows_options().host_process_json(), true));
    Violation::by(&found, "hostProcess", |by, _| {
        format!("{by} must not set securityContext.windowsOptions.hostProcess=true")
    })
}

/// The forbidden values that a check found: `value` if it equals `bad`, otherwise none.
pub(super) fn is(value: &Value, bad: impl Into<Value>) -> Vec<String> {
    let is_bad = *value == bad.into();
    is_bad.then(|| value.to_string()).into_iter().collect()
}
