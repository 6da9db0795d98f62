//! What the containers of a pod may use together. Pure.

use skiff_api::k8s_openapi::api::core::v1::Container;
use skiff_api::quantity;

use crate::pod::{DesiredPod, Role};

/// The limits of a pod's containers on one resource, taken together as Kubernetes does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodLimit {
    /// The most that they may use at any time, in whole units.
    pub amount: i64,
    /// Whether any of them has a limit.
    pub is_set: bool,
    /// Whether all of them have one.
    pub is_complete: bool,
}

impl PodLimit {
    /// The limit of a pod on a resource as `memory`.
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
                // It runs beside the sidecars before it, and has ended when the next one starts.
                Role::Init => peak = peak.max(with),
                Role::Sidecar | Role::Main => steady = with,
                Role::Ephemeral => {}
            }
        }
        Self {
            amount: peak.max(steady),
            is_set,
            is_complete,
        }
    }
}

/// A container's own limit on a resource, in whole units; zero is none.
#[must_use]
pub fn limit(container: &Container, resource: &str) -> Option<i64> {
    let limits = container.resources.as_ref()?.limits.as_ref()?;
    let amount = quantity::units(&limits.get(resource)?.0).ok()?;
    (amount > 0).then_some(amount)
}
