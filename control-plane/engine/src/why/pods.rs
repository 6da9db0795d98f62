//! Explains a pod, in the order of its life: scheduling, its node, its configuration, and its containers.

use serde_json::Value;
use skiff_api::json::{items, text};
use skiff_api::{Key, Kind, Object, Phase};

use super::Why;
use super::problem::{Problem, field_of};
use super::workloads::{holds, pod_spec_field};
use crate::findings::command;
use crate::object::owners;
use crate::object::references::{mentions, missing_config};
use crate::policy::volume::{claims_of, is_ready};

/// A pod under examination.
pub(super) struct Pod<'a> {
    pub(super) why: &'a Why<'a>,
    pub(super) object: &'a Object,
    pub(super) value: Value,
    /// The object in which the user edits the pod's spec.
    pub(super) source: &'a Key,
    /// Newest first.
    pub(super) events: Vec<Value>,
}

impl Why<'_> {
    pub(super) fn examine<'p>(&'p self, object: &'p Object) -> Pod<'p> {
        let source =
            Some(owners::top(self.state, object).key()).filter(|key| self.viewer.may_get(key));
        Pod {
            why: self,
            object,
            value: object.to_value(),
            source: source.unwrap_or(object.key()),
            events: self.events(object),
        }
    }

    pub(super) fn pod(&self, object: &Object) -> Vec<Problem> {
        let Some(view) = object.pod().filter(|view| view.phase != Phase::Succeeded) else {
            self.checked("It has completed.".into());
            return Vec::new();
        };
        let pod = self.examine(object);
        let Some(node) = &view.node else {
            return pod.unscheduled();
        };
        if view.phase == Phase::Failed && !text(&pod.value, "/status/reason").is_empty() {
            return vec![pod.evicted()];
        }
        let node_problems = if view.ready || view.phase.is_terminal() {
            Vec::new()
        } else {
            self.failed_node(object, node)
        };
        if !node_problems.is_empty() {
            return node_problems;
        }
        if let Some(problem) = pod.configuration().or_else(|| pod.containers()) {
            return vec![problem];
        }
        if !view.ready {
            return pod.not_ready();
        }
        self.checked(format!("It is running and ready on {node}."));
        let mut found = pod.claims();
        found.retain(|one| one.cause == "VolumeFull");
        found.extend(pod.denied().or_else(|| pod.wrong_dns_policy("")));
        found
    }

    /// The problems of a pod's node, if it is not ready.
    pub(super) fn failed_node(&self, pod: &Object, node: &str) -> Vec<Problem> {
        let key = Key::cluster(Kind::Node, node);
        let fallback = Problem::new(
            "NodeNotReady",
            &key,
            "",
            format!("Its node {node} is not ready, or does not exist."),
        );
        match self.get(&key) {
            _ if is_ready(self.state, node) => Vec::new(),
            Some(node) => self.follow(node),
            None if self.is_missing(&key) || mentions(pod, "NodeNotReady") => {
                vec![fallback.fix("Have the node repaired, or run the pod on another node.")]
            }
            None => Vec::new(),
        }
    }
}

