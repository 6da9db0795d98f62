//! Decides which pods can run without starting their sandbox. Pure.

use std::path::Path;
use std::sync::Arc;

use skiff_api::k8s_openapi::api::core::v1::Volume;
use skiff_node_contract::compose::is_service;

use super::processes;
use crate::pod::DesiredPod;
use crate::runtime::{Container, SandboxSpec, Shared};

/// Capabilities with which a container can configure its namespaces. It expects to find that again after a restart.
const CONFIGURING: [&str; 3] = ["ALL", "NET_ADMIN", "SYS_ADMIN"];

/// The first run of a new pod's only container, if it can hold the namespaces of `sandbox` itself.
#[must_use]
pub fn sole_container(pod: &DesiredPod, sandbox: &SandboxSpec) -> Option<Container> {
    let [part] = &*pod.parts else {
        return None;
    };
    let plain =
        SandboxSpec { hostname: sandbox.hostname.clone(), ..SandboxSpec::new(pod.pod.clone()) };
    let context = pod.container(&part.name)?.security_context.as_ref();
    let added = context.and_then(|context| context.capabilities.as_ref()?.add.as_ref());
    let configures =
        |name: &String| CONFIGURING.contains(&name.to_uppercase().trim_start_matches("CAP_"));
    // These volumes are attached once for each sandbox, which must therefore end when Docker stops the pod.
    let is_attached = |volume: &Volume| {
        volume.persistent_volume_claim.is_some()
            || volume.ephemeral.is_some()
            || volume.nfs.is_some()
    };
    // Docker lets no debug container join the IPC namespace of a container with its own `/dev/shm`.
    let mut mounts = pod.container(&part.name)?.volume_mounts.iter().flatten();
    let has_own_shm =
        mounts.any(|mount| Path::new("/").join(&mount.mount_path) == Path::new("/dev/shm"));
    let can_defer = *sandbox == plain
        && !has_own_shm
        // Docker's DNS address is redirected only after a deferred start, which is too late for a short command.
        && !(is_service(&pod.wire) && pod.runs_once(part))
        && part.attempts_known == 0
        && processes(&pod.spec()) == Shared::Nothing
        && !added.into_iter().flatten().any(configures)
        && !pod.volumes().any(is_attached);
    can_defer.then(|| Container { pod: pod.pod.clone(), name: Arc::clone(&part.name), attempt: 0 })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::pod::container_config::sandbox;

    fn is_deferred(mut spec: Value, attempt: u32) -> bool {
        if spec["containers"].is_null() {
            spec["containers"] = json!([{"name": "a"}]);
        }
        let pod =
            json!({"metadata": {"namespace": "shop", "name": "front", "uid": "u"}, "spec": spec});
        let pod = DesiredPod::read(serde_json::from_value(pod).unwrap()).unwrap();
        sole_container(&pod, &sandbox(&pod, attempt)).is_some()
    }

    #[test]
    fn only_the_first_sandbox_of_a_plain_pod_with_one_container_is_deferred() {
        let with = |field: &str, value: Value| json!({"containers": [{"name": "a", field: value}]});
        let adding = |name: &str| with("securityContext", json!({"capabilities": {"add": [name]}}));
        let plain = [
            json!({"hostname": "other"}),
            json!({"volumes": [{"name": "v", "emptyDir": {}}]}),
            with("ports", json!([{"containerPort": 80}])),
            adding("NET_BIND_SERVICE"),
        ];
        for spec in plain {
            assert!(is_deferred(spec.clone(), 0), "{spec}");
            assert!(!is_deferred(spec.clone(), 1), "{spec}");
        }
        let special = [
            json!({"containers": [{"name": "a"}, {"name": "b"}]}),
            json!({"initContainers": [{"name": "i"}]}),
            json!({"hostNetwork": true}),
            json!({"hostIPC": true}),
            json!({"shareProcessNamespace": true}),
            json!({"runtimeClassName": "gvisor"}),
            json!({"securityContext": {"sysctls": [{"name": "net.ipv4.tcp_syncookies", "value": "1"}]}}),
            json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]}),
            with("ports", json!([{"containerPort": 80, "hostPort": 80}])),
            with("securityContext", json!({"privileged": true})),
            adding("cap_net_admin"),
            with("volumeMounts", json!([{"name": "m", "mountPath": "/dev/shm/"}])),
        ];
        for spec in special {
            assert!(!is_deferred(spec.clone(), 0), "{spec}");
        }
    }
}
