//! Explains an autoscaler that cannot scale.

use serde_json::Value;
use skiff_api::json::{int, items, text};
use skiff_api::{Key, Kind, Object};

use super::workloads::{between, holds};
use super::{Problem, Why};
use crate::State;
use crate::findings::command;
use crate::object::references::mentions;

fn scale_target(autoscaler: &Value) -> Option<Key> {
    let kind = Kind::by_name(text(autoscaler, "/spec/scaleTargetRef/kind"))?;
    Some(Key::new(
        kind,
        skiff_api::json::namespace(autoscaler),
        text(autoscaler, "/spec/scaleTargetRef/name"),
    ))
}

pub(crate) fn autoscaler_of<'a>(state: &'a State, workload: &Key) -> Option<&'a Object> {
    let all = state.list(Kind::HorizontalPodAutoscaler, Some(&workload.namespace));
    all.filter(|one| mentions(one, &workload.name))
        .find(|one| scale_target(&one.to_value()).as_ref() == Some(workload))
}

impl Why<'_> {
    pub(super) fn autoscaler(&self, key: &Key, value: &Value) -> Option<Problem> {
        let limited =
            holds(value, "ScalingLimited", "True").filter(|one| one["reason"] == "TooManyReplicas");
        let condition = holds(value, "AbleToScale", "False")
            .or(holds(value, "ScalingActive", "False"))
            .or(limited)?;
        let message = text(condition, "/message");
        let target = scale_target(value).and_then(|key| self.get(&key));
        let own = |field, summary: &str, advice| {
            Problem::new("AutoscalerCannotScale", key, field, summary)
                .fix(format!("{advice}: {}", command("edit", key)))
        };
        let problem = match (
            text(condition, "/reason"),
            between(message, "missing request for ", &[' ']),
            target,
        ) {
            (_, Some(resource), Some(target)) => {
                let name = between(message, "in container ", &[' ']);
                let index = items(&target.to_value(), "/spec/template/spec/containers")
                    .iter()
                    .position(|one| one["name"].as_str() == name)
                    .unwrap_or(0);
                let field =
                    format!("spec.template.spec.containers[{index}].resources.requests.{resource}");
                let problem = Problem::new(
                    "AutoscalerCannotScale",
                    target.key(),
                    &field,
                    format!(
                        "The autoscaler cannot compute a utilization, because the pods request no {resource}."
                    ),
                );
                problem.fix(format!(
                    "Set the request: {}",
                    command("edit", target.key())
                ))
            }
            ("ScalingDisabled", _, Some(target)) => return self.follow(target).pop(),
            ("TooManyReplicas", ..) => own(
                "spec.maxReplicas",
                &format!(
                    "The load needs more than the maximum of {} pods.",
                    int(value, "/spec/maxReplicas")
                ),
                "Raise the maximum",
            ),
            ("FailedGetScale", ..) => own(
                "spec.scaleTargetRef",
                "The autoscaler cannot find or scale its target.",
                "Correct the target",
            ),
            _ => own(
                "spec.metrics",
                "The autoscaler cannot read its metric.",
                "Check the metric's source, or correct it",
            ),
        };
        Some(problem.seen(message))
    }
}
