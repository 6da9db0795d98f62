//! Decides on which nodes a DaemonSet's pod belongs, regardless of the other pods there.

use skiff_api::{Effect, Object, Toleration};
use skiff_objects::PodSpec;

use crate::policy::node_affinity::Affinity;

/// Whether a node should run a DaemonSet's pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DaemonEligibility {
    /// The node should run the pod.
    Wanted,
    /// The node keeps an existing pod, but gets no new one.
    Kept,
    /// The node must not run the pod.
    Unwanted,
}

/// Returns a function that classifies nodes for a DaemonSet's pod spec.
pub(crate) fn daemon_eligibility(spec: &PodSpec) -> impl Fn(&Object) -> DaemonEligibility {
    let affinity = Affinity::read(spec);
    let tolerations: Vec<_> =
        spec.tolerations().iter().map(|toleration| Toleration::read(toleration)).collect();
    move |node| {
        let name = &node.key().name;
        let named = spec.node_name();
        let repels = |effect| {
            let mut taints = node.node().into_iter().flat_map(|view| &view.taints);
            taints.any(|taint| {
                taint.effect == effect
                    && !tolerations.iter().any(|toleration| toleration.tolerates(taint))
            })
        };
        let is_meant =
            (named.is_empty() || named == &**name) && affinity.admits(name, &node.meta().labels);
        if !is_meant || repels(Effect::NoExecute) {
            DaemonEligibility::Unwanted
        } else if repels(Effect::NoSchedule) {
            DaemonEligibility::Kept
        } else {
            DaemonEligibility::Wanted
        }
    }
}
