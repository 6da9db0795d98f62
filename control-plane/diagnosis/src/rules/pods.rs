//! Rules about a pod, in the order of its life: scheduling, its node, its configuration, and its containers.

mod placement;
mod references;
mod source;
mod symptoms;
mod verdicts;

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::time::Duration;

use serde_json::Value;
use skiff_api::fault::{Fault, StorageLimit};
use skiff_api::finding::Cause;
use skiff_api::json::{at, items, text};
use skiff_api::{Key, Kind, Object, Phase};
use skiff_engine::object::owners;
use skiff_engine::policy::token_volume;
use skiff_engine::policy::volume::{claims_of, is_ready};
use skiff_objects::{ContainerStatus, Event, PodReadinessGate, Rejection, Volume};

pub(super) use self::symptoms::{are_siblings, workload_of};
use super::scope::is_suspect;

use super::{Classifier, Purpose, holds};

use crate::environment::{Reader, containers, each, named};
use crate::problem::Problem;
use crate::text::{command, human};

/// How many suspect pods of a workload or a Service are examined. They share a template, and so usually a cause.
pub(crate) const SAMPLE_MAX: usize = 4;
/// How long a pod may take to pull its images and create its containers.
const STARTUP_MAX: Duration = Duration::from_secs(300);
/// How long a pod may wait for something that normally takes seconds.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// A pod under examination, or the next pod of a workload.
pub(super) struct Pod<'a> {
    pub(super) rules: &'a Classifier<'a>,
    pub(super) object: &'a Object,
    pub(super) value: skiff_objects::Pod,
    /// The object in which the user edits the pod's spec.
    pub(super) source: &'a Object,
    template: OnceCell<Value>,
    events: OnceCell<Vec<Event>>,
}

