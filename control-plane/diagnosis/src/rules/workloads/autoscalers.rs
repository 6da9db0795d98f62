//! Rules about autoscalers that cannot scale.

use skiff_api::finding::Cause;
use skiff_api::json::at;
use skiff_api::{Key, Kind, Object};
use skiff_engine::State;
use skiff_engine::object::owners;
use skiff_objects::{Container, HorizontalPodAutoscaler, Parse as _, ResourceRequirements};

use crate::environment::each;
use crate::problem::{Problem, edit};
use crate::rules::pods::PATIENCE;
use crate::rules::{Classifier, Purpose, holds};

fn scale_target(autoscaler: &HorizontalPodAutoscaler) -> Option<Key> {
    let kind = Kind::by_name(autoscaler.spec().scale_target_ref().kind())?;
    Some(Key::new(
        kind,
        skiff_api::json::namespace(autoscaler),
        autoscaler.spec().scale_target_ref().name(),
    ))
}

pub(crate) fn autoscaler_of<'a>(state: &'a State, workload: &Key) -> Option<&'a Object> {
    let all = state.list(Kind::HorizontalPodAutoscaler, Some(&workload.namespace));
    all.into_iter().find(|autoscaler| {
        autoscaler.parse_if(&workload.name).and_then(|other| scale_target(&other)).as_ref()
            == Some(workload)
    })
}

impl Classifier<'_> {
    pub(in crate::rules) fn autoscaler(
        &self,
        object: &Object,
        value: &HorizontalPodAutoscaler,
    ) -> Option<Problem> {
        let target = scale_target(value);
        if let Some(missing) = target.as_ref().filter(|target| self.is_missing(target)) {
            return Some(self.missing_target(object, missing));
        }
        let target = target.and_then(|key| self.get(&key));
        if let Some(problem) = target.and_then(|target| self.missing_request(target, value)) {
            return Some(problem);
        }
        let maximum = value.spec().max_replicas();
        let limited = holds(value, "ScalingLimited", "True")
            .filter(|condition| condition.reason() == "TooManyReplicas");
        let condition = holds(value, "AbleToScale", "False")
            .or(holds(value, "ScalingActive", "False"))
            .or(limited);
        // A forecast does not run autoscalers, so their conditions are outdated there.
        let Some(condition) = condition.filter(|_| self.purpose != Purpose::Forecast) else {
            self.checked("It reports no failure to read its metrics or to scale its target.");
            return None;
        };
        let problem = match condition.reason() {
            "ScalingDisabled" => return self.follow(target?).pop(),
            "TooManyReplicas" => cannot_scale(
                object,
                "spec.maxReplicas",
                &format!("The load needs more than the maximum of {maximum} pods."),
                "Raise the maximum",
            ),
            "FailedGetScale" => cannot_scale(
                object,
                "spec.scaleTargetRef",
                "The autoscaler cannot find or scale its target.",
                "Correct the target",
            ),
            "AmbiguousSelector" => cannot_scale(
                object,
                "spec.scaleTargetRef",
                "Another autoscaler controls the same pods.",
                "Remove one of them, or correct the target",
            ),
            _ => cannot_scale(
                object,
                "spec.metrics",
                "The autoscaler cannot read its metric.",
                "Provide the metric's source, or correct it",
            ),
        };
        // New pods have no metrics yet, and load comes in bursts.
        let is_recent =
            condition.last_transition_time().is_some_and(|at| self.now.since(at) < 2 * PATIENCE);
        Some(problem.seen(condition.message()).info_if(is_recent))
    }

    fn missing_target(&self, object: &Object, missing: &Key) -> Problem {
        let key = object.key();
        let summary = format!(
            "The autoscaler's target, {} {}, does not exist.",
            missing.kind.info().name,
            missing.name
        );
        let twin = self
            .templates(&key.namespace)
            .iter()
            .find(|template| template.workload.key().name == missing.name)
            .map(|template| format!("There is a {}.", template.title()));
        cannot_scale(object, "spec.scaleTargetRef", &summary, "Correct the target")
            .seen_all(twin)
            .perhaps(self.namesakes(missing))
    }

    /// A container without the request that a utilization is a share of.
    fn missing_request(
        &self,
        target: &Object,
        autoscaler: &HorizontalPodAutoscaler,
    ) -> Option<Problem> {
        let metrics = autoscaler.spec().metrics().iter().map(|spec| {
            if spec.has_container_resource() { spec.container_resource() } else { spec.resource() }
        });
        let pod = self.open(owners::pods(self.state, target).max_by_key(|pod| pod.meta().created)?);
        let mut shares = metrics.filter(|source| source.target().type_() == "Utilization");
        let (container, resource) = shares.find_map(|metric| {
            let resource = metric.name();
            let lacks = |resources: &ResourceRequirements| !resources.requests().has(resource);
            let container = each(&pod.value, "/spec/containers").find(|pointer| {
                let spec = Container::of(at(&pod.value, pointer));
                let counts = metric.container_opt().is_none_or(|name| name == spec.name());
                counts && lacks(spec.resources())
            })?;
            lacks(pod.value.spec().resources()).then_some((container, resource))
        })?;
        let name = Container::of(at(&pod.value, &container)).name();
        let summary = format!(
            "The autoscaler cannot compute a utilization, because container {name} requests no {resource}."
        );
        let pointer = format!("{container}/resources/requests/{resource}");
        let problem = pod.at(Cause::AutoscalerCannotScale, &pointer, summary);
        Some(problem.fix(pod.advise("Set the request")))
    }
}

fn cannot_scale(autoscaler: &Object, field: &str, summary: &str, advice: &str) -> Problem {
    let key = autoscaler.key();
    Problem::new(Cause::AutoscalerCannotScale, key, field, summary).fix(edit(advice, key))
}
