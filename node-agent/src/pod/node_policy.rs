//! Decides which host features a pod may use, based on the node's configuration and Docker's capabilities. Works from
//! the pod's spec; the only I/O is reading seccomp profiles.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use skiff_api::k8s_openapi::api::core::v1::PodSpec;
use skiff_node_contract::sysctl::allows_sysctl;
use skiff_objects::Rejection;
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use tokio::sync::Mutex;

use crate::config::{AgentConfig, Grants};
use crate::runtime::RuntimeInfo;

/// Maximum size of a seccomp profile, in bytes. The profile is sent with each container; Docker's default has 12,000
/// bytes.
const PROFILE_MAX: u64 = 1 << 20;

/// The host features that this node's pods may use.
#[derive(Clone, Debug, Default)]
pub struct NodePolicy {
    /// What the node's administrator has allowed.
    pub grants: Grants,
    /// Docker's enabled security features: `apparmor`, `seccomp`, `selinux`, `userns`.
    pub security: Vec<String>,
    /// The directory of `Localhost` seccomp profiles.
    pub profiles: PathBuf,
    /// Serializes device allocation.
    pub device_lock: Arc<Mutex<()>>,
}

impl NodePolicy {
    /// Builds the policy from the agent's configuration and Docker's capabilities.
    #[must_use]
    pub fn of(config: &AgentConfig, docker: &RuntimeInfo) -> Self {
        Self {
            grants: config.grants.clone(),
            security: docker.security.clone(),
            profiles: config.data_dir.join("seccomp"),
            device_lock: Arc::default(),
        }
    }

    /// Why the node cannot run the pod, or `None` if it can. Uses Kubernetes' wording where it exists.
    #[must_use]
    pub fn refusal(&self, spec: &PodSpec) -> Option<(Rejection, String)> {
        let has = |name: &str| self.security.iter().any(|found| found == name);
        let context = spec.security_context.as_ref();
        let mut sysctls = context.into_iter().flat_map(|context| context.sysctls.iter().flatten());
        if let Some(sysctl) =
            sysctls.find(|sysctl| !allows_sysctl(&self.grants.sysctls, &sysctl.name))
        {
            let message = format!(
                "forbidden sysctl: {:?} not allowlisted; see `skiff agent --allowed-unsafe-sysctls`",
                sysctl.name
            );
            return Some((Rejection::Sysctl, message));
        }
        if spec.host_users == Some(false) && !has("userns") {
            let message = "spec.hostUsers: Docker on this node does not have user namespaces (userns-remap) enabled";
            return Some((Rejection::Field, message.into()));
        }
        let contexts =
            super::regular_containers(spec).flat_map(|container| &container.security_context);
        let own = contexts.flat_map(|context| &context.app_armor_profile);
        let mut profiles =
            own.chain(context.and_then(|context| context.app_armor_profile.as_ref()));
        if !has("apparmor") && profiles.any(|profile| profile.type_ != "Unconfined") {
            let message = "Cannot enforce AppArmor: AppArmor is not enabled on the host";
            return Some((Rejection::AppArmor, message.into()));
        }
        None
    }

    /// Reads a seccomp profile from this node. `name` must not contain `..`.
    ///
    /// # Errors
    /// The file is missing, too large or not UTF-8.
    pub async fn profile(&self, name: &str) -> io::Result<String> {
        let mut text = String::new();
        let file = File::open(self.profiles.join(name)).await?;
        file.take(PROFILE_MAX + 1).read_to_string(&mut text).await?;
        if text.len() as u64 > PROFILE_MAX {
            return Err(io::Error::other("the file is larger than 1 MiB"));
        }
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_node_policy_admits_only_supported_and_granted_settings() {
        let allowance = NodePolicy {
            grants: Grants {
                sysctls: vec!["net.core.*".into(), "kernel.msgmax".into()],
                ..Grants::default()
            },
            ..NodePolicy::default()
        };
        let sysctl =
            |name: &str| json!({"securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
        let app_armor = |kind: &str| json!({"containers": [{"name": "c", "securityContext": {"appArmorProfile": {"type": kind}}}]});
        let cases: [(&str, Value, &str); 10] = [
            ("a plain pod", json!({}), ""),
            ("a safe sysctl", sysctl("net.ipv4.tcp_syncookies"), ""),
            ("the same with slashes", sysctl("net/ipv4/tcp_syncookies"), ""),
            ("one that is allowed by its beginning", sysctl("net.core.somaxconn"), ""),
            ("one that is allowed by name", sysctl("kernel.msgmax"), ""),
            (
                "another one",
                sysctl("kernel.msgmax2"),
                "forbidden sysctl: \"kernel.msgmax2\" not allowlisted; see `skiff agent --allowed-unsafe-sysctls`",
            ),
            ("no AppArmor", app_armor("Unconfined"), ""),
            (
                "AppArmor",
                app_armor("RuntimeDefault"),
                "Cannot enforce AppArmor: AppArmor is not enabled on the host",
            ),
            ("the node's users", json!({"hostUsers": true}), ""),
            (
                "users of its own",
                json!({"hostUsers": false}),
                "spec.hostUsers: Docker on this node does not have user namespaces (userns-remap) enabled",
            ),
        ];
        for (name, spec, expected) in cases {
            let spec: PodSpec = serde_json::from_value(spec).expect("a spec");
            assert_eq!(allowance.refusal(&spec).unzip().1.unwrap_or_default(), expected, "{name}");
            let able = NodePolicy {
                security: vec!["apparmor".into(), "userns".into()],
                ..allowance.clone()
            };
            let is_sysctl = expected.contains("sysctl");
            assert_eq!(
                able.refusal(&spec).is_some(),
                is_sysctl,
                "{name}, on a node that can do it"
            );
        }
    }
}
