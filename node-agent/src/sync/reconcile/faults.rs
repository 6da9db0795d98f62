//! What the reconciler does differently during and after a fault of the host: such exits are no crashes, and pods that
//! cannot run here are left to other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use skiff_api::k8s_openapi::api::core::v1::PodStatus;

use super::outage::{is_lost, mark_stranded};
use super::{LoopState, Reconciler};
use crate::pod::observed::{ObservedPod, ObservedPods};
use crate::pod::{DesiredPod, RestartPolicy};
use crate::runtime::ContainerId;
use crate::servers::desired::Desired;
use crate::sync::actions::exit_code;
use crate::sync::fence::is_fenced;

/// What earlier passes have seen of faults.
#[derive(Default)]
pub(super) struct HostFaults {
    /// Whether there was a fault in or since the previous pass.
    pub(super) was_faulty: bool,
    /// Each exit, and whether it was first seen with a fault.
    exits: BTreeMap<ContainerId, bool>,
}

impl Reconciler {
    /// Whether the node reports that it is not ready, although Docker responds.
    fn is_broken(&self) -> bool {
        self.tools.pressure.borrow().disk_error.is_some()
            || self.tools.network.borrow().bridge_error().is_some()
    }

    fn is_faulty(&self) -> bool {
        self.is_broken() || self.tools.pressure.borrow().is_disk_full
    }

    /// Marks the exits that the host has caused, and the pods that its shutdown stops.
    pub(super) fn mark_faults(
        &self,
        state: &mut LoopState,
        desired: &mut Desired,
        observed_pods: &mut ObservedPods,
    ) {
        let is_faulty = self.is_faulty();
        let was_faulty = std::mem::replace(&mut state.faults.was_faulty, is_faulty);
        if was_faulty && !is_faulty {
            // What the fault kept from starting need not wait for its back-off.
            self.tools.failures().retain(|_| false);
        }
        let before = std::mem::take(&mut state.faults.exits);
        for (uid, observed) in observed_pods {
            let pod = desired.pods.get(uid);
            let can_complete = pod.is_some_and(|pod| pod.ends_with_success() && !pod.terminal);
            let sandbox = observed.sandbox().map(|sandbox| sandbox.id.clone());
            let ended = observed
                .containers
                .values()
                .flatten()
                .filter(|container| exit_code(container).is_some());
            for container in ended {
                // A program that exits with 0 on the stop signal of a shutdown has not completed.
                let was_shut_down =
                    desired.is_halting || sandbox.as_ref() != Some(&container.sandbox);
                let is_new_fault = || {
                    is_faulty
                        || was_faulty
                        || (can_complete && was_shut_down)
                        || self.tools.fence.has_just_lapsed(uid)
                };
                let is_interrupted =
                    before.get(&container.id).copied().unwrap_or_else(is_new_fault);
                state.faults.exits.insert(container.id.clone(), is_interrupted);
                if is_interrupted {
                    observed.interrupted.insert(container.id.clone());
                }
            }
        }
        for pod in desired.pods.values_mut().filter(|_| desired.is_halting) {
            Arc::make_mut(pod).is_halting = true;
        }
    }

    /// Queues a status, unless it would take back what the servers have concluded from the node's fault.
    pub(super) fn enqueue(
        &self,
        pod: &DesiredPod,
        observed: Option<&ObservedPod>,
        mut status: PodStatus,
    ) {
        let runs = observed.is_some_and(|observed| observed.running_ids().next().is_some());
        let cannot_start = self.is_faulty() && self.tools.failures().has(&pod.pod.uid);
        let is_stranded =
            pod.restart == RestartPolicy::Always && (cannot_start || (pod.is_halting && !runs));
        if is_stranded {
            mark_stranded(&mut status);
        }
        let is_left_to_servers = match (pod.is_halting, is_fenced(pod)) {
            (true, is_fenced) => runs || !is_fenced,
            (false, true) => runs && self.is_broken(),
            (false, false) => is_lost(pod) && (is_stranded || self.is_broken()),
        };
        if !is_left_to_servers || matches!(status.phase.as_deref(), Some("Succeeded" | "Failed")) {
            self.statuses.enqueue(pod, status);
        }
    }
}
