//! The agents of a forecast: a deleted pod stops at once, and a bound pod becomes ready at once, unless its
//! configuration or image is missing. A pod that was already on a node keeps its condition.

use serde_json::Value;
use skiff_api::image::ImageName;
use skiff_api::json::at;
use skiff_api::{Kind, Object, Phase};
use skiff_engine::admit::deletion::{self, DeletionMode};
use skiff_engine::object::condition::{self, Condition};
use skiff_engine::object::references::missing_config;
use skiff_engine::policy::images;
use skiff_engine::policy::replicated::record_of;
use skiff_engine::policy::volume::{claims_of, is_ready};
use skiff_engine::{Draft, Write};
use skiff_objects::{Container, Pod, may_contain};

use super::simulation::Simulation;
use crate::environment::containers;
use crate::observe::{Answer, Inquiry};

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
            let pods: Vec<_> =
                keys.iter().filter_map(|key| state.get(key)).filter(is_served).collect();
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
        deletion::delete(&self.state, pod, DeletionMode::Immediate, None, &mut self.stamper)
    }

    fn start(&mut self, pod: &Object) -> Option<Write> {
        let old = self.base.get(pod.key()).filter(|old| old.meta().uid == pod.meta().uid);
        let was_bound = old.and_then(Object::pod).is_some_and(|view| view.node.is_some());
        if was_bound || pod.meta().deletion.is_some() || pod.pod()?.phase != Phase::Pending {
            return None;
        }
        let value = pod.to_value();
        let missing = missing_config(&self.state, &value).first().map(ToString::to_string);
        let image = if missing.is_none() { self.missing_image(pod, &value) } else { None };
        if image.is_some() {
            self.without_image.insert(pod.key().clone());
        }
        if let Some(obstacle) = missing.or(image) {
            self.obstacles.insert(pod.key().clone(), obstacle);
            return None;
        }
        self.report(pod, Phase::Running)
    }

    /// An image that the pod's node neither has nor can get.
    fn missing_image(&self, pod: &Object, value: &Value) -> Option<String> {
        let node = pod.pod()?.node.as_ref()?;
        containers(value).find_map(|pointer| {
            let spec = at(value, &pointer);
            let spec = Container::of(spec);
            let image = spec.image();
            let why = self.unobtainable(image, spec.image_pull_policy())?;
            let answers = self.observer.answer(&[Inquiry::Image(node.clone(), image.to_owned())]);
            let is_absent = matches!(answers[..], [Some(Answer::Image(false))]);
            is_absent.then(|| format!("Node {node} does not have the image {image}, and {why}."))
        })
    }

    /// Why a node cannot get an image.
    fn unobtainable(&self, image: &str, policy: &str) -> Option<&'static str> {
        if policy == "Always" || self.scenario.images.iter().any(|loaded| loaded == image) {
            return None;
        }
        let name = ImageName::parse(image);
        let similar = images::objects(self.base)
            .filter(|object| may_contain(object, name.tag.unwrap_or("latest")));
        let mut records = similar.filter_map(images::parse);
        let Some(record) = records.find(|record| record.canonical() == name.canonical()) else {
            return (policy == "Never").then_some("imagePullPolicy is Never");
        };
        let has_copy = images::holders(self.base, &record).any(|node| self.is_alive(node));
        (!has_copy).then_some("no remaining node has a copy")
    }

    /// Ends the pods that cannot work without a leader: those on lost nodes, those whose lease expires, and those whose
    /// writes wait for a lost copy.
    pub(super) fn lose_quorum(&mut self) {
        let lost = &self.scenario.without_nodes;
        let is_lost = |node: &str| lost.iter().any(|other| other == node);
        let loses_copy = |pod: &Object| {
            claims_of(pod)
                .iter()
                .filter_map(|claim| record_of(self.base, claim))
                .any(|record| record.healthy().any(is_lost))
        };
        let stops = |pod: &&Object| {
            let running = pod.pod().filter(|view| !view.phase.is_terminal());
            running.is_some_and(|view| {
                view.fenced || view.node.as_deref().is_some_and(is_lost) || loses_copy(pod)
            })
        };
        let ended = self.state.list(Kind::Pod, None).filter(stops);
        let writes = ended.filter_map(|pod| self.report(pod, Phase::Failed)).collect();
        self.apply(writes);
    }

    fn report(&self, pod: &Object, phase: Phase) -> Option<Write> {
        let mut draft = Draft::of(pod);
        let status = if phase == Phase::Running { "True" } else { "False" };
        Pod::of_mut(&mut draft.value).status_mut().set_phase(phase.word());
        condition::set(
            Pod::of_mut(&mut draft.value).status_mut(),
            &Condition { kind: "Ready", status, reason: "", message: "" },
            self.stamper.at(),
        );
        draft.write()
    }
}
