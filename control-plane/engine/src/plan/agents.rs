//! The agents of a forecast: a deleted pod stops at once, and a bound pod becomes ready at once, unless its
//! configuration is missing. A pod that was already on a node keeps its condition.
#![expect(
    clippy::indexing_slicing,
    reason = "JSON indexing: a missing field reads as null and is created on write"
)]

use skiff_api::{Object, Phase};

use super::simulation::Simulation;
use crate::admit::deletion::{self, DeletionMode};
use crate::object::condition::{self, Condition};
use crate::object::references::missing_config;
use crate::policy::volume::is_ready;
use crate::{Draft, Write};

impl Simulation<'_> {
    pub(super) fn is_alive(&self, node: &str) -> bool {
        is_ready(self.base, node) && !self.scenario.without_nodes.iter().any(|lost| lost == node)
    }

    pub(super) fn run_agents(&mut self) -> Option<()> {
        let keys = std::mem::take(&mut self.for_agents);
        for step in [Self::stop, Self::start] {
            let state = self.state.clone();
            let is_served = |pod: &&Object| {
                pod.pod()
                    .and_then(|view| view.node.as_ref())
                    .is_some_and(|node| self.is_alive(node))
            };
            let pods = Vec::from_iter(
                keys.iter()
                    .filter_map(|key| state.get(key))
                    .filter(is_served),
            );
            let writes = pods.into_iter().filter_map(|pod| step(self, pod)).collect();
            self.apply(writes);
            self.run_control_plane()?;
        }
        Some(())
    }

    fn stop(&mut self, pod: &Object) -> Option<Write> {
        pod.meta().deletion?;
        // A Job keeps its pod until the pod has ended.
        if !pod.meta().finalizers.is_empty() && !pod.pod()?.phase.is_terminal() {
            return self.report(pod, Phase::Failed);
        }
        deletion::delete(
            &self.state,
            pod,
            DeletionMode::Immediate,
            None,
            &mut self.stamper,
        )
    }

    fn start(&mut self, pod: &Object) -> Option<Write> {
        let old = self
            .base
            .get(pod.key())
            .filter(|old| old.meta().uid == pod.meta().uid);
        let was_bound = old
            .and_then(Object::pod)
            .is_some_and(|view| view.node.is_some());
        if was_bound || pod.meta().deletion.is_some() || pod.pod()?.phase != Phase::Pending {
            return None;
        }
        if let Some(missing) = missing_config(&self.state, &pod.to_value()).first() {
            self.obstacles
                .insert(pod.key().clone(), missing.to_string());
            return None;
        }
        self.report(pod, Phase::Running)
    }

    fn report(&self, pod: &Object, phase: Phase) -> Option<Write> {
        let mut draft = Draft::of(pod);
        let status = if phase == Phase::Running {
            "True"
        } else {
            "False"
        };
        draft.value["status"]["phase"] = phase.word().into();
        condition::set(
            &mut draft.value["status"],
            &Condition {
                kind: "Ready",
                status,
                reason: "",
                message: "",
            },
            self.stamper.at(),
        );
        draft.write()
    }
}