impl Pod<'_> {
    /// A problem with the pod's field at `pointer`, reported as the field of its template.
    pub(super) fn at(&self, cause: &str, pointer: &str, summary: impl Into<String>) -> Problem {
        let field = field_of(pointer).replacen("spec", pod_spec_field(self.source.kind), 1);
        Problem::new(cause, self.source, &field, summary)
    }

    /// Advice that ends with the command to edit the pod's spec.
    pub(super) fn edit(&self, advice: &str) -> String {
        match self.source.kind {
            Kind::Pod | Kind::Job => format!(
                "{advice}, and create the {} again.",
                self.source.kind.info().name
            ),
            _ => format!("{advice}: {}", command("edit", self.source)),
        }
    }

    pub(super) fn claims(&self) -> Vec<Problem> {
        claims_of(self.object)
            .iter()
            .filter_map(|key| self.why.get(key))
            .flat_map(|claim| self.why.follow(claim))
            .collect()
    }

    fn evicted(&self) -> Problem {
        let (reason, message) = (
            text(&self.value, "/status/reason"),
            text(&self.value, "/status/message"),
        );
        let is_named = |volume: &Value| {
            volume["emptyDir"].is_object()
                && message.contains(&format!("\"{}\"", text(volume, "/name")))
        };
        let problem = match items(&self.value, "/spec/volumes")
            .iter()
            .position(is_named)
        {
            Some(index) => self.at(
                "VolumeFull",
                &format!("/spec/volumes/{index}/emptyDir/sizeLimit"),
                "The pod was evicted, because a volume exceeded its limit.",
            ),
            None if reason == "DeadlineExceeded" => self.at(
                "PodFailed",
                "/spec/activeDeadlineSeconds",
                "The pod ran past its deadline.",
            ),
            None => self.at("PodFailed", "", format!("The pod has failed: {reason}.")),
        };
        problem
            .seen(message)
            .fix(self.edit("Raise the limit that the message names, or use less"))
    }

    /// A missing ConfigMap, Secret or key that keeps the pod from starting.
    fn configuration(&self) -> Option<Problem> {
        let waits = self.object.pod()?.phase == Phase::Pending
            || mentions(self.object, "CreateContainerConfigError");
        let reported = self
            .events
            .iter()
            .fold(self.value["status"].to_string(), |all, event| {
                all + text(event, "/message")
            });
        // A user who may not read Secrets learns only what the node has reported.
        let missing = missing_config(self.why.state, &self.value)
            .into_iter()
            .filter(|_| waits)
            .find(|one| {
                let words = one
                    .key
                    .as_ref()
                    .map_or(format!("\"{}\" not found", one.object.name), |key| {
                        format!("key {key} ")
                    });
                self.why.viewer.may_get(&one.object) || reported.contains(&words)
            })?;
        let (kind, name) = (missing.object.kind.info().name, &missing.object.name);
        let (cause, fix) = match &missing.key {
            Some(_) => (
                "KeyMissing".to_owned(),
                format!(
                    "Correct the reference, or add the key: {}",
                    command("edit", &missing.object)
                ),
            ),
            None => (
                format!("{kind}Missing"),
                self.edit(&format!("Create the {kind} {name}, or correct the name")),
            ),
        };
        let keys = self.why.get(&missing.object).map(|found| {
            format!(
                "Its keys: {}.",
                super::problem::listed(
                    skiff_api::json::entries(&found.to_value(), "/data").map(|(key, _)| key)
                )
            )
        });
        Some(
            self.at(&cause, &missing.pointer, missing.to_string())
                .seen(keys.unwrap_or_default())
                .involving(&missing.object)
                .below(&missing.object)
                .fix(fix),
        )
    }

    /// The remaining reasons, when no container is failing.
    fn not_ready(&self) -> Vec<Problem> {
        let claims = self.claims();
        if !claims.is_empty() {
            return claims;
        }
        let gates = items(&self.value, "/spec/readinessGates")
            .iter()
            .map(|gate| text(gate, "/conditionType"));
        let closed = gates
            .enumerate()
            .find(|(_, gate)| holds(&self.value, gate, "True").is_none());
        let latest = self.events.first().unwrap_or(&Value::Null);
        let problem =
            match closed.filter(|_| holds(&self.value, "ContainersReady", "True").is_some()) {
                Some((index, gate)) => self
                    .at(
                        "ReadinessGate",
                        &format!("/spec/readinessGates/{index}"),
                        format!("The condition {gate} is not true."),
                    )
                    .fix("Check the controller that sets it."),
                None if latest["reason"] == "FailedMount" => self
                    .at(
                        "MountFailing",
                        "/spec/volumes",
                        "A volume cannot be mounted.",
                    )
                    .fix(self.edit("Correct the volume")),
                None if latest["type"] == "Warning" => self
                    .at("CannotStart", "", "The node cannot start the pod.")
                    .fix(format!(
                        "See its Events: {}",
                        command("describe", self.object.key())
                    )),
                None => self
                    .at(
                        "Starting",
                        "",
                        format!("Pod {} is still starting.", self.object.key().name),
                    )
                    .fix("Wait a moment."),
            };
        vec![problem.seen(text(latest, "/message"))]
    }
}
