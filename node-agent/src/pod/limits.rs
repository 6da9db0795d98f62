//! Computes the combined resource limit of a pod's containers. Pure.

use skiff_api::k8s_openapi::api::core::v1::Container;
use skiff_api::quantity;

use crate::pod::{DesiredPod, Role};

/// The combined limit of a pod's containers on one resource, by Kubernetes' rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodLimit {
    /// The peak combined limit, in whole units.
    pub amount: i64,
    /// Whether any container has a limit.
    pub is_set: bool,
    /// Whether all containers have a limit.
    pub is_complete: bool,
}

impl PodLimit {
    /// Computes a pod's limit on a resource such as `memory`.
    #[must_use]
    pub fn of(pod: &DesiredPod, resource: &str) -> Self {
        let (mut steady, mut peak) = (0_i64, 0);
        let (mut is_set, mut is_complete) = (false, true);
        for (part, container) in pod.parts.iter().zip(pod.containers()) {
            let own = limit(container, resource);
            is_set |= own.is_some();
            is_complete &= own.is_some() || part.role == Role::Ephemeral;
            let with = steady.saturating_add(own.unwrap_or(0));
            match part.role {
                // An init container runs alongside earlier sidecars, and exits before the next container starts.
                Role::Init => peak = peak.max(with),
                Role::Sidecar | Role::Main => steady = with,
                Role::Ephemeral => {}
            }
        }
        Self { amount: peak.max(steady), is_set, is_complete }
    }
}

/// A container's limit on a resource, in whole units. A limit of zero counts as unset.
#[must_use]
pub fn limit(container: &Container, resource: &str) -> Option<i64> {
    let limits = container.resources.as_ref()?.limits.as_ref()?;
    let amount = quantity::units(&limits.get(resource)?.0).ok()?;
    (amount > 0).then_some(amount)
}