impl Classifier<'_> {
    pub(super) fn open<'p>(&'p self, object: &'p Object) -> Pod<'p> {
        self.open_as(object, object.to_value())
    }

    /// `value` is the pod, or the pod that the workload `object` would create.
    pub(super) fn open_as<'p>(&'p self, object: &'p Object, mut value: Value) -> Pod<'p> {
        // No rule may blame or edit a volume that the user has not written.
        token_volume::remove(&mut value);
        let source = self.get(owners::top(self.state, object).key()).unwrap_or(object);
        Pod {
            rules: self,
            object,
            value: skiff_objects::Pod(value),
            source,
            template: OnceCell::new(),
            events: OnceCell::new(),
        }
    }

    /// Follows the pods that are most likely to be at fault, and the oldest of the others.
    pub(super) fn sample<'p>(&self, pods: impl Iterator<Item = &'p Object>) -> Vec<Problem> {
        let live = pods.filter(|pod| {
            pod.meta().deletion.is_none()
                && pod.pod().is_some_and(|view| view.phase != Phase::Succeeded)
        });
        let (mut suspects, others): (Vec<&Object>, Vec<&Object>) =
            live.partition(|pod| is_suspect(pod, self.now) || self.is_reported(pod));
        suspects.sort_by_key(|pod| {
            let condition = pod.pod().map(|view| (view.ready, view.phase.is_terminal()));
            (condition, Reverse((pod.last_exit(), pod.meta().created)))
        });
        suspects.truncate(SAMPLE_MAX);
        let oldest = others.into_iter().min_by_key(|pod| pod.meta().created);
        suspects.extend(oldest.filter(|_| self.purpose != Purpose::LargeSurvey));
        let mut found = Vec::new();
        for pod in suspects {
            found.extend(self.follow(pod));
            // Parsing pods is most of a large survey's cost, and one problem gets the workload listed.
            if self.purpose == Purpose::LargeSurvey && found.iter().any(Problem::is_alarming) {
                break;
            }
        }
        found
    }

    /// Whether a node or a server has observed something about a pod that its status does not show.
    fn is_reported(&self, pod: &Object) -> bool {
        let uid = pod.meta().uid.as_str();
        let node = pod.pod().and_then(|view| view.node.as_ref());
        let Some(node) =
            node.filter(|_| matches!(self.purpose, Purpose::Question | Purpose::Survey))
        else {
            return false;
        };
        let is_limited = self
            .node_health(node)
            .is_some_and(|health| health.limited.iter().any(|limited| limited.pod == uid));
        is_limited || self.denials().iter().any(|denial| denial.pod == uid)
    }

    pub(super) fn pod(&self, object: &Object) -> Vec<Problem> {
        let Some(view) = object.pod().filter(|view| view.phase != Phase::Succeeded) else {
            self.checked("It has completed.");
            return Vec::new();
        };
        let pod = self.open(object);
        let Some(node) = &view.node else {
            return pod.waiting_for(pod.unscheduled());
        };
        if let Some(rejection) = Rejection::of_reason(pod.value.status().reason()) {
            return vec![pod.rejected(rejection)];
        }
        if view.phase == Phase::Failed && !pod.value.status().reason().is_empty() {
            return vec![pod.evicted()];
        }
        // The status of a pod on a failed node is outdated.
        if !view.ready && !view.phase.is_terminal() && !is_ready(self.state, node) {
            return self.failed_node(object);
        }
        if let Some(problem) = pod.missing_config()
            && pod.waits_for_config()
        {
            return pod.waiting_for(vec![problem]);
        }
        if let Some(problem) = pod.failing_container() {
            return vec![pod.among_siblings(problem)];
        }
        if !view.ready {
            return pod.waiting_for(pod.not_ready());
        }
        self.checked(format!("It is running and ready on {node}."));
        let mut found = pod.claims();
        found.retain(|problem| {
            matches!(
                problem.cause,
                Cause::VolumeFull
                    | Cause::VolumeUnavailable
                    | Cause::VolumeDamaged
                    | Cause::VolumeDiverged
            )
        });
        found.extend(pod.impaired_containers());
        found
    }

    /// The problems of a pod's node, if it is not ready, and of the pod's data there.
    pub(super) fn failed_node(&self, pod: &Object) -> Vec<Problem> {
        let node = pod.pod().and_then(|view| view.node.as_ref());
        let Some(node) = node.filter(|node| !is_ready(self.state, node)) else {
            return Vec::new();
        };
        let key = Key::cluster(Kind::Node, node);
        if let Some(mut found) =
            self.get(&key).map(|node| self.follow(node)).filter(|found| !found.is_empty())
        {
            // A survey reaches the claims by itself.
            if self.purpose == Purpose::Question {
                let claims = self.open(pod).claims().into_iter();
                found.extend(claims.filter(|problem| problem.cause == Cause::VolumeUnavailable));
            }
            return found;
        }
        let state = if self.is_missing(&key) {
            "does not exist, but is in its nodeName"
        } else {
            "is not ready"
        };
        let problem =
            Problem::new(Cause::NodeNotReady, &key, "", format!("The pod's node {node} {state}."));
        vec![problem.fix("Have the node repaired, or run the pod on another node.")]
    }
}

