//! ServiceAccount tokens of a pod: the automounted token volume and the renewal schedule. Pure.

use std::time::Duration;

use skiff_api::Millis;
use skiff_api::identity::{TOKEN_PATH, blocks_token_mount, token_volume};
use skiff_api::k8s_openapi::api::core::v1::{PodSpec, ServiceAccountTokenProjection, VolumeMount};

use crate::pod::{DesiredPod, seconds};

/// Name of the token volume. It cannot collide with a user's volume, because those names cannot contain dots.
pub(crate) const VOLUME: &str = "kube.api-access";
/// A token is renewed at 80% of its lifetime or at this age, whichever comes first.
const AGE_MAX: Duration = Duration::from_secs(3600);

/// Parameters of a token request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenSpec {
    /// The token's audience; `None` means the API server.
    pub audience: Option<String>,
    /// The token's lifetime.
    pub lifetime: Duration,
}

impl TokenSpec {
    /// Reads the parameters of a projected token.
    pub(crate) fn of(source: &ServiceAccountTokenProjection) -> Self {
        Self {
            audience: source.audience.clone().filter(|name| !name.is_empty()),
            lifetime: source.expiration_seconds.map_or(AGE_MAX, seconds),
        }
    }

    /// Whether a token issued at `issued` needs renewal at `now`.
    pub(crate) fn is_due(&self, issued: Millis, now: Millis) -> bool {
        now < issued || now.since(issued) >= AGE_MAX.min(self.lifetime / 5 * 4)
    }
}

/// The tokens that a pod's projected volumes request.
pub(crate) fn wanted(pod: &DesiredPod) -> Vec<TokenSpec> {
    let projected = pod.volumes().filter_map(|volume| volume.projected.as_ref());
    let sources = projected.flat_map(|projected| projected.sources.iter().flatten());
    sources.filter_map(|source| source.service_account_token.as_ref()).map(TokenSpec::of).collect()
}

/// Gives `token`, `ca.crt` and `namespace` to the containers that were stored without them, unless
/// `automountServiceAccountToken` is false. Pods that were stored before format 12 have no token volume.
pub(crate) fn automount(spec: &mut PodSpec) {
    if spec.automount_service_account_token == Some(false) {
        return;
    }
    let mut is_mounted = false;
    let inits = spec.init_containers.iter_mut().flatten();
    for container in inits.chain(&mut spec.containers) {
        let mounts = container.volume_mounts.get_or_insert_default();
        if !mounts.iter().any(|mount| blocks_token_mount(&mount.mount_path)) {
            mounts.push(VolumeMount {
                name: VOLUME.into(),
                mount_path: TOKEN_PATH.into(),
                ..VolumeMount::default()
            });
            is_mounted = true;
        }
    }
    if is_mounted {
        spec.volumes
            .get_or_insert_default()
            .extend(serde_json::from_value(token_volume(VOLUME)).ok());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skiff_api::identity::TOKEN_VOLUME;

    use super::*;

    #[test]
    fn a_pod_has_one_token_volume_whether_or_not_it_was_stored_with_it() {
        let mount = json!({"name": TOKEN_VOLUME, "mountPath": TOKEN_PATH});
        let with = json!({"containers": [{"name": "a", "volumeMounts": [mount]}], "volumes": [token_volume(TOKEN_VOLUME)]});
        let without = json!({"containers": [{"name": "a"}]});
        for (stored, expected) in [(with, TOKEN_VOLUME), (without, VOLUME)] {
            let mut spec: PodSpec = serde_json::from_value(stored).unwrap();
            automount(&mut spec);
            let names: Vec<_> = spec.volumes.iter().flatten().map(|volume| &volume.name).collect();
            assert_eq!(names, [expected]);
        }
    }
}