impl Pod<'_> {
    pub(super) fn name(&self) -> &str {
        &self.object.key().name
    }

    /// The key of an object in the pod's namespace.
    pub(super) fn key_of(&self, kind: Kind, name: &str) -> Key {
        Key::new(kind, &self.object.key().namespace, name)
    }

    pub(super) const fn reader(&self) -> Reader<'_> {
        Reader { state: self.rules.state, viewer: self.rules.viewer, pod: &self.value }
    }

    /// Newest first.
    pub(super) fn events(&self) -> &[Event] {
        self.events.get_or_init(|| self.rules.events(self.object))
    }

    /// The coded Events, newest first.
    pub(super) fn faults(&self) -> impl Iterator<Item = (Fault, &Event)> {
        self.events().iter().filter_map(|event| Some((Fault::of(event)?, event)))
    }

    fn claims(&self) -> Vec<Problem> {
        let claims = claims_of(self.object).into_iter().filter_map(|key| self.rules.get(&key));
        claims.flat_map(|claim| self.rules.follow(claim)).collect()
    }

    /// The problems of its claims that keep a pod from starting.
    fn blocking_claims(&self) -> Vec<Problem> {
        const HARMLESS: [Cause; 8] = [
            Cause::DataAmbiguous,
            Cause::VolumeFull,
            Cause::VolumeDegraded,
            Cause::VolumeRebuilding,
            Cause::VolumeUnchecked,
            Cause::ScrubOverdue,
            Cause::BackupFailed,
            Cause::BackupOverdue,
        ];
        self.claims().into_iter().filter(|problem| !HARMLESS.contains(&problem.cause)).collect()
    }

    fn rejected(&self, rejection: Rejection) -> Problem {
        let (field, advice) = match rejection {
            Rejection::Sysctl => {
                ("/spec/securityContext/sysctls", "Allow the sysctl on the nodes, or remove it")
            }
            Rejection::AppArmor => ("", "Enable AppArmor on the nodes, or remove the profile"),
            Rejection::OperatingSystem => {
                ("/spec/os", "Use an image for Linux, and remove the field")
            }
            Rejection::Field => ("", "Remove the field that the message names"),
        };
        self.at(Cause::CannotStart, field, "The node has refused the pod.")
            .seen(self.value.status().message())
            .fix(self.advise(advice))
    }

    fn evicted(&self) -> Problem {
        if let Some((Fault::Shortage { resource }, _)) =
            self.faults().find(|(fault, _)| matches!(fault, Fault::Shortage { .. }))
        {
            let summary = format!("The pod was evicted, because it used up its node's {resource}.");
            let advice = format!("Use less, or set resources.requests.{resource} to what it needs");
            return self
                .at(Cause::PodFailed, "", summary)
                .seen(self.value.status().message())
                .fix(self.advise(&advice));
        }
        let reason = self.value.status().reason();
        let limit = self.faults().find_map(|(fault, _)| {
            if let Fault::StorageLimit(limit) = fault { self.storage_limit(&limit) } else { None }
        });
        let problem = match limit {
            Some((cause, pointer, what)) => {
                let summary = format!(
                    "The pod was evicted, because it wrote more than {what} of {}.",
                    text(&self.value, &pointer)
                );
                self.at(cause, &pointer, summary)
                    .seen_all(self.defaulted(&pointer))
                    .or_try(self.enlarge(&pointer, 4))
            }
            None if reason == "DeadlineExceeded" => self.at(
                Cause::PodFailed,
                "/spec/activeDeadlineSeconds",
                "The pod ran past its deadline.",
            ),
            None => self.at(Cause::PodFailed, "", format!("The pod has failed: {reason}.")),
        };
        problem
            .seen(self.value.status().message())
            .fix(self.advise("Raise the limit that the message names, or use less"))
    }

    fn storage_limit(&self, limit: &StorageLimit) -> Option<(Cause, String, String)> {
        let container = match limit {
            StorageLimit::Volume(name) => {
                let pointer = named(&self.value, "/spec/volumes", name)? + "/emptyDir/sizeLimit";
                return Some((
                    Cause::VolumeFull,
                    pointer,
                    format!("the volume {name}'s sizeLimit"),
                ));
            }
            StorageLimit::Container(name) => Some(name),
            StorageLimit::Pod => None,
        };
        let own = containers(&self.value)
            .filter(|other| container.is_none_or(|name| at(&self.value, other)["name"] == **name));
        let pointer = own
            .map(|container| container + "/resources/limits/ephemeral-storage")
            .find(|pointer| at(&self.value, pointer).is_string())?;
        Some((Cause::PodFailed, pointer, "its ephemeral-storage limit".to_owned()))
    }

    /// The remaining reasons, when no container is failing.
    fn not_ready(&self) -> Vec<Problem> {
        let claims = self.blocking_claims();
        if !claims.is_empty() {
            return claims;
        }
        let latest = self.events().first().unwrap_or(Event::of(&Value::Null));
        let statuses = ["/status/initContainerStatuses", "/status/containerStatuses"]
            .map(|list| items(&self.value, list));
        let mut messages = statuses
            .iter()
            .copied()
            .flatten()
            .map(|status| ContainerStatus::of(status).state().waiting().message());
        let message = messages.find(|message| !message.is_empty()).unwrap_or(latest.message());
        let is_pending = self.value.status().phase() != "Running";
        let waited = self.rules.now.since(self.unready_since());
        let describe = format!("See its Events: {}", command("describe", self.object.key()));
        let problem = if let Some(problem) = self.closed_gate() {
            return vec![problem];
        } else if latest.reason() == "FailedMount" {
            self.failed_mount(latest)
        } else if let Some((Fault::Start(skiff_api::fault::StartFault::HostPortTaken), _)) =
            self.faults().next()
        {
            self.at(
                Cause::HostPortTaken,
                "/spec/containers/0/ports",
                "A program outside the cluster uses its host port on the node.",
            )
            .fix(self.advise("Stop that program, or use another hostPort"))
        } else if latest.type_() == "Warning"
            && !["FailedScheduling", "WaitingForPredecessor"].contains(&latest.reason())
            && is_pending
        {
            self.at(Cause::CannotStart, "", "The node cannot start the pod.").fix(describe)
        } else if waited > STARTUP_MAX {
            self.at(
                Cause::CannotStart,
                "",
                format!("Pod {} has not become ready in {}.", self.name(), human(waited)),
            )
            .fix(describe)
        } else {
            self.starting()
        };
        vec![problem.seen(message)]
    }

    pub(super) fn starting(&self) -> Problem {
        let summary = format!("Pod {} is still starting.", self.name());
        Problem::new(Cause::Starting, self.source.key(), "", summary).info().fix("Wait a moment.")
    }

    fn closed_gate(&self) -> Option<Problem> {
        let since = holds(&self.value, "ContainersReady", "True")?.last_transition_time()?;
        let condition = |gate: &str| PodReadinessGate::of(at(&self.value, gate)).condition_type();
        let gate = each(&self.value, "/spec/readinessGates")
            .find(|gate| holds(&self.value, condition(gate), "True").is_none())?;
        let summary = format!(
            "Its containers are ready, but nothing has set the condition {} of its readiness gate.",
            condition(&gate)
        );
        let problem = self
            .at(Cause::ReadinessGate, &gate, summary)
            .info_if(self.rules.now.since(since) < PATIENCE);
        Some(
            problem
                .fix(self.advise("Start the controller that sets it, or remove the gate"))
                .or_try(self.set(&gate, ()).testable()),
        )
    }

    fn failed_mount(&self, event: &Value) -> Problem {
        let volume = if let Some(Fault::Mount { volume } | Fault::DataUnusable { volume }) =
            Fault::of(event)
        {
            named(&self.value, "/spec/volumes", &volume)
        } else {
            None
        };
        let pointer = volume.unwrap_or_else(|| "/spec/volumes".to_owned());
        let spec = at(&self.value, &pointer);
        let spec = Volume::of(spec);
        if let Some(Fault::DataUnusable { .. }) = Fault::of(event)
            && let Some(claim) = skiff_api::volume::claim_name(&self.value, spec)
        {
            let key = self.key_of(Kind::PersistentVolumeClaim, &claim);
            return self.rules.unusable_claim(&key, self.value.spec().node_name());
        }
        let summary = match (spec.name_opt(), spec.host_path().path_opt()) {
            (_, Some(path)) => format!(
                "The hostPath {path} cannot be mounted on node {}.",
                self.value.spec().node_name()
            ),
            (Some(name), None) => format!("The volume {name} cannot be mounted."),
            (None, None) => "A volume cannot be mounted.".to_owned(),
        };
        self.at(Cause::MountFailing, &pointer, summary)
            .fix(self.advise("Provide what the message names, or correct the volume"))
    }
}
